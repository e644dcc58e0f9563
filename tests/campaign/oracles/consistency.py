"""Rule 6: the calls to the managers' API are linearizable, and the cluster shows no anomaly, such as a panic.

Each object is a register that may be absent. The check is that of Wing and Gong, with Lowe's cache: it searches an order of the
calls in which each takes effect between its start and its end, and every response is correct. A call with an unknown outcome may
take effect at any later time, or never.
"""
import math
from collections.abc import Iterator

from ..history import History
from ..records import ABSENT, Call
from .finding import Finding

SHOWN = 5


def check(history: History) -> Iterator[Finding]:
    for path in sorted({it.path for it in history.calls}):
        calls = sorted(it for it in history.calls if it.path == path)
        if unordered := _unordered(calls):
            near = [it for it in calls if it.start <= min(other.end for other in unordered if other.outcome != "unknown")][-2 * SHOWN:]
            yield Finding("\n".join([f"the calls on {path} are not linearizable; those with ! fit no order", *(
                f"{'!' if it in unordered else ' '} {it.start - history.start:.3f} to {it.end - history.start:.3f} s, host-{it.manager}: "
                f"{it.action} from {it.old} to {it.new} is {it.outcome}" for it in near)]))
    if history.anomalies:
        yield Finding("\n".join([f"{len(history.anomalies)} anomalies", *history.anomalies[:SHOWN]]))


def _unordered(calls: list[Call]) -> list[Call]:
    """Returns the calls that the longest order leaves out, or none if they are linearizable. They must be sorted by their starts."""
    # A set of calls is a number with one bit for each.
    answered = sum(1 << index for index, it in enumerate(calls) if it.outcome != "unknown")
    stack, seen, longest = [(0, ABSENT)], set[tuple[int, int]](), 0
    while stack:
        ordered, value = stack.pop()
        if ordered & answered == answered:
            return []
        longest = max(longest, ordered, key=lambda it: (it & answered).bit_count())
        deadline = math.inf
        for index, call in enumerate(calls):
            # No call takes effect before one that had ended when it began.
            if call.start > deadline:
                break
            if ordered >> index & 1:
                continue
            if call.outcome != "unknown":
                deadline = min(deadline, call.end)
            if (after := _apply(call, value)) is not None and (state := (ordered | 1 << index, after)) not in seen:
                seen.add(state)
                stack.append(state)
    return [it for index, it in enumerate(calls) if not longest >> index & 1]


def _apply(call: Call, value: int) -> int | None:
    """Returns the value after a call, or `None` if its outcome rules out that it takes effect now."""
    if call.action == "read":
        return value if value == call.old else None
    matches = value != ABSENT if call.action == "remove" else value == call.old
    if call.outcome == "refused":
        return None if matches else value
    # Two clients that remove an object at the same time both succeed.
    return call.new if matches or call.action == "remove" and call.outcome == "done" else None
