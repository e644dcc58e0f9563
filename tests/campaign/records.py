"""What tasks and clients record, as lines of JSON in one file. Times are those of the machine's clock, which all hosts share."""
import json
import os
from typing import NamedTuple

DATABASE = "db"
# The value of an object that does not exist.
ABSENT = 0


class Task(NamedTuple):
    id: str
    host: int

    def __str__(self) -> str:
        return f"{self.id}@{self.host}"

    @staticmethod
    def parse(text: str) -> "Task":
        name, host = text.split("@")
        return Task(name, int(host))


class Request(NamedTuple):
    """A request to the application. With both a task and an error, the replica has answered that it cannot use the database."""

    start: float
    end: float
    sender: str
    entry: int  # The host that routes the request.
    path: str
    task: Task | None
    error: str


class Write(NamedTuple):
    """A write to the database, or to the share by one of its slots. It has a task if that has confirmed it."""

    start: float
    end: float
    slot: str
    sender: str
    row: int
    task: Task | None
    error: str


class Heartbeat(NamedTuple):
    """A replica of the application listens."""

    end: float
    task: Task


class Message(NamedTuple):
    """The address of an alert has received a message."""

    end: float
    is_firing: bool
    text: str


class Call(NamedTuple):
    """A call to a manager's API, which finds or expects the value `old` in an object, and puts `new` there."""

    start: float
    end: float
    manager: int
    path: str
    action: str  # read, create, swap or remove
    old: int
    new: int
    outcome: str  # done, refused or unknown


Record = Request | Write | Heartbeat | Message
_TYPES: dict[str, type[Record]] = {"Request": Request, "Write": Write, "Heartbeat": Heartbeat, "Message": Message}


def encode(record: Record) -> str:
    return json.dumps([type(record).__name__, *record]) + "\n"


def decode(line: str | bytes) -> Record:
    name, *fields = json.loads(line)
    return _TYPES[name]._make(Task(*it) if isinstance(it, list) else it for it in fields)


class Recorder:
    def __init__(self, directory: str) -> None:
        self._file = os.open(f"{directory}/records", os.O_WRONLY | os.O_APPEND)

    def add(self, record: Record) -> None:
        os.write(self._file, encode(record).encode())
