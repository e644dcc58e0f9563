"""The generation of cases, and their names."""
import unittest

from .cases import KINDS, LAYOUTS, parse, seeded, singles


class Cases(unittest.TestCase):
    def test_a_name_describes_its_case(self) -> None:
        for case in [*singles(all_layouts=True), *map(seeded, range(500))]:
            self.assertEqual(parse(str(case)), case)

    def test_the_singles_have_every_kind_for_every_role(self) -> None:
        roles = {role for it in LAYOUTS.values() for role in it.roles}
        found = [(it.target, it.manner, it.role) for case in singles(all_layouts=False) for it in case.faults]
        self.assertCountEqual(found, [(target, manner, role) for target in KINDS for manner in KINDS[target] for role in roles])

    def test_a_meaningless_case_is_refused(self) -> None:
        for name in "", "disk-rejecting-writer-3s", "host-hung-leader-3s", "host-hung-writer-3s+disk-full-writer-3s":
            self.assertRaises(ValueError, parse, f"two-workers:{name}")
