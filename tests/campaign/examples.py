"""The parts of made-up histories of 100 s: host 1 is the only manager, 2 has the database, and 3 its standby copy."""
from .history import History, Injection, Standby
from .manual import Limit
from .oracles import judge
from .records import DATABASE, Heartbeat, Record, Request, Task, Write

END = 100
OLD, NEW = Task("old", 2), Task("new", 3)
APP_1, APP_2, APP_3 = (Task("app", it) for it in (1, 2, 3))
VIOLATION: list[Limit | None] = [None]


def fault(kind: str, host: int, start: float = 10, end: float = 90, peer: int = 0) -> Injection:
    return Injection(kind, host, peer, start, start, end, end)


def writes(task: Task, start: int = 0, end: int = END, slot: str = DATABASE) -> list[Record]:
    return [Write(it, it, slot, f"host-{task.host}", 1000 * task.host + it, task, "") for it in range(start, end + 1)]


def runs(task: Task, start: int = 0, end: int = END) -> list[Record]:
    return [Heartbeat(it, task) for it in range(start, end + 1)]


def answers(task: Task, start: int = 0, end: int = END, error: str = "") -> list[Record]:
    return [Request(it / 3, it / 3, "host-3", 3, "port", task, error) for it in range(3 * start, 3 * end)]


def failure(time: int, task: Task | None = None, path: str = "port") -> list[Record]:
    return [Request(time, time + 1, "host-3", 3, path, task, "timed out")]


def made_up(records: list[Record], *faults: Injection) -> History:
    return History("made up", 3, 1, 0, END, list(faults), standbys=[Standby(0, 3)], records=records)


def verdict(rule: int, history: History) -> list[Limit | None]:
    return [it.limit for _, it in judge(history, [rule])]


APPS = runs(APP_1) + runs(APP_2)
HEALTHY = APPS + writes(OLD)
