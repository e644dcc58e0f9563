"""Rule 3: no service has fewer working replicas than it would have if swarm had done nothing about a fault."""
from collections.abc import Iterator

from ..activity import APP, MAX_GAP_SECONDS, Activity, Period
from ..history import REPLICAS, History, Injection
from ..manual import Limit, Seconds
from ..records import DATABASE, Request, Task
from ..truth import (
    CONTAINER_DISK_DEAD,
    DAEMON_AWAY,
    GRACE_SECONDS,
    HOST_AWAY,
    STALLS_DATABASE,
    STOPS_TASKS,
    Truth,
    is_announced,
    moments,
    standby_at,
    without,
)
from .finding import Finding
from .requests import judge_failure, known_to

# A replica that is in service answers at least one of so many requests, which a host routes in about five seconds.
SAMPLE_SIZE = 30
# A standby host that has been away for so long, under the eyes of a leader, is no longer part of the lease.
WITHDRAWAL_SECONDS = Seconds.LEADER_DOWN + Seconds.WITHDRAWAL + Seconds.ALLOWANCE


def check(history: History) -> Iterator[Finding]:
    activity = Activity(history)
    for entry in range(1, history.hosts + 1):
        yield from _lost_replicas(history, activity, entry)
    yield from _standstills(history, activity)
    for period in activity.ends():
        if not _is_fault(history, APP, period.task, period.end):
            yield from _last_replica(history, activity, period)
            yield from _needless_replacement(history, period)


def _standstills(history: History, activity: Activity) -> Iterator[Finding]:
    """Finds the tasks that stand still or end although no fault has hit them. The allowance covers all short pauses together."""
    pauses = [(APP, it) for it in activity.interruptions()] + list(activity.outages())
    findings = []
    for slot, it in pauses:
        has_continued = it.task in activity.throughout(slot, it.end, it.end)
        is_adapting = has_continued and it.end - it.start <= GRACE_SECONDS and Truth(history, it.start - GRACE_SECONDS, it.end).has_change()
        if not (is_adapting or _is_fault(history, slot, it.task, it.start) or slot != APP and _is_requested(history, slot, it)):
            findings.append((it, Finding(f"{slot} does not work from {history.at(it.start)} to {history.at(it.end)}, although no fault has "
                                         f"stopped {it.task}", None if slot == APP else _fencing_limit(history, activity, slot, it))))
    # A pause of the machine stops several tasks at once.
    unexcused = [it for it, finding in findings if not finding.limit]
    step = 0.1
    seconds = step * sum(any(it.start <= time < it.end for it in unexcused) for time in moments(history.start, history.end, step))
    return (finding for _, finding in findings if finding.limit or seconds > Seconds.ALLOWANCE + step)


def _last_replica(history: History, activity: Activity, period: Period) -> Iterator[Finding]:
    """Finds a command that has stopped the only replica that worked."""
    end, truth = period.end, Truth(history, period.end)
    databases = activity.throughout(DATABASE, end, end)

    def works(task: Task) -> bool:
        return all(truth.connects(task.host, it.host) for it in databases)

    others = activity.throughout(APP, end + MAX_GAP_SECONDS, end + MAX_GAP_SECONDS)
    if not any(it.start < end for it in history.commands) or not works(period.task) or any(map(works, others)):
        return
    limit = None
    if any(end - _notice_seconds(history, it.host, end) < it.start < end + MAX_GAP_SECONDS for it in history.injections):
        limit = Limit.UNNOTICED_FAULT
    elif any(truth.reaches_leader(it.host) for it in others):
        limit = Limit.UNSEEN_DEPENDENCY
    yield Finding(f"{period.task}, the only replica that works, is stopped at {history.at(end)}", limit)


def _needless_replacement(history: History, period: Period) -> Iterator[Finding]:
    """Finds a replica that was replaced although its node was away for no longer than a restart of its daemon may take."""
    longest = start = end = 0.0
    for it in sorted((it for it in history.injections if it.start < period.end), key=lambda it: it.start):
        # A failpoint costs restarts of the daemon, however long it is armed.
        armed = it.lifted - it.applied if it.kind == "daemon-failpoint" else 0
        start, end = start if end and it.start < end + GRACE_SECONDS else it.start, max(end, it.end - armed)
        longest = max(longest, end - start)
    is_requested = any(it.start < period.end and it.name != "chaos" for it in history.commands)
    if period.start <= history.start and longest < Seconds.DAEMON_DOWN - Seconds.ALLOWANCE and not is_requested:
        yield Finding(f"{period.task} is stopped at {history.at(period.end)}, although no fault has lasted over {longest:.1f} s")


def _notice_seconds(history: History, host: int, time: float) -> float:
    """The longest time until the managers know of a host's fault, and until a task has ended that was told to stop just before."""
    return Truth(history, time).detection_seconds(host) + GRACE_SECONDS


def _lost_replicas(history: History, activity: Activity, entry: int) -> Iterator[Finding]:
    """Compares the replicas that serve a host's requests with those that it had before the latest fault, and could still use."""
    requests = [it for it in history.requests() if it.entry == entry]
    worse: dict[Limit | None, list[tuple[float, set[Task], list[Task]]]] = {}
    for index in range(0, len(requests) - SAMPLE_SIZE, SAMPLE_SIZE // 3):
        sample = requests[index:index + SAMPLE_SIZE]
        start, end = sample[0].start, sample[-1].start
        truth = Truth(history, start - GRACE_SECONDS, end)
        databases = [it for it in activity.throughout(DATABASE, start - GRACE_SECONDS, end) if not truth.has(it.host, STALLS_DATABASE)]
        before = max((it.start for it in history.injections if it.start < start), default=history.start) - MAX_GAP_SECONDS
        usable = [it for it in activity.throughout(APP, before, before)
                  if not Truth(history, before, end).has(it.host, STOPS_TASKS | CONTAINER_DISK_DEAD) and truth.connects(entry, it.host)
                  and any(truth.connects(it.host, database.host) for database in databases)]
        working = {it.task for it in sample if it.task and not it.error}
        if not (truth.has_change() or truth.has_bug()) and len(working) < min(len(usable), REPLICAS):
            worse.setdefault(_limit(history, activity, sample, set(usable) - working), []).append((start, working, usable))
    for limit, samples in worse.items():
        start, working, usable = samples[0]
        yield Finding(f"from {history.at(start)} to {history.at(samples[-1][0])}, host-{entry} is served by "
                      f"{', '.join(map(str, working)) or 'none'}; doing nothing would have left it {', '.join(map(str, usable))}", limit)


def _limit(history: History, activity: Activity, sample: list[Request], lost: set[Task]) -> Limit | None:
    """Returns the limit by which a replica that is in service fails, or by which a host does not learn of a change."""
    findings = (judge_failure(history, activity, it) for it in sample if it.task and it.error)
    if finding := next(filter(None, findings), None):
        return finding.limit
    entry, ends = sample[0].entry, {it.task: it.end for it in activity.periods[APP]}
    for fault in history.injections:
        if fault.host == entry and fault.kind in DAEMON_AWAY and fault.start < sample[0].start < fault.end:
            last_seen = Truth(history, fault.start - GRACE_SECONDS, fault.start)
            if not any(last_seen.connects(entry, it.host) for it in lost):
                return Limit.STALE_ROUTING
    is_cut_off = not Truth(history, sample[0].start - GRACE_SECONDS, sample[-1].start).reaches_leader(entry)
    if is_cut_off and not lost & known_to(history, activity, APP, entry):
        return Limit.UNKNOWN_TASK
    notice = _notice_seconds(history, entry, sample[0].start)
    is_early = all(Truth(history, history.start, ends[it] - notice).reaches_leader(entry) for it in lost)
    return Limit.UNNOTICED_FAULT if history.commands and is_cut_off and is_early else None


def _is_fault(history: History, slot: str, task: Task, time: float) -> bool:
    """Whether a fault has stopped the task. A client may record the last write of a killed task after `kill` has returned."""
    is_killed = Truth(history, time - MAX_GAP_SECONDS, time).has(task.host, {"tasks-killed"})
    disk_faults = STALLS_DATABASE if slot == DATABASE else CONTAINER_DISK_DEAD
    is_stalled = Truth(history, time - MAX_GAP_SECONDS, time + MAX_GAP_SECONDS).has(task.host, disk_faults)
    return is_killed or is_stalled or Truth(history, time, time + MAX_GAP_SECONDS).has(task.host, STOPS_TASKS)


def _is_requested(history: History, slot: str, outage: Period) -> bool:
    """Whether a command replaces the task, which by rule 1 must stop first. Rule 4 bounds the wait for its successor."""
    return any(it.start < outage.start and (it.host == outage.task.host or it.name == "deploy" and slot != DATABASE)
               for it in history.commands)


def _fencing_limit(history: History, activity: Activity, slot: str, outage: Period) -> Limit | None:
    host, lease = outage.task.host, Seconds.LEASE if slot == DATABASE else Seconds.SHARE_LEASE
    started = next(it.start for it in activity.periods[slot] if it.task == outage.task)
    # The last renewal precedes the fault, and reconnecting takes time, so a fault of half the lease may let it expire.
    alone = [it for it in moments(max(started, outage.start - lease - GRACE_SECONDS), outage.start + MAX_GAP_SECONDS)
             if not Truth(history, it).reaches_leader(host) and (slot != DATABASE or _misses_standby(history, host, it))]
    if len(alone) < lease / 2:
        return None
    if slot == DATABASE:
        return Limit.LEASE_EXPIRES
    # No successor can start after these faults of the task's own daemon, so they are no reason to stop it.
    harmless = {"daemon-stopped", "daemon-killed", "daemon-hung"} if history.managers == host == 1 else {"daemon-stopped"}
    return None if all(it.host == host and it.kind in harmless for it in history.injections) else Limit.SHARE_IS_FENCED


def _misses_standby(history: History, host: int, time: float) -> bool:
    """Whether the host does not reach a standby host that, for all it knows, could take over."""
    standby = standby_at(history, time)
    for it in history.injections:
        # A standby host is withdrawn before its orderly shutdown.
        if it.host == standby and it.start <= time <= it.end and is_announced(history, it) and _has_leader_beside(history, host, it):
            return False
        is_away = it.host == standby and it.kind in HOST_AWAY and it.applied + WITHDRAWAL_SECONDS < time < it.lifted
        if is_away and Truth(history, it.applied, it.applied + WITHDRAWAL_SECONDS).reaches_leader(host):
            return False
    return not Truth(history, time).reaches_standby(host, standby)


def _has_leader_beside(history: History, host: int, fault: Injection) -> bool:
    """Whether no other fault keeps a host from the leader while this one takes effect."""
    return Truth(without(history, fault), fault.start, fault.applied).reaches_leader(host)
