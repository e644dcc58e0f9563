"""What each oracle accepts, rejects and excuses, on single examples."""
import tempfile
import unittest
from pathlib import Path

from .examples import APP_1, APP_2, APP_3, APPS, END, HEALTHY, NEW, OLD, VIOLATION, answers, failure, fault, made_up, runs, verdict, writes
from .history import Command, History, Injection, LossReport, Status
from .manual import Limit
from .oracles import judge
from .records import DATABASE, Message, Record, Request, Write


class OneWriter(unittest.TestCase):
    def test_writers_may_follow_each_other_but_not_overlap(self) -> None:
        for slot in DATABASE, "share.1":
            for last, expected in (39, []), (41, VIOLATION):
                records = writes(OLD, 0, last, slot) + writes(NEW, 40, END, slot)
                self.assertEqual(verdict(1, made_up(records, fault("daemon-hung", 2))), expected)

    def test_a_late_response_is_no_late_write(self) -> None:
        late = Write(20, 50, DATABASE, "host-2", 1, OLD, "")
        self.assertEqual(verdict(1, made_up([*writes(OLD, 0, 20), late, *writes(NEW, 40)])), [])

    def test_only_a_mount_of_a_resumed_host_may_be_written_late(self) -> None:
        for kind, slot, last, expected in [
            ("host-hung", "share.1", 91, [Limit.HOST_RESUMES]),
            ("host-hung", "share.1", 95, [Limit.HOST_RESUMES, None]),
            ("host-hung", DATABASE, 91, VIOLATION),
            ("swarm-hung", "share.1", 91, VIOLATION),
        ]:
            records = writes(OLD, 0, 10, slot) + writes(OLD, 90, last, slot) + writes(NEW, 40, END, slot)
            self.assertEqual(verdict(1, made_up(records, fault(kind, 2))), expected)

    def test_the_reported_loss_covers_all_missing_rows(self) -> None:
        history = made_up(writes(OLD, 0, 30) + writes(NEW, 40), fault("links-dropping", 2, 20))
        history.rows = [*range(2000, 2010), *range(3000, 4000)]
        for history.reports, expected in ([], VIOLATION), ([LossReport(40, 2, 19)], VIOLATION), ([LossReport(40, 2, 20)], []):
            self.assertEqual(verdict(1, history), expected)

    def test_only_a_hung_disk_adds_the_time_of_unflushed_writes_to_the_report(self) -> None:
        for kind, copy_age, expected in ("disk-hung", 20, []), ("disk-hung", 50, VIOLATION), ("links-dropping", 20, VIOLATION):
            history = made_up(writes(OLD, 0, 30) + writes(NEW, 40), fault(kind, 2, 20))
            history.rows, history.reports = [*range(2000, 2010), *range(3000, 4000)], [LossReport(40, 2, 60, copy_age)]
            self.assertEqual(verdict(1, history), expected)


class Requests(unittest.TestCase):
    def test_a_request_may_fail_only_near_a_change(self) -> None:
        for time, expected in (5, VIOLATION), (9, []), (15, []), (16, VIOLATION), (94, []), (96, VIOLATION):
            self.assertEqual(verdict(2, made_up(HEALTHY + failure(time), fault("host-killed", 1))), expected, time)

    def test_a_request_may_fail_if_no_replica_is_reachable(self) -> None:
        for kind, expected in ("dataport-dropping", []), ("controlport-dropping", VIOLATION), ("daemon-hung", VIOLATION):
            self.assertEqual(verdict(2, made_up(HEALTHY + failure(50, path="name"), fault(kind, 3))), expected, kind)

    def test_limits_excuse_only_what_they_name(self) -> None:
        self.assertEqual(verdict(2, made_up(HEALTHY + failure(50, path="route"), fault("swarm-hung", 3))), [Limit.NO_HELPER])
        self.assertEqual(verdict(2, made_up(HEALTHY + failure(50), fault("swarm-hung", 3))), VIOLATION)
        records, hang = runs(APP_1) + runs(APP_2, 0, 20) + failure(50), fault("daemon-hung", 3)
        self.assertEqual(verdict(2, made_up(records, hang)), VIOLATION)
        self.assertEqual(verdict(2, made_up(records, hang, fault("host-killed", 2, 20))), [Limit.STALE_ROUTING])
        self.assertEqual(verdict(2, made_up(runs(APP_1, 20) + failure(50), hang)), [Limit.UNKNOWN_TASK])

    def test_a_task_on_a_silent_host_gets_traffic_if_it_was_ready_before(self) -> None:
        for ready, expected in (0, VIOLATION), (12, [Limit.UNREPORTED_TASK]):
            self.assertEqual(verdict(2, made_up(runs(APP_2, ready) + failure(50), fault("daemon-hung", 2))), expected)

    def test_a_replica_must_reach_a_database_that_its_host_can_reach(self) -> None:
        failed = failure(50, APP_1)
        self.assertEqual(verdict(2, made_up(HEALTHY + failed, fault("daemon-stopped", 2))), VIOLATION)
        self.assertEqual(verdict(2, made_up(HEALTHY + failed, fault("link-dropping", 1, peer=2))), [Limit.UNSEEN_DEPENDENCY])
        self.assertEqual(verdict(2, made_up(APPS + writes(OLD, 0, 40) + failed, fault("tasks-killed", 2, 40, 40))), [])


class NeverWorse(unittest.TestCase):
    def test_a_replacement_must_work(self) -> None:
        for error, expected in ("", []), ("database: timed out", VIOLATION):
            records = HEALTHY + runs(APP_3, 20) + answers(APP_1) + answers(APP_2, 0, 25) + answers(APP_3, 25, error=error)
            self.assertEqual(verdict(3, made_up(records, fault("controlport-dropping", 2))), expected)

    def test_a_replica_that_a_fault_has_stopped_does_not_count(self) -> None:
        records = writes(OLD) + runs(APP_1, 0, 10) + runs(APP_2) + answers(APP_1, 0, 10) + answers(APP_2)
        self.assertEqual(verdict(3, made_up(records, fault("host-killed", 1))), [])

    def test_only_a_killed_task_may_stop_just_after_the_end_of_its_fault(self) -> None:
        for kind, last, expected in ("tasks-killed", 11, []), ("tasks-killed", 12, VIOLATION), ("host-hung", 11, VIOLATION):
            records = writes(OLD, 0, last) + writes(NEW, 20)
            self.assertEqual(verdict(3, made_up(records, fault(kind, 2, 10, 10))), expected, (kind, last))

    def test_a_drain_may_take_a_replica_from_a_host_only_before_that_is_down(self) -> None:
        for end, expected in (20, [Limit.UNNOTICED_FAULT]), (40, VIOLATION):
            records = writes(OLD) + runs(APP_1, 0, end) + runs(APP_2) + answers(APP_1, 0, end) + answers(APP_2)
            history = made_up(records, fault("daemon-killed", 3, end=END))
            history.commands.append(Command("drain", 1, end - 3, ""))
            self.assertEqual(verdict(3, history), expected)

    def test_a_host_misses_the_repair_of_a_link_only_without_its_daemon(self) -> None:
        records, link = HEALTHY + answers(APP_1, 0, 10) + answers(APP_2), fault("link-dropping", 3, 10, 30, peer=1)
        for kind, expected in ("daemon-hung", [Limit.STALE_ROUTING]), ("controlport-dropping", VIOLATION):
            self.assertEqual(verdict(3, made_up(records, link, fault(kind, 3, 20, END))), expected)

    def test_a_database_is_paused_only_if_a_successor_could_start(self) -> None:
        paused, manager = writes(OLD, 0, 60) + writes(OLD, 90), fault("daemon-stopped", 1, 50)
        self.assertEqual(verdict(3, made_up(paused, manager)), VIOLATION)
        self.assertEqual(verdict(3, made_up(paused, manager, fault("host-killed", 3, 50))), [Limit.LEASE_EXPIRES])
        self.assertEqual(verdict(3, made_up(paused, manager, fault("host-killed", 3, 10))), VIOLATION)

    def test_a_task_on_the_share_stops_only_without_a_leader_or_on_request(self) -> None:
        stopped = writes(OLD, 0, 32, "share.1")
        self.assertEqual(verdict(3, made_up(stopped, fault("links-dropping", 2))), [Limit.SHARE_IS_FENCED])
        history = made_up(stopped, fault("disk-short", 2))
        self.assertEqual(verdict(3, history), VIOLATION)
        history.commands.append(Command("drain", 2, 30, ""))
        self.assertEqual(verdict(3, history), [])


class Progress(unittest.TestCase):
    def test_a_crashed_replica_is_restarted_if_a_node_can_start_it(self) -> None:
        records, crash = runs(APP_1) + runs(APP_2, 0, 15), fault("tasks-killed", 2, 15, 15)
        shortages = [fault("disk-short", it) for it in (1, 2, 3)]
        self.assertEqual(verdict(4, made_up(records, crash, *shortages)), VIOLATION)
        self.assertEqual(verdict(4, made_up(records + runs(APP_3, 25), crash, *shortages)), [])
        self.assertEqual(verdict(4, made_up(records, crash, fault("daemon-killed", 1))), [])

    def test_a_database_fails_over_if_its_end_is_certain(self) -> None:
        records = runs(APP_1) + runs(APP_3) + writes(OLD, 0, 10)
        for kind, expected in ("host-killed", VIOLATION), ("engine-stopped", VIOLATION), ("engine-hung", []):
            self.assertEqual(verdict(4, made_up(records, fault(kind, 2))), expected, kind)
        self.assertEqual(verdict(4, made_up(records + writes(NEW, 30), fault("host-killed", 2))), [])

    def test_a_cluster_must_recover(self) -> None:
        history = made_up(HEALTHY)
        history.unrecovered = "a node is not ready"
        self.assertEqual(verdict(4, history), VIOLATION)


class TrueStatus(unittest.TestCase):
    WELL = Status(95, True, "all is well", [], False)
    ALARM = Status(95, False, "requests to app fail", ["app"], True)

    def verdict(self, records: list[Record], status: Status, *faults: Injection) -> list[Limit | None]:
        history = made_up(records, *faults)
        history.statuses = [self.WELL._replace(seen=0), status]
        return verdict(5, history)

    def test_a_minute_of_failures_needs_a_problem_and_a_message(self) -> None:
        failed: list[Record] = [Request(it, it, "outside", 3, "route", APP_1, "a bug") for it in range(10, END)]
        bug, message = fault("app-failing", 1, end=END), Message(75, True, "requests to app fail")
        self.assertEqual(self.verdict([*failed, message], self.ALARM, bug), [])
        self.assertEqual(self.verdict([*failed, message], self.WELL, bug), VIOLATION)
        self.assertEqual(self.verdict([*failed, message], self.ALARM._replace(services=["db"]), bug), VIOLATION)
        self.assertEqual(self.verdict(failed, self.ALARM, bug), VIOLATION)
        self.assertEqual(self.verdict(failed, self.WELL._replace(seen=50), bug), [])

    def test_a_cluster_that_serves_its_clients_is_well(self) -> None:
        self.assertEqual(self.verdict(answers(APP_1), self.WELL), [])
        self.assertEqual(self.verdict(answers(APP_1), self.ALARM), VIOLATION)
        self.assertEqual(self.verdict(failure(80), self.ALARM, fault("app-failing", 1, end=80)), [])
        self.assertEqual(self.verdict(failure(50), self.ALARM, fault("app-failing", 1, end=50)), VIOLATION)


class AllRules(unittest.TestCase):
    def test_a_healthy_history_passes(self) -> None:
        self.assertEqual(judge(made_up(HEALTHY + answers(APP_1) + answers(APP_2))), [])

    def test_a_saved_history_gets_the_same_verdict(self) -> None:
        history = made_up(HEALTHY + writes(NEW, 40) + failure(50), fault("daemon-hung", 2))
        with tempfile.NamedTemporaryFile() as file:
            history.save(Path(file.name))
            self.assertEqual(judge(History.load(Path(file.name))), judge(history))
