"""Prints the verdict on a history, with the faults and the tasks that explain it."""
import itertools
import time
from collections.abc import Iterator

from .activity import Activity
from .history import History
from .oracles import UNEXPECTED_PASS
from .oracles.finding import Finding


def violated_rules(findings: list[tuple[int, Finding]]) -> list[int]:
    return sorted({rule for rule, it in findings if it.is_violation})


def describe(history: History, findings: list[tuple[int, Finding]], *, verbose: bool = False) -> str:
    rules = violated_rules(findings)
    requests = history.requests()
    limits = sorted({it.limit.name for _, it in findings if it.limit})
    is_expected = any(it.expected and it.text != UNEXPECTED_PASS for _, it in findings)
    lines = [f"{'FAILED' if rules else 'failed as expected' if is_expected else 'passed'} {history.case}: {history.at(history.end)}, "
             f"{sum(bool(it.error) for it in requests)} of {len(requests)} requests failed"
             + (f"; limits: {', '.join(limits)}" if limits else "")]
    for rule, it in findings:
        if verbose or not it.limit:
            excuse = f"\nexcused by {it.limit.name}: {it.limit.value}" if it.limit else f"\nexpected: {it.expected}" if it.expected else ""
            lines.append(f"rule {rule}: {it.text}{excuse}".replace("\n", "\n      "))
    if rules or verbose:
        lines += _timeline(history)
    return "\n  ".join(lines)


def _timeline(history: History) -> Iterator[str]:
    at = history.at
    yield f"0 s is {time.strftime('%H:%M:%S', time.gmtime(history.start))}.{int(history.start % 1 * 10)} UTC; tasks are ID@HOST"
    for fault in history.injections:
        peer = f" to host-{fault.peer}" if fault.kind.startswith("link-") else ""
        yield f"fault: {fault.kind} on host-{fault.host}{peer}, {at(fault.start)} to {at(fault.end)}"
    for command in history.commands:
        yield f"command: {command.name} at {at(command.start)} {command.error}"
    yield "standby: " + ", ".join(f"{it.host or 'none'} from {at(max(it.seen, history.start))}" for it in history.standbys)
    changes = [next(group) for _, group in itertools.groupby(history.readiness, lambda it: (it.host, it.is_ready))]
    yield "failover: " + ", ".join(f"{'ready' if it.is_ready else 'not ready'} on host-{it.host} from {at(it.seen)}" for it in changes)
    for report in history.reports:
        yield f"status: failed over from host-{report.host} by {at(report.seen)}, with a loss of up to {report.seconds} s"
    for name, periods in sorted(Activity(history).periods.items()):
        shown = [it for it in periods if it.end > history.start - 1]
        yield f"{name}: " + ", ".join(f"{it.task} {at(max(it.start, history.start))} to {at(it.end)}" for it in shown)
