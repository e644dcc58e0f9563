"""The check of linearizability, on the calls to one object."""
import unittest

from .examples import made_up, verdict
from .records import ABSENT, Call


def call(start: int, end: int, action: str, old: int = ABSENT, new: int = ABSENT, outcome: str = "done") -> Call:
    return Call(start, end, 1, "/configs/a", action, old, new, outcome)


def read(start: int, value: int) -> Call:
    return call(start, start + 1, "read", value)


def is_linearizable(*calls: Call) -> bool:
    history = made_up([])
    history.calls = list(calls)
    return not verdict(6, history)


CREATE, SWAP = call(0, 1, "create", new=1), call(2, 3, "swap", 1, 2)


class Linearizability(unittest.TestCase):
    def test_calls_may_follow_each_other_or_overlap(self) -> None:
        self.assertTrue(is_linearizable(
            CREATE, SWAP, read(4, 2), call(6, 7, "create", new=3, outcome="refused"), call(8, 9, "swap", 1, 4, "refused"),
            call(10, 11, "remove"), call(10, 11, "remove"), read(12, ABSENT), call(14, 15, "remove", outcome="refused")))
        self.assertTrue(is_linearizable(CREATE, SWAP._replace(end=9), read(3, 1), read(5, 2)))

    def test_a_call_without_a_response_takes_effect_late_or_never(self) -> None:
        for first, second, expected in (1, 2, True), (1, 1, True), (2, 1, False):
            self.assertEqual(is_linearizable(CREATE, SWAP._replace(outcome="unknown"), read(10, first), read(20, second)), expected)

    def test_wrong_responses_are_rejected(self) -> None:
        for name, wrong in {
            "an old value": read(4, 1),
            "a value that nobody wrote": read(4, 9),
            "a lost write": read(4, ABSENT),
            "created twice": call(4, 5, "create", new=3),
            "two swaps of one version": call(2, 9, "swap", 1, 3),
            "a swap refused without a reason": call(4, 5, "swap", 2, 3, "refused"),
            "a removal refused without a reason": call(4, 5, "remove", outcome="refused"),
        }.items():
            self.assertFalse(is_linearizable(CREATE, SWAP, wrong), name)
        self.assertFalse(is_linearizable(CREATE, SWAP._replace(end=20), read(3, 2), read(6, 1)), "first new, then old")

    def test_a_long_history_with_many_unknown_outcomes_is_checked_in_time(self) -> None:
        calls = [CREATE]
        for value in range(1, 400):
            at = 10 * value
            calls += [call(at, at + 8, "swap", value, value + 1), call(at, at, "swap", value, 10_000 + value, "unknown")]
            calls.append(call(at + 7, at + 12, "read", value + 1))
        self.assertTrue(is_linearizable(*calls))
        self.assertFalse(is_linearizable(*calls, read(9000, 10_007)))

    def test_an_anomaly_is_a_violation(self) -> None:
        history = made_up([])
        history.anomalies.append("a daemon has panicked")
        self.assertEqual(verdict(6, history), [None])
