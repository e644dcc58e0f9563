"""Rule 4: if a task's end is certain and some node can start its successor, that starts within the manual's time. A command
succeeds if a quorum stands.
"""
import itertools
from collections.abc import Callable, Iterator
from functools import partial

from ..activity import APP, START_SECONDS, Activity, Period
from ..history import REPLICAS, Command, History, Injection
from ..manual import Seconds
from ..records import DATABASE
from ..truth import (
    CONTAINER_DISK_DEAD,
    DAEMON_AWAY,
    ENGINE_SILENT,
    ENGINE_STOPPED,
    GRACE_SECONDS,
    HOST_AWAY,
    ORDERLY,
    STATE_BROKEN,
    STATE_HUNG,
    STOPS_TASKS,
    VOLUME_BROKEN,
    Truth,
    moments,
    successors,
    with_faults,
)
from .finding import Finding

STEP_SECONDS = 0.25
# A slow daemon or disk works for a fifth of each second.
SLOW, SLOWDOWN = {"daemon-slow", "disk-slow"}, 5
# The faults that close a daemon's connections, so that the managers wait for its restart.
CLOSES_SESSION = (DAEMON_AWAY - HOST_AWAY - {"swarm-hung", "daemon-hung"}) | {"links-rejecting", "link-rejecting", "controlport-rejecting"}

# For each kind of task: how long its successor waits after a fault of one of these kinds, and after any other.
APP_WAITS: list[tuple[set[str], float]] = [
    ({"tasks-killed"}, Seconds.RESTART_DELAY),
    (STATE_HUNG | {"datadisk-hung"}, Seconds.HANG_NOTICED),
    (ENGINE_STOPPED | ENGINE_SILENT, Seconds.ENGINE_GONE + Seconds.RESTART_DELAY),
    (CLOSES_SESSION | STATE_BROKEN | VOLUME_BROKEN, Seconds.DAEMON_DOWN),
]
SHARE_WAITS: list[tuple[set[str], float]] = [({"tasks-killed"}, Seconds.RESTART_DELAY), (STATE_HUNG, Seconds.SHARE_AFTER_HUNG_DISK)]
DATABASE_WAITS: list[tuple[set[str], float]] = [
    ({"tasks-killed"}, Seconds.RESTART_DELAY),
    # The manual's time includes the start.
    (VOLUME_BROKEN | STATE_HUNG, Seconds.DISK_FAILOVER - START_SECONDS),
    (ENGINE_STOPPED | ENGINE_SILENT, Seconds.ENGINE_GONE + Seconds.FAILOVER_WITHOUT_ENGINE),
    (CLOSES_SESSION, Seconds.FAILOVER_AFTER_EXIT),
]
WAITS = {APP: (APP_WAITS, Seconds.NODE_DOWN), "share": (SHARE_WAITS, Seconds.SHARE_SUCCESSOR), DATABASE: (DATABASE_WAITS, Seconds.FAILOVER)}
# The wait for a successor that was first assigned to a node whose engine has failed.
REASSIGNED_WAITS = {APP: Seconds.ENGINE_HUNG + Seconds.RESTART_DELAY, "share": Seconds.ONCE_REASSIGNED, DATABASE: 0}


def check(history: History) -> Iterator[Finding]:
    activity = Activity(history)
    for start, end, bound in _overdue(history, APP, history.start, history.end, partial(_replica_hosts, history, activity)):
        running = ", ".join(map(str, activity.throughout(APP, end, end))) or "none"
        yield Finding(f"app lacks a replica from {history.at(start)} to {history.at(end)}, although a node can start one within "
                      f"{bound:.1f} s; it has {running}")
    for slot, outage in activity.outages():
        if slot != DATABASE:
            overdue = _overdue(history, "share", outage.start, outage.end, partial(_share_hosts, history, outage))
        elif _is_orderly(history, outage):
            bound = Seconds.ORDERLY_PAUSE + Seconds.ALLOWANCE
            overdue = [(outage.start, outage.end, bound)] if outage.end - outage.start > bound else []
        else:
            # A host that is cut off confirms writes until its lease expires, but the wait for its successor has begun.
            overdue = _overdue(history, DATABASE, outage.start - Seconds.LEASE, outage.end, partial(_database_hosts, history, outage))
        for start, end, bound in overdue:
            yield Finding(f"{slot} has no successor from {history.at(start)} to {history.at(end)}, although a node can start one within "
                          f"{bound:.1f} s; {outage.task} confirmed its last write at {history.at(outage.start)}")
    for it in history.commands:
        if it.error and not _may_fail(history, it):
            yield Finding(f"{it.name} fails at {history.at(it.start)}, although a quorum stands: {it.error}")
    if history.unrecovered:
        yield Finding(f"at {history.at(history.end)}, long after the last fault, {history.unrecovered}")


def _overdue(history: History, service: str, start: float, end: float,
             candidates: Callable[[float], list[int]]) -> list[tuple[float, float, float]]:
    """Returns the periods in which the same hosts could have started a missing task for too long, each with its bound."""
    found = []
    for hosts, group in itertools.groupby(moments(start, end, STEP_SECONDS), candidates):
        times = list(group)
        if hosts and times[-1] - times[0] > (bound := _bound(history, service, times[-1])):
            found.append((times[0], times[-1], bound))
    return found


def _bound(history: History, service: str, time: float) -> float:
    """The manual's time for a successor after the faults so far, with the task's start and the allowance."""
    faults, truth = [it for it in history.injections if it.start <= time], Truth(history, history.start, time)
    waits = [_wait(service, it, time) for it in faults] + [Seconds.RESTART_DELAY if history.commands else 0]
    is_single = len(history.injections + history.commands) == 1
    if not is_single and any(it.kind.startswith("engine-") for it in faults):
        waits.append(REASSIGNED_WAITS[service])
    if service != DATABASE and sum(not truth.reaches_leader(it) for it in truth.hosts) > 1:
        waits.append(Seconds.HOLD)
    # A new leader counts from its election, and gives the other nodes time to reconnect.
    has_election = history.managers > 1 and not all(map(truth.can_commit, range(1, history.managers + 1)))
    election = Seconds.LEADER_DOWN - Seconds.NODE_DOWN if is_single else Seconds.ELECTION + Seconds.RECONNECT
    start = START_SECONDS * (SLOWDOWN if any(it.kind in SLOW for it in faults) else 1)
    return max(waits) + (election if has_election else 0) + start + Seconds.ALLOWANCE


def _wait(service: str, fault: Injection, time: float) -> float:
    waits, otherwise = WAITS[service]
    wait = next((seconds for kinds, seconds in waits if fault.kind in kinds), otherwise)
    has_returned = fault.applied < fault.lifted < time or fault.kind in {"host-rebooted", "host-reverted"}
    return max(wait, Seconds.RECONNECT) if has_returned else wait


def _is_orderly(history: History, outage: Period) -> bool:
    """Whether only a shutdown or a drain has stopped the database, while a quorum stands and the standby host runs."""
    host, truth = outage.task.host, Truth(history, outage.start - GRACE_SECONDS, outage.end)
    if not (truth.has(host, ORDERLY) or truth.is_drained(host)):
        return False
    is_undisturbed = all(it.kind in ORDERLY for it in history.injections if it.start <= outage.end)
    truths = (Truth(history, it) for it in moments(outage.start, outage.end, STEP_SECONDS))
    return is_undisturbed and all(any(map(it.can_start, successors(history, host, outage.start))) for it in truths)


def _may_fail(history: History, command: Command) -> bool:
    """Whether no quorum could store the command, or a manager's fault began or ended near it."""
    managers = with_faults(history, (it for it in history.injections if it.host <= history.managers))
    truth = Truth(managers, command.start - Seconds.ELECTION - Seconds.ALLOWANCE, command.start + GRACE_SECONDS)
    return truth.has_change() or not any(truth.reaches_leader(it, DAEMON_AWAY | STATE_BROKEN | SLOW) for it in truth.hosts)


def _can_report(truth: Truth, host: int) -> bool:
    return truth.reaches_leader(host) and not truth.has(host, ENGINE_SILENT | CONTAINER_DISK_DEAD)


def _replica_hosts(history: History, activity: Activity, time: float) -> list[int]:
    truth, past = Truth(history, time), Truth(history, history.start, time)
    starters = [it for it in truth.hosts if truth.can_start(it)]
    present = [it for it in truth.hosts if truth.reaches_leader(it) or any(truth.connects(it, other) for other in starters)]
    # Nobody can know of a crash on a host that responds but cannot report.
    unknown = sum(past.has(it, STOPS_TASKS | CONTAINER_DISK_DEAD) and not _can_report(truth, it) for it in present)
    running = sum(it.host in present for it in activity.throughout(APP, time, time))
    is_held = len(truth.hosts) - sum(map(truth.reaches_leader, truth.hosts)) > 1
    return starters if running + unknown < (1 if is_held else REPLICAS) else []


def _share_hosts(history: History, outage: Period, time: float) -> list[int]:
    truth = Truth(history, time)
    # A daemon that was stopped in order has suspended the lease, so time alone does not make the task's end certain.
    is_uncertain = truth.has(outage.task.host, ENGINE_SILENT | CONTAINER_DISK_DEAD | {"daemon-stopped"})
    return [] if is_uncertain else list(filter(truth.can_start, truth.hosts))


def _database_hosts(history: History, outage: Period, time: float) -> list[int]:
    truth, host = Truth(history, time), outage.task.host
    if time >= outage.start and truth.can_start(host):
        return [host]
    standby = next(it.host for it in reversed(history.standbys) if it.seen <= outage.start)
    is_fenced = not truth.reaches_leader(host) and not truth.reaches_standby(host, standby)
    is_reported = (truth.has(host, ENGINE_STOPPED) or truth.is_drained(host)) and truth.reaches_leader(host)
    has_ended = truth.has(host, HOST_AWAY | VOLUME_BROKEN) or is_reported
    is_lost = is_fenced or has_ended if time >= outage.start else is_fenced and not has_ended
    is_returning = any(it.host == host and it.lifted < time <= it.end for it in history.injections)
    # The writer may have ceased to depend on a standby host that was away, which then must not take over.
    before = Truth(history, outage.start - Seconds.DAEMON_DOWN - Seconds.WITHDRAWAL - Seconds.LEASE, outage.start)
    return [standby] if standby and is_lost and not is_returning and before.can_start(standby) and truth.can_start(standby) else []
