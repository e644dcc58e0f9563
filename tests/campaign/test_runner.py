"""The check that a fault has had its effect."""
import unittest

from .history import History, Injection
from .lab import LabError
from .records import DATABASE, Task, Write
from .runner import check_full_disks


def full_disk(writer_after_5s: int) -> History:
    """Returns a minute in which the disk of host 2 is full, and the database confirms a write every second."""
    writes = [Write(it, it, DATABASE, "app", it, Task("db", 2 if it < 5 else writer_after_5s), "") for it in range(60)]
    return History("", 3, 1, 0, 60, [Injection("datadisk-full", 2, 3, 0, 0, 60, 60)], records=list(writes))


class FullDisks(unittest.TestCase):
    def test_a_case_is_not_played_if_the_database_goes_on_writing(self) -> None:
        self.assertRaises(LabError, check_full_disks, full_disk(writer_after_5s=2))

    def test_the_writes_of_a_successor_do_not_count(self) -> None:
        check_full_disks(full_disk(writer_after_5s=3))
