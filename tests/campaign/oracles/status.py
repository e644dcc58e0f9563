"""Rule 5: if the route's clients have failed for a minute, `status` is not well and names the service, and a message has been sent.
If none has failed and nothing is broken, it is well.
"""
from collections.abc import Iterator

from ..activity import APP
from ..history import History, Status
from ..truth import Truth
from .finding import Finding

# A minute, and the time in which the leader fetches the last responses and sends the message.
REPORT_SECONDS = 80
# How long the status may name the application after its last failed request, and after the last fault.
RECOVERY_SECONDS = 30


def check(history: History) -> Iterator[Finding]:
    wrong = [(it, text) for it in history.statuses if (text := _hidden_failure(history, it) or _false_alarm(history, it))]
    if wrong:
        (first, text), (last, _) = wrong[0], wrong[-1]
        yield Finding(f"from {history.at(first.seen)} to {history.at(last.seen)}, {text}; status says: {first.verdict}")


def _hidden_failure(history: History, status: Status) -> str:
    since = status.seen - REPORT_SECONDS
    truth = Truth(history, since, status.seen)
    routed = [it for it in history.requests() if it.path == "route" and since <= it.start and it.end <= status.seen]
    # A leader learns only of the requests that its nodes' proxies get.
    known = [it for it in routed if truth.reaches_leader(it.entry) and not truth.lacks_helper(it.entry, "proxy")]
    if since < history.start or not known or not all(it.error for it in routed):
        return ""
    if status.is_well or APP not in status.services:
        return f"all requests have failed for {REPORT_SECONDS} s, and no problem names {APP}"
    is_sent = any(it.is_firing and it.end <= status.seen and APP in it.text for it in history.messages())
    return "" if is_sent else f"all requests have failed for {REPORT_SECONDS} s, and no message names {APP}"


def _false_alarm(history: History, status: Status) -> str:
    disturbances = [it.end for it in history.requests() if it.error and it.start <= status.seen]
    disturbances += [it.end for it in history.injections if it.start <= status.seen]
    if any(it.start <= status.seen for it in history.commands):
        # A fault can fail an update, which then stays paused.
        return ""
    if not disturbances:
        return "" if status.is_well or not history.statuses[0].is_well else "no request has failed, and nothing is broken"
    has_recovered = status.seen > max(disturbances) + RECOVERY_SECONDS and not history.unrecovered
    return f"no request has failed for {RECOVERY_SECONDS} s" if has_recovered and status.is_route_failing else ""
