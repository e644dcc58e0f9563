"""Rule 5: if the route's clients have failed for a minute, `status` is not well and names the service, and a message has been sent.
If none has failed and nothing is broken, it is well. A rollback of the database raises an alarm. A volume is ready for failover only
if the loss of its host would lead to one, and otherwise there is an alarm. A fault of the volumes' disk alone takes no node down.
"""
import itertools
from collections.abc import Iterator

from ..activity import APP, Activity
from ..history import History, Injection, Status
from ..manual import Seconds
from ..records import DATABASE
from ..truth import GRACE_SECONDS, Truth, moments, successors, with_faults
from .finding import Finding

# The time in which the nodes report their responses, and the leader fetches them and sends the message.
COLLECTION_SECONDS = 18
REPORT_SECONDS = Seconds.ROUTE_ALARM + COLLECTION_SECONDS + Seconds.ALLOWANCE
# How long the status may name the application after its last failed request, and after the last fault.
RECOVERY_SECONDS = Seconds.RECONNECT + COLLECTION_SECONDS + Seconds.ALLOWANCE
ROLLBACK_ALARMS = {"failed-over", "data-rolled-back"}


def check(history: History) -> Iterator[Finding]:
    wrong = [(it, text) for it in history.statuses if (text := _hidden_failure(history, it) or _false_alarm(history, it))]
    if wrong:
        (first, text), (last, _) = wrong[0], wrong[-1]
        yield Finding(f"from {history.at(first.seen)} to {history.at(last.seen)}, {text}; status says: {first.verdict}")
    yield from _silent_rollbacks(history)
    yield from _false_readiness(history)
    down = [it.seen for it in history.statuses if "node-down" in it.alarms]
    if down and history.injections and all(it.kind in ("datadisk-full", "datadisk-hung") for it in history.injections):
        yield Finding(f"from {history.at(down[0])} to {history.at(down[-1])}, a node is down, although its daemon works")


def _silent_rollbacks(history: History) -> Iterator[Finding]:
    for fault in history.injections:
        if fault.kind != "host-reverted":
            continue
        had_database = any(it.task.host == fault.host and it.start < fault.start < it.end + GRACE_SECONDS
                           for it in Activity(history).periods[DATABASE])
        if had_database and not any(it.seen > fault.start and not it.is_well and ROLLBACK_ALARMS & {*it.alarms} for it in history.statuses):
            yield Finding(f"the database's host-{fault.host} is put back to a snapshot at {history.at(fault.start)}, without an alarm")


def _false_readiness(history: History) -> Iterator[Finding]:
    stuck = [it for it in history.readiness if it.host and _cannot_fail_over(history, it.host, it.seen)]
    if ready := [it for it in stuck if it.is_ready]:
        yield Finding(f"from {history.at(ready[0].seen)} to {history.at(ready[-1].seen)}, the volume is Ready for failover, although the "
                      f"loss of host-{ready[0].host} could lead to none")
    # Other alarms cover a host that has a fault itself.
    unready = {it for it in stuck if not it.is_ready and Truth(history, it.seen).can_start(it.host)}
    for is_unready, group in itertools.groupby(history.readiness, lambda it: it in unready):
        times = [it.seen for it in group]
        due = [it for it in history.statuses if times[0] + Seconds.UNREADY_ALARM + Seconds.ALLOWANCE < it.seen <= times[-1]]
        if is_unready and any("failover-unready" not in it.alarms for it in due):
            yield Finding(f"from {history.at(times[0])} to {history.at(times[-1])}, the volume cannot fail over, without an alarm")


def _cannot_fail_over(history: History, host: int, time: float) -> bool:
    """Whether the standby host could not have taken over from a host, for so long that the managers must know it."""
    truth = Truth(history, time)
    since = time - max(map(truth.detection_seconds, truth.hosts)) - Seconds.ALLOWANCE
    # A host may work again before the lab has seen its start.
    faults = [it._replace(end=it.lifted) for it in history.injections]
    faults.append(Injection("host-killed", host, 0, since, since, time, time))

    def can_take_over(successor: int) -> bool:
        # A manager that can open no more files goes on voting and leading over the connections that it has.
        lost = with_faults(history, (it for it in faults if it.kind != "daemon-full" or it.host == successor))
        return any(Truth(lost, at).can_start(successor) for at in (*moments(since, time), time))

    return not any(map(can_take_over, successors(history, host, time)))


def _hidden_failure(history: History, status: Status) -> str:
    since = status.seen - REPORT_SECONDS
    truth = Truth(history, since, status.seen)
    routed = [it for it in history.requests() if it.path == "route" and since <= it.start and it.end <= status.seen]
    # A leader learns only of the requests that its nodes' proxies get.
    known = [it for it in routed if truth.reaches_leader(it.entry) and not truth.lacks_helper(it.entry, "proxy")]
    if since < history.start or not known or not all(it.error for it in routed):
        return ""
    if status.is_well or APP not in status.services:
        return f"all requests have failed for {REPORT_SECONDS:.0f} s, and no problem names {APP}"
    is_sent = any(it.is_firing and it.end <= status.seen and APP in it.text for it in history.messages())
    return "" if is_sent else f"all requests have failed for {REPORT_SECONDS:.0f} s, and no message names {APP}"


def _false_alarm(history: History, status: Status) -> str:
    disturbances = [it.end for it in history.requests() if it.error and it.start <= status.seen]
    disturbances += [it.end for it in history.injections if it.start <= status.seen]
    if any(it.start <= status.seen for it in history.commands):
        # A fault can fail an update, which then stays paused.
        return ""
    if not disturbances:
        return "" if status.is_well or not history.statuses[0].is_well else "no request has failed, and nothing is broken"
    has_recovered = status.seen > max(disturbances) + RECOVERY_SECONDS and not history.unrecovered
    return f"no request has failed for {RECOVERY_SECONDS:.0f} s" if has_recovered and status.is_route_failing else ""
