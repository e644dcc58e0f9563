"""Rule 4: if a task's end is certain and some node can start its successor, that starts within the manual's time."""
import itertools
from collections.abc import Callable, Iterator
from functools import partial

from ..activity import APP, Activity, Period
from ..history import REPLICAS, History
from ..records import DATABASE
from ..truth import ENGINE_SILENT, HOST_AWAY, STOPS_TASKS, Truth, moments
from .finding import Finding
from .never_worse import LEASE_SECONDS

# The longest waits of the manual's sections "When a task starts again" and "Databases", and the time for a restart delay and a start.
APP_WAIT, DATABASE_WAIT, SHARE_WAIT, START_SECONDS = 15, 30, 40, 15
# A node whose engine is gone reports the end of a container after this time, from which the wait for a failover counts.
REPORT_WITHOUT_ENGINE_SECONDS = 15
# When several nodes are lost, their hold may leave a service without a replica for less than this.
HOLD_SECONDS = 60
# The wait for a successor that was first assigned to a node whose engine has failed.
REASSIGNED_APP_WAIT, REASSIGNED_SHARE_WAIT = 45, 120


def check(history: History) -> Iterator[Finding]:
    activity = Activity(history)
    may_reassign = len(history.injections + history.commands) > 1 and any(it.kind.startswith("engine-") for it in history.injections)
    app_wait, share_wait = (REASSIGNED_APP_WAIT, REASSIGNED_SHARE_WAIT) if may_reassign else (APP_WAIT, SHARE_WAIT)
    for start, end in _overdue(history, history.start, history.end, app_wait, partial(_lacks_replica, history, activity)):
        running = ", ".join(map(str, activity.throughout(APP, end, end))) or "none"
        yield Finding(f"app lacks a replica from {history.at(start)} to {history.at(end)}, although a node can start one; it has {running}")
    for slot, outage in activity.outages():
        wait, could_run = (DATABASE_WAIT, _database_could_run) if slot == DATABASE else (share_wait, _share_could_run)
        truth = Truth(history, outage.start, outage.end)
        wait += max(map(truth.detection_delay, truth.hosts))
        if slot == DATABASE and truth.has(outage.task.host, {"engine-stopped"}):
            wait += REPORT_WITHOUT_ENGINE_SECONDS
        for start, end in _overdue(history, outage.start, outage.end, wait, partial(could_run, history, outage)):
            yield Finding(f"{slot} does not run from {history.at(start)} to {history.at(end)}, although a node can start it; "
                          f"{outage.task} confirmed its last write at {history.at(outage.start)}")
    if history.unrecovered:
        yield Finding(f"at {history.at(history.end)}, long after the last fault, {history.unrecovered}")


def _overdue(history: History, start: float, end: float, wait: int, is_due: Callable[[float], bool]) -> Iterator[tuple[float, float]]:
    for due, group in itertools.groupby(moments(start, end), is_due):
        times = list(group)
        if due and times[-1] - times[0] > max(wait + START_SECONDS, HOLD_SECONDS if _may_hold(history, times[-1]) else 0):
            yield times[0], times[-1]


def _may_hold(history: History, time: float) -> bool:
    truth = Truth(history, history.start, time)
    return sum(not truth.reaches_leader(it) for it in truth.hosts) > 1


def _can_report(truth: Truth, host: int) -> bool:
    return truth.reaches_leader(host) and not truth.has(host, ENGINE_SILENT)


def _lacks_replica(history: History, activity: Activity, time: float) -> bool:
    truth, past = Truth(history, time), Truth(history, history.start, time)
    starters = [it for it in truth.hosts if truth.can_start(it)]
    present = [it for it in truth.hosts if truth.reaches_leader(it) or any(truth.connects(it, other) for other in starters)]
    # Nobody can know of a crash on a host that responds but cannot report.
    unknown = sum(past.has(it, STOPS_TASKS) and not _can_report(truth, it) for it in present)
    running = sum(it.host in present for it in activity.throughout(APP, time, time))
    is_held = len(truth.hosts) - sum(map(truth.reaches_leader, truth.hosts)) > 1
    return bool(starters) and running + unknown < (1 if is_held else REPLICAS)


def _share_could_run(history: History, outage: Period, time: float) -> bool:
    truth = Truth(history, time)
    # A daemon that was stopped in order has suspended the lease, so time alone does not make the task's end certain.
    return not truth.has(outage.task.host, ENGINE_SILENT | {"daemon-stopped"}) and any(map(truth.can_start, truth.hosts))


def _database_could_run(history: History, outage: Period, time: float) -> bool:
    truth, host = Truth(history, time), outage.task.host
    standby = next(it.host for it in reversed(history.standbys) if it.seen <= outage.start)
    is_fenced = not truth.reaches_leader(host) and not truth.reaches_standby(host, standby)
    has_ended = truth.has(host, HOST_AWAY) or is_fenced or truth.has(host, {"engine-stopped"}) and truth.reaches_leader(host)
    # The writer may have ceased to depend on a standby host that was away, which then must not take over.
    before = Truth(history, outage.start - 3 * LEASE_SECONDS, outage.start)
    return truth.can_start(host) or has_ended and standby != 0 and before.can_start(standby) and truth.can_start(standby)
