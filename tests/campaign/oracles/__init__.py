"""The five rules, as pure functions of a history."""
from collections.abc import Iterable

from ..history import History
from . import never_worse, one_writer, progress, requests, status
from .finding import Finding

RULES = {1: one_writer.check, 2: requests.check, 3: never_worse.check, 4: progress.check, 5: status.check}


def judge(history: History, rules: Iterable[int] = RULES) -> list[tuple[int, Finding]]:
    return [(rule, finding) for rule in rules for finding in RULES[rule](history)]
