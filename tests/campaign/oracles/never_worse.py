"""Rule 3: no service has fewer working replicas than it would have if swarm had done nothing about a fault."""
from collections.abc import Iterator

from ..activity import APP, MAX_GAP_SECONDS, Activity, Period
from ..history import REPLICAS, History
from ..records import DATABASE, Request, Task
from ..truth import DAEMON_AWAY, GRACE_SECONDS, HOST_AWAY, STOPS_TASKS, Truth, moments
from .finding import Finding, Limit
from .requests import judge_failure, known_to

# A replica that is in service answers at least one of so many requests, which a host routes in about five seconds.
SAMPLE_SIZE = 30
LEASE_SECONDS, SHARE_LEASE_SECONDS = 10, 20
# A standby host that has been away for so long, under the eyes of a leader, is no longer part of the lease.
WITHDRAWAL_SECONDS = 20
# The longest time until a node is down, and until a task has ended that was told to stop just before.
NOTICE_SECONDS = 10 + 5


def check(history: History) -> Iterator[Finding]:
    activity = Activity(history)
    for entry in range(1, history.hosts + 1):
        yield from _lost_replicas(history, activity, entry)
    for slot, outage in activity.outages():
        if outage.end - outage.start > GRACE_SECONDS and not _is_fault(history, outage) and not _is_requested(history, slot, outage):
            yield Finding(f"{slot} confirms no write from {history.at(outage.start)} to {history.at(outage.end)}, although no fault has "
                          f"stopped {outage.task}", _fencing_limit(history, slot, outage))


def _lost_replicas(history: History, activity: Activity, entry: int) -> Iterator[Finding]:
    """Compares the replicas that serve a host's requests with those that it had before the latest fault, and could still use."""
    requests = [it for it in history.requests() if it.entry == entry]
    worse: dict[Limit | None, list[tuple[float, set[Task], list[Task]]]] = {}
    for index in range(0, len(requests) - SAMPLE_SIZE, SAMPLE_SIZE // 3):
        sample = requests[index:index + SAMPLE_SIZE]
        start, end = sample[0].start, sample[-1].start
        truth = Truth(history, start - GRACE_SECONDS, end)
        databases = activity.throughout(DATABASE, start - GRACE_SECONDS, end)
        before = max((it.start for it in history.injections if it.start < start), default=history.start) - MAX_GAP_SECONDS
        usable = [it for it in activity.throughout(APP, before, before)
                  if not Truth(history, before, end).has(it.host, STOPS_TASKS) and truth.connects(entry, it.host)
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
    notice = NOTICE_SECONDS + Truth(history, sample[0].start).detection_delay(entry)
    is_early = all(Truth(history, history.start, ends[it] - notice).reaches_leader(entry) for it in lost)
    return Limit.UNNOTICED_FAULT if history.commands and is_cut_off and is_early else None


def _is_fault(history: History, outage: Period) -> bool:
    """Whether a fault has stopped the task. A client may record the last write of a killed task after `kill` has returned."""
    is_killed = Truth(history, outage.start - MAX_GAP_SECONDS, outage.start).has(outage.task.host, {"tasks-killed"})
    return is_killed or Truth(history, outage.start, outage.start + MAX_GAP_SECONDS).has(outage.task.host, STOPS_TASKS)


def _is_requested(history: History, slot: str, outage: Period) -> bool:
    """Whether a command replaces the task, which by rule 1 must stop first. Rule 4 bounds the wait for its successor."""
    return any(it.start < outage.start and (it.host == outage.task.host or it.name == "deploy" and slot != DATABASE)
               for it in history.commands)


def _fencing_limit(history: History, slot: str, outage: Period) -> Limit | None:
    host, lease = outage.task.host, LEASE_SECONDS if slot == DATABASE else SHARE_LEASE_SECONDS
    # The last renewal precedes the fault, and reconnecting takes time, so a fault of half the lease may let it expire.
    alone = [it for it in moments(outage.start - lease - GRACE_SECONDS, outage.start + MAX_GAP_SECONDS)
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
    standby = next(it.host for it in reversed(history.standbys) if it.seen <= time and it.host)
    for it in history.injections:
        is_away = it.host == standby and it.kind in HOST_AWAY and it.applied + WITHDRAWAL_SECONDS < time < it.lifted
        if is_away and Truth(history, it.applied, it.applied + WITHDRAWAL_SECONDS).reaches_leader(host):
            return False
    return not Truth(history, time).reaches_standby(host, standby)
