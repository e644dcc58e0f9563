"""The six rules, as pure functions of a history."""
from collections.abc import Iterable
from fnmatch import fnmatchcase

from ..history import History
from ..manual import read_table
from . import consistency, never_worse, one_writer, progress, requests, status
from .finding import Finding

RULES = {1: one_writer.check, 2: requests.check, 3: never_worse.check, 4: progress.check, 5: status.check, 6: consistency.check}
EXPECTED_FAILURES = [(pattern, int(rule), reason) for pattern, rule, reason in read_table("expected.txt")]
UNEXPECTED_PASS = "the rule holds, although tests/failures/expected.txt lists the case"


def judge(history: History, rules: Iterable[int] = RULES) -> list[tuple[int, Finding]]:
    return [(rule, finding) for rule in rules for finding in _judge_rule(history, rule)]


def _judge_rule(history: History, rule: int) -> list[Finding]:
    findings = list(RULES[rule](history))
    reason = next((reason for pattern, listed, reason in EXPECTED_FAILURES if listed == rule and fnmatchcase(history.case, pattern)), "")
    if reason and all(it.limit for it in findings):
        findings.append(Finding(UNEXPECTED_PASS))
    return [it if it.limit else it._replace(expected=reason) for it in findings]
