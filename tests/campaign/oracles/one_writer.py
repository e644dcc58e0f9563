"""Rule 1: no task of an at-most-once slot confirms a write after its successor has, and no loss is reported too low."""
import itertools
from collections import defaultdict
from collections.abc import Iterator

from ..history import History
from ..records import DATABASE, Task, Write
from .finding import Finding, Limit

# The time in which a watchdog that runs again kills a task whose lease has expired.
KILL_SECONDS = 2


def check(history: History) -> Iterator[Finding]:
    slots: dict[str, dict[Task, list[Write]]] = defaultdict(lambda: defaultdict(list))
    for it in sorted(history.records, key=lambda it: it.end):
        if isinstance(it, Write) and it.task:
            slots[it.slot][it.task].append(it)
    for tasks in slots.values():
        for old, new in itertools.pairwise(tasks):
            yield from _overlaps(history, old, tasks[old], tasks[new][0])
    if history.rows is not None:
        yield from _losses(history, slots[DATABASE], set(history.rows))


def _overlaps(history: History, old: Task, writes: list[Write], successor: Write) -> Iterator[Finding]:
    # A write that was sent earlier may have been confirmed in time, with only its response delayed.
    for limit, group in itertools.groupby((it for it in writes if it.start > successor.end), lambda it: _limit(history, old, it)):
        late = list(group)
        yield Finding(f"two writers of {successor.slot}: {successor.task} confirms writes from {history.at(successor.end)} on, and {old} "
                      f"{len(late)} more from {history.at(late[0].start)} to {history.at(late[-1].end)}, "
                      f"sent by {', '.join(sorted({it.sender for it in late}))}", limit)


def _losses(history: History, tasks: dict[Task, list[Write]], stored: set[int]) -> Iterator[Finding]:
    # Successive tasks on one host write to the same copy of the volume.
    for host, group in itertools.groupby(tasks, lambda it: it.host):
        writes = [it for task in group for it in tasks[task]]
        missing = [it for it in writes if it.row not in stored]
        if not missing:
            continue
        first, last = min(it.end for it in missing), max(it.start for it in missing)
        stated = next((it.seconds for it in history.reports if it.host == host and it.seen > writes[0].end), None)
        if stated is None or stated < last - first:
            yield Finding(f"{len(missing)} of {len(writes)} rows that host-{host} has confirmed are missing, from {history.at(first)} to "
                          f"{history.at(last)}, but status reports {'no loss' if stated is None else f'{stated} s'}")


def _limit(history: History, task: Task, write: Write) -> Limit | None:
    pauses = [it for it in history.injections if it.host == task.host and it.kind == "host-hung"]
    has_resumed = any(it.lifted <= write.start <= it.end + KILL_SECONDS for it in pauses)
    return Limit.HOST_RESUMES if has_resumed and write.slot != DATABASE else None
