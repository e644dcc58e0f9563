"""The manual's times and limits, and the expected failures, as tests/failures lists them."""
from enum import Enum, auto
from pathlib import Path

TABLES = Path(__file__).resolve().parents[1] / "failures"


def read_table(name: str) -> list[list[str]]:
    return [it.split(" | ") for it in (TABLES / name).read_text().splitlines() if it and not it.startswith("#")]


TIMES = {it[0]: float(it[1]) for it in read_table("times.txt")}
LIMITS = {it[0]: it[2] for it in read_table("limits.txt")}


class Seconds(float, Enum):
    """A time of times.txt."""

    @staticmethod
    def _generate_next_value_(name: str, start: int, count: int, last_values: list[float]) -> float:
        return TIMES[name]

    ALLOWANCE = auto()
    DAEMON_DOWN = auto()
    DISK_FAILOVER = auto()
    ELECTION = auto()
    ENGINE_GONE = auto()
    ENGINE_HUNG = auto()
    FAILOVER = auto()
    FAILOVER_AFTER_EXIT = auto()
    FAILOVER_WITHOUT_ENGINE = auto()
    HANG_NOTICED = auto()
    HOLD = auto()
    LEADER_DOWN = auto()
    LEASE = auto()
    NODE_DOWN = auto()
    ONCE_REASSIGNED = auto()
    ORDERLY_PAUSE = auto()
    ORDERLY_RETURN = auto()
    RECONNECT = auto()
    REROUTE = auto()
    RESTART_DELAY = auto()
    ROUTE_ALARM = auto()
    SHARE_AFTER_HUNG_DISK = auto()
    SHARE_LEASE = auto()
    SHARE_SUCCESSOR = auto()
    UNREADY_ALARM = auto()
    WITHDRAWAL = auto()


class Limit(Enum):
    """An exception to a rule. Its value is its sentence in limits.txt."""

    @staticmethod
    def _generate_next_value_(name: str, start: int, count: int, last_values: list[str]) -> str:
        return LIMITS[name]

    HOST_RESUMES = auto()
    LEASE_EXPIRES = auto()
    NO_HELPER = auto()
    SHARE_IS_FENCED = auto()
    STALE_ROUTING = auto()
    UNKNOWN_TASK = auto()
    UNNOTICED_FAULT = auto()
    UNREPORTED_TASK = auto()
    UNSEEN_DEPENDENCY = auto()
