"""Rule 2: a request fails only if its sender can reach no working replica, or within 5 s of a change.

A request has two hops, which are judged apart: from the client to a replica, and from there to the database. A change is the
beginning or the end of a fault, or the start of the only task that could answer. An operator's command is none.
Before the first fault, no request fails, unless the database's host is drained.
"""
from collections import Counter, defaultdict
from collections.abc import Iterator

from ..activity import APP, Activity
from ..history import History
from ..manual import Limit, Seconds
from ..records import DATABASE, Request, Task
from ..truth import DAEMON_AWAY, GRACE_SECONDS, STALLS_DATABASE, Truth
from .finding import Finding

# The helper process that a path needs while the daemon is away.
HELPERS = {"name": "dns", "route": "proxy"}


def check(history: History) -> Iterator[Finding]:
    activity = Activity(history)
    groups: dict[Finding, list[Request]] = defaultdict(list)
    for it in history.requests():
        if it.error and (finding := judge_failure(history, activity, it)):
            groups[finding].append(it)
    for (text, limit, _), failed in groups.items():
        paths = Counter(f"{it.sender} by {it.path}" for it in failed)
        errors = Counter(it.error for it in failed)
        yield Finding(f"{len(failed)} requests fail from {history.at(failed[0].start)} to {history.at(failed[-1].start)}: {text}\n"
                      f"{_counts(paths)}\n{_counts(errors)}", limit)


def judge_failure(history: History, activity: Activity, request: Request) -> Finding | None:
    since = request.start - GRACE_SECONDS
    truth = Truth(history, since, request.end)
    if truth.has_change() or truth.has_bug() and request.task:
        return None
    is_moved = request.task and any(truth.is_drained(it.task.host) for it in activity.periods[DATABASE])
    if not (is_moved or any(it.start <= request.end for it in history.injections)):
        return Finding("there has been no fault")

    def reachable(name: str, host: int) -> list[Task]:
        return [it for it in activity.throughout(name, since, request.end)
                if truth.connects(host, it.host) and not (name == DATABASE and truth.has(it.host, STALLS_DATABASE))]

    def limit(name: str, host: int, path: str) -> Limit | None:
        if path in HELPERS and truth.lacks_helper(host, HELPERS[path]):
            return Limit.NO_HELPER
        usable = set(reachable(name, host))
        if truth.reaches_leader(host):
            is_reported = any(truth.reaches_leader(it.host) or it in known_to(history, activity, name, it.host) for it in usable)
            return None if is_reported else Limit.UNREPORTED_TASK
        known = known_to(history, activity, name, host)
        if not known & usable:
            return Limit.UNKNOWN_TASK
        # Without a second cause, it is swarm that has taken a known task away.
        has_second_cause = sum(it.start < request.end for it in history.injections + history.commands) > 1
        return Limit.STALE_ROUTING if truth.has(host, DAEMON_AWAY) and known - usable and has_second_cause else None

    replicas = reachable(APP, request.entry)
    if not request.task:
        if not replicas:
            return None
        return Finding(f"no replica answers through host-{request.entry}, which can reach {', '.join(map(str, replicas))}",
                       limit(APP, request.entry, request.path))
    if databases := reachable(DATABASE, request.task.host):
        return Finding(f"the replica {request.task} cannot use the database, although its host can reach {databases[-1]}",
                       limit(DATABASE, request.task.host, "name"))
    if any(reachable(DATABASE, it.host) for it in replicas):
        return Finding(f"the replica {request.task} gets requests, although it is cut off from the database", Limit.UNSEEN_DEPENDENCY)
    return None


def known_to(history: History, activity: Activity, name: str, host: int) -> set[Task]:
    """Returns the tasks that were ready before a host lost the leader."""
    starts = [it.start for it in history.injections]
    lost = min((it for it in starts if not Truth(history, it).reaches_leader(host)), default=max(starts, default=history.end))
    return set(activity.throughout(name, lost - Seconds.ALLOWANCE, lost - Seconds.ALLOWANCE))


def _counts(counter: Counter[str]) -> str:
    return "; ".join(f"{count} x {name}" for name, count in counter.most_common())
