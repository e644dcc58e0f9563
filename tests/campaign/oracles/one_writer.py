"""Rule 1: no task of an at-most-once slot confirms a write after its successor has. Only the loss of their host loses rows, and
only those that the standby copy could not have. The reported loss is near the real one, and never below it.
"""
import itertools
from collections import defaultdict
from collections.abc import Iterator

from ..activity import COPY_SECONDS
from ..history import History, LossReport
from ..manual import Limit, Seconds
from ..records import DATABASE, Task, Write
from ..truth import ORDERLY, VOLUME_BROKEN, Truth, is_announced, moments, with_faults
from .finding import Finding

# A host that is silent may be cut off and still confirm writes, so a report must include the time until its successor may start.
# A copy is dated from the start of its update, but has the writes up to its end.
MAX_OVERSTATEMENT_SECONDS = Seconds.FAILOVER + COPY_SECONDS + Seconds.ALLOWANCE
# The faults after which the volume no longer has its rows, or cannot be read, however short they are.
DESTROYS_VOLUME = {"host-reverted", "disk-failing", "datadisk-failing"}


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
    copies = [(host, [it for task in group for it in tasks[task]]) for host, group in itertools.groupby(tasks, lambda it: it.host)]
    replaced = [writes[0].end for _, writes in copies[1:]] + [history.end]
    for (host, writes), end in zip(copies, replaced, strict=False):
        missing = [it for it in writes if it.row not in stored]
        stated = next((it for it in history.reports if it.host == host and it.seen > writes[0].end), None)
        first, last = min((it.end for it in missing), default=0), max((it.start for it in missing), default=0)
        text = f"{len(missing)} of {len(writes)} rows that host-{host} has confirmed are missing"
        if missing:
            text += f", from {history.at(first)} to {history.at(last)}"
            if reason := _needless_loss(history, host, first, end):
                yield Finding(f"{text}, although {reason}")
        if stated is None and missing and not any("data-rolled-back" in it.alarms for it in history.statuses if it.seen > last):
            yield Finding(f"{text}, but status reports no loss")
        if stated and (stated.seconds < last - first or _flushed_loss(history, stated) > max(last - first, 0) + MAX_OVERSTATEMENT_SECONDS):
            yield Finding(f"{text}, but status reports {stated.seconds} s")
    if history.leftovers and all(it.row in stored for _, writes in copies for it in writes):
        yield Finding(f"no row is missing, but these copies are left over: {', '.join(history.leftovers)}")


def _flushed_loss(history: History, report: LossReport) -> int:
    """The reported loss of a database that confirms only what it has flushed, and so nothing once its disk hangs."""
    has_hung = Truth(history, history.start, report.seen).has(report.host, {"disk-hung", "datadisk-hung"})
    return report.copy_age if has_hung and report.copy_age is not None else report.seconds


def _needless_loss(history: History, host: int, first: float, replaced: float) -> str:
    """Returns why the rows from a time on should have survived, or an empty string."""
    # An orderly shutdown updates the copy, or else the volume waits for its host. Hosts may also shut down together.
    without_shutdowns = with_faults(history, (it for it in history.injections if it.kind not in ORDERLY))
    abrupt = with_faults(history, (it for it in history.injections
                                   if it.end - it.start > Seconds.ORDERLY_RETURN or not is_announced(without_shutdowns, it)))
    truths = (Truth(abrupt, it) for it in moments(history.start, replaced))
    lost_seconds = sum(not it.reaches_leader(host) or it.has(host, VOLUME_BROKEN) for it in truths)
    if lost_seconds < Seconds.LEASE and not Truth(history, history.start, replaced).has(host, DESTROYS_VOLUME):
        return "the host was not lost for as long as a lease"
    disturbed = min([it.start for it in history.injections] + [it.start for it in history.commands])
    copied = disturbed - history.copy_interval - COPY_SECONDS - Seconds.ALLOWANCE
    return "the standby copy must have had the first of them" if first < copied else ""


def _limit(history: History, task: Task, write: Write) -> Limit | None:
    pauses = [it for it in history.injections if it.host == task.host and it.kind == "host-hung"]
    has_resumed = any(it.lifted <= write.start <= it.end + Seconds.ALLOWANCE for it in pauses)
    return Limit.HOST_RESUMES if has_resumed and write.slot != DATABASE else None
