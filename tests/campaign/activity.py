"""When each task has really worked, as its heartbeats and its confirmed writes show."""
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from .history import History
from .records import Heartbeat, Task, Write

APP = "app"
# A longer silence is an interruption. It is shorter than the timeout of a write.
MAX_GAP_SECONDS = 1.5
# The time that a task of the workload needs to start: its container, its program or PostgreSQL's recovery, and its first probe.
START_SECONDS = 5
# The time that an update of the workload's standby copy takes.
COPY_SECONDS = 3


@dataclass
class Period:
    task: Task
    start: float
    end: float


class Activity:
    def __init__(self, history: History) -> None:
        self._history = history
        # By slot, and for the whole application; in the order of their starts.
        self.periods: dict[str, list[Period]] = defaultdict(list)
        latest: dict[Task, Period] = {}
        for it in sorted(history.records, key=lambda it: it.end):
            if not isinstance(it, Heartbeat | Write) or not it.task:
                continue
            if it.task not in latest or it.end - latest[it.task].end > MAX_GAP_SECONDS:
                latest[it.task] = Period(it.task, it.end, it.end)
                self.periods[it.slot if isinstance(it, Write) else APP].append(latest[it.task])
            latest[it.task].end = it.end

    def throughout(self, name: str, start: float, end: float) -> list[Task]:
        """Returns the tasks that have worked without an interruption."""
        return [it.task for it in self.periods.get(name, []) if it.start <= max(start, self._history.start) and end <= it.end]

    def interruptions(self) -> Iterator[Period]:
        """Yields the periods in which a replica of the application has stood still, and after which it has continued."""
        latest: dict[Task, Period] = {}
        for it in self.periods[APP]:
            if it.task in latest and it.start > self._history.start + MAX_GAP_SECONDS:
                yield Period(it.task, latest[it.task].end, it.start)
            latest[it.task] = it

    def ends(self) -> Iterator[Period]:
        """Yields the last period of each replica of the application that has ended during the case."""
        last = {it.task: it for it in self.periods[APP]}
        return (it for it in last.values() if self._history.start < it.end < self._history.end - MAX_GAP_SECONDS)

    def outages(self) -> Iterator[tuple[str, Period]]:
        """Yields the periods in which an at-most-once slot has confirmed nothing, each with the task that had worked last."""
        for slot in sorted(self.periods.keys() - {APP}):
            periods = self.periods[slot]
            for index, end in enumerate([it.start for it in periods[1:]] + [self._history.end]):
                last = max(periods[:index + 1], key=lambda it: it.end)
                if end > max(last.end, self._history.start) + MAX_GAP_SECONDS:
                    yield slot, Period(last.task, last.end, end)
