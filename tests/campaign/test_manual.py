"""The lists in tests/failures agree with the manual and with the oracles that read them."""
import re
import unittest
from unittest import mock

from . import oracles
from .examples import HEALTHY, failure, made_up
from .manual import LIMITS, TABLES, TIMES, Limit, Seconds, read_table
from .report import describe, violated_rules

ROOT = TABLES.parents[1]
MINUTES = {1: ["a minute", "one minute"], 2: ["two minutes"], 5: ["five minutes"]}


def section(link: str) -> str:
    """Returns a page, or the text of one of its sections with their subsections. It is empty if the heading does not exist."""
    page, _, anchor = link.partition("#")
    lines, level, is_code = [], 0, False
    for line in (ROOT / page).read_text().splitlines():
        is_code ^= line.startswith("```")
        if anchor and not is_code and (heading := re.fullmatch(r"(#+) (.*)", line)):
            if len(heading[1]) <= level:
                break
            if re.sub(r"[^\w-]", "", heading[2].lower().replace(" ", "-")) == anchor:
                level = len(heading[1])
        if level or not anchor:
            lines.append(line)
    return " ".join(" ".join(lines).split())


def states(text: str, seconds: float) -> bool:
    minutes = int(seconds // 60) if seconds % 60 == 0 else 0
    figures = [f"{seconds:g} s", f"{seconds:g} seconds", *([f"{minutes} minutes", *MINUTES.get(minutes, [])] if minutes else [])]
    return any(re.search(rf"(?<![\w.]){re.escape(it)}\b", text) for it in figures)


class Lists(unittest.TestCase):
    def test_the_manual_states_every_time(self) -> None:
        promises = [it for it in read_table("times.txt") if it[0] != "ALLOWANCE"]
        self.assertEqual([name for name, seconds, link, _ in promises if not states(section(link), float(seconds))], [])

    def test_a_figure_is_not_found_in_a_longer_one(self) -> None:
        self.assertEqual([it for it in (0.2, 2, 2.2, 3, 6, 16, 60) if states("2.2 s, 16 s, 3 slots and a minute", it)], [2.2, 16, 60])

    def test_every_limit_has_a_section_in_the_manual(self) -> None:
        self.assertEqual([name for name, link, _ in read_table("limits.txt") if "#" not in link or not section(link)], [])

    def test_every_entry_is_used_and_unique(self) -> None:
        simulation = "".join(it.read_text() for it in (ROOT / "tests/sim/cluster/stability").glob("*.rs"))
        for table, entries, used in ("times.txt", TIMES, Seconds.__members__), ("limits.txt", LIMITS, Limit.__members__):
            self.assertEqual([it for it in entries if it not in used and not re.search(rf"\b{it}\b", simulation)], [])
            self.assertEqual(len(entries), len(read_table(table)))

    def test_expected_failures_name_rules(self) -> None:
        self.assertEqual([it for it in oracles.EXPECTED_FAILURES if it[1] not in oracles.RULES or not it[2]], [])


class ExpectedFailures(unittest.TestCase):
    def test_only_the_listed_rule_of_the_listed_cases_may_fail(self) -> None:
        history = made_up(HEALTHY + failure(50))
        for pattern, rule, violated in ("made *", 2, []), ("made *", 3, [2]), ("made", 2, [2]):
            with mock.patch.object(oracles, "EXPECTED_FAILURES", [(pattern, rule, "a reason")]):
                findings = oracles.judge(history)
            self.assertEqual(violated_rules(findings), violated)
            self.assertEqual(describe(history, findings).startswith("failed as expected"), not violated)

    def test_a_listed_case_that_passes_is_reported(self) -> None:
        history = made_up(HEALTHY)
        with mock.patch.object(oracles, "EXPECTED_FAILURES", [("*", 2, "a reason")]):
            self.assertRegex(describe(history, oracles.judge(history)), rf"^passed .*\n  rule 2: {oracles.UNEXPECTED_PASS}")
            self.assertEqual(oracles.judge(history, [1]), [])
