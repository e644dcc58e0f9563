"""All that the oracles know about a case, and its file format."""
import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from .records import Call, Message, Record, Request, decode, encode

REPLICAS = 2
# The usual `swarm.failover.every` of the database.
COPY_INTERVAL_SECONDS = 10


class Injection(NamedTuple):
    """A fault as it happened. It took effect between `start` and `applied`, and ceased between `lifted` and `end`."""

    kind: str  # TARGET-MANNER
    host: int
    peer: int  # The other end, for the target `link`.
    start: float
    applied: float
    lifted: float
    end: float


class Command(NamedTuple):
    """An operator's deploy, drain or scale, or the operation `chaos`."""

    name: str
    host: int  # The drained host, or 0.
    start: float
    error: str


class LossReport(NamedTuple):
    """The loss that `status` has stated for a failover away from a host."""

    seen: float
    host: int
    seconds: int
    # The part before the fault, if the report names one.
    copy_age: int | None = None


class Status(NamedTuple):
    """What `status` has said on a manager."""

    seen: float
    is_well: bool
    verdict: str
    services: list[str]  # Those that its problems name.
    is_route_failing: bool
    alarms: list[str] = []  # Their names.


class Readiness(NamedTuple):
    """What the volume has reported as `Failover.Ready`, while the database was on a host."""

    seen: float
    host: int
    is_ready: bool


class Standby(NamedTuple):
    """From this time on, a host has a complete standby copy; 0 if none has."""

    seen: float
    host: int


@dataclass
class History:
    case: str
    hosts: int
    managers: int
    start: float
    end: float = 0
    injections: list[Injection] = field(default_factory=list)
    commands: list[Command] = field(default_factory=list)
    reports: list[LossReport] = field(default_factory=list)
    standbys: list[Standby] = field(default_factory=list)
    statuses: list[Status] = field(default_factory=list)
    readiness: list[Readiness] = field(default_factory=list)
    # The volumes named `*-before-*` that have appeared during the case.
    leftovers: list[str] = field(default_factory=list)
    copy_interval: int = COPY_INTERVAL_SECONDS
    calls: list[Call] = field(default_factory=list)
    # What a correct cluster never shows, such as a panic or an unexpected response.
    anomalies: list[str] = field(default_factory=list)
    # The rows in the database at the end; `None` if they could not be read.
    rows: list[int] | None = None
    # What was still wrong when the wait for the recovery ended.
    unrecovered: str = ""
    # These begin before `start`, because a failover also loses earlier writes.
    records: list[Record] = field(default_factory=list)

    def requests(self) -> list[Request]:
        return sorted((it for it in self.records if isinstance(it, Request) and it.start >= self.start), key=lambda it: it.start)

    def messages(self) -> list[Message]:
        return [it for it in self.records if isinstance(it, Message) and it.end >= self.start]

    def at(self, time: float) -> str:
        return f"{time - self.start:.1f} s"

    def save(self, path: Path) -> None:
        path.write_text(json.dumps({**vars(self), "records": []}) + "\n" + "".join(map(encode, self.records)))

    @staticmethod
    def load(path: Path) -> "History":
        head, *lines = path.read_text().splitlines()
        history = History(**json.loads(head))
        history.injections = [Injection(*it) for it in history.injections]
        history.commands = [Command(*it) for it in history.commands]
        history.reports = [LossReport(*it) for it in history.reports]
        history.standbys = [Standby(*it) for it in history.standbys]
        history.statuses = [Status(*it) for it in history.statuses]
        history.readiness = [Readiness(*it) for it in history.readiness]
        history.calls = [Call(*it) for it in history.calls]
        history.records = [decode(it) for it in lines]
        return history
