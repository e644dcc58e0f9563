"""The generation of cases, and their names."""
import unittest

from .cases import CHAOS_KINDS, FAILPOINTS, KINDS, LAYOUTS, SCENARIOS, chaos, parse, seeded, singles


class Cases(unittest.TestCase):
    def test_a_name_describes_its_case(self) -> None:
        for case in [*singles(all_layouts=True), *map(seeded, range(500)), *map(chaos, range(500))]:
            self.assertEqual(parse(str(case)), case)

    def test_the_scenarios_are_cases(self) -> None:
        self.assertEqual(tuple(str(parse(it)) for it in SCENARIOS), SCENARIOS)

    def test_the_singles_have_the_operations(self) -> None:
        found = [it.name for case in singles(all_layouts=False) for it in case.operations]
        self.assertCountEqual(found, ["deploy", "drain", "scale", "drain-writer", "reboots", "reboot-all"])

    def test_a_snapshot_is_taken_before_the_case_only_if_it_must(self) -> None:
        self.assertEqual([parse(f"one-worker:host-reverted-writer-3s@{it}").lead_seconds for it in (0, 12, 45)], [30, 18, 0])

    def test_faults_that_would_undo_each_other_are_refused(self) -> None:
        for name in ("disk-hung-writer-3s+datadisk-full-writer-3s", "datadisk-failing-writer-3s+daemon-hung-writer-3s",
                     "firewall-reloaded-writer-3s+dataport-dropping-writer-3s", "disk-hung-writer-60s+host-killed-writer-3s@5",
                     "reboots+daemon-hung-writer-3s"):
            self.assertRaises(ValueError, parse, f"two-workers:{name}")

    def test_the_singles_have_every_kind_for_every_role(self) -> None:
        roles = {role for it in LAYOUTS.values() for role in it.roles}
        found = [(it.target, it.manner, it.role) for case in singles(all_layouts=False) for it in case.faults]
        self.assertCountEqual(found, [(target, manner, role) for target in KINDS for manner in KINDS[target] for role in roles])

    def test_sixteen_seeds_of_chaos_have_every_failpoint_and_kind(self) -> None:
        found = {(it.target, it.manner.partition("=")[0]) for seed in range(7, 23) for it in chaos(seed).faults}
        kinds = {(target, manner) for target in CHAOS_KINDS for manner in CHAOS_KINDS[target]}
        self.assertEqual(found, kinds | {("failpoint", it) for it in FAILPOINTS})

    def test_a_meaningless_case_is_refused(self) -> None:
        for name in "", "disk-rejecting-writer-3s", "host-hung-leader-3s", "host-hung-writer-3s+disk-full-writer-3s":
            self.assertRaises(ValueError, parse, f"two-workers:{name}")
