"""Kinds of histories that no user would accept. Each test generates variants, and an acceptable twin of each that must pass."""
import itertools
import random
import unittest
from collections.abc import Iterator

from .examples import APP_1, APP_2, APP_3, APPS, END, HEALTHY, NEW, OLD, answers, failure, fault, made_up, runs, writes
from .history import Command, History, Injection, LossReport, Readiness, Standby, Status
from .oracles import judge
from .records import DATABASE, Record, Task, Write

VARIANTS = 6
ELSEWHERE = runs(APP_1) + runs(APP_3)
BROKEN_DISKS = [f"{disk}-{manner}" for disk in ("disk", "datadisk") for manner in ("full", "hung", "failing")]
WELL = Status(0, True, "everything runs", [], False)


def variants() -> Iterator[random.Random]:
    return map(random.Random, range(VARIANTS))


def failover(stop: int, resume: int, *faults: Injection, lost: int = 0, stated: int | None = None, successor: Task = NEW) -> History:
    """The database confirms nothing between two times, and has lost the rows of so many seconds before."""
    history = made_up(ELSEWHERE + writes(OLD, 0, stop) + writes(successor, resume), *faults)
    missing = {it.row for it in writes(OLD, stop - lost, stop) if isinstance(it, Write)} if lost else set()
    history.rows = [it.row for it in history.records if isinstance(it, Write) and it.row not in missing]
    if successor.host != OLD.host:
        history.reports.append(LossReport(resume, OLD.host, lost if stated is None else stated))
    return history


def commanded(history: History, name: str, host: int, time: int, error: str = "") -> History:
    history.commands.append(Command(name, host, time, error))
    return history


def one_worker(records: list[Record], *faults: Injection) -> History:
    return History("made up", 2, 1, 0, END, list(faults), standbys=[Standby(0, 1)], records=records)


class Judged(unittest.TestCase):
    def rejects(self, rule: int, history: History, words: str = "") -> None:
        findings = [it.text for _, it in judge(history, [rule]) if not it.limit and words in it.text]
        self.assertTrue(findings, (history.injections, history.commands, history.reports))

    def accepts(self, history: History) -> None:
        self.assertEqual(judge(history), [], (history.injections, history.commands, history.reports))


class WithoutAFault(Judged):
    def test_the_database_stands_still_again_and_again(self) -> None:
        for length, period in (4.75, 10), (3, 50), (1.5, 2.5), (1.5, 30):
            times = [it / 4 for it in range(4 * END) if it / 4 % period < period - length]
            self.rejects(3, made_up(APPS + [Write(it, it, DATABASE, "host-2", 0, OLD, "") for it in [*times, END]]))

    def test_a_task_stands_still_once(self) -> None:
        for rng in variants():
            stop = rng.randrange(5, 80)
            resume = stop + rng.randrange(3, 10)
            self.rejects(3, made_up(APPS + writes(OLD, 0, stop) + writes(OLD, resume)))
            self.rejects(3, made_up(HEALTHY + writes(NEW, 0, stop, "share.1") + writes(NEW, resume, END, "share.1")))
            self.rejects(3, made_up(writes(OLD) + runs(APP_1) + runs(APP_2, 0, stop) + runs(APP_2, resume)))
            self.accepts(made_up(APPS + writes(OLD, 0, stop) + writes(OLD, resume), fault("disk-slow", 2, stop, resume)))

    def test_a_task_is_replaced_quickly_after_a_fault_of_another_host(self) -> None:
        share, reboot = Task("share", 2), fault("host-rebooted", 3, 10, 15)
        before = HEALTHY + writes(share, 0, 12, "share.1")
        self.rejects(3, made_up(before + writes(Task("next", 2), 16, END, "share.1"), reboot))
        self.accepts(made_up(before + writes(share, 16, END, "share.1"), reboot))

    def test_a_task_is_fenced_for_a_fault_that_had_ended_before_its_start(self) -> None:
        records = writes(Task("first", 2), 0, 10, "share.1") + writes(OLD, 24, 28, "share.1") + writes(NEW, 32, END, "share.1")
        self.rejects(3, made_up(records, fault("host-rebooted", 2, 10, 22)))

    def test_a_request_fails_while_the_database_stands_still(self) -> None:
        for rng in variants():
            time = rng.randrange(5, 70)
            records = APPS + writes(OLD, 0, time) + writes(OLD, time + 2) + failure(time, APP_1)
            self.rejects(2, made_up(records))
            self.rejects(2, made_up(records, fault("host-killed", 3, time + 10, END)))
            self.rejects(2, commanded(made_up(records), rng.choice(["deploy", "scale"]), 0, time - 1))
            self.accepts(made_up(records, fault("host-hung", 2, time, time + 2)))


class LostRows(Judged):
    def test_a_fault_that_is_shorter_than_a_lease_loses_rows(self) -> None:
        for rng in variants():
            kind = rng.choice(["host-hung", "host-killed", "disk-hung"])
            stop, lost = rng.randrange(15, 40), rng.randrange(1, 10)
            self.rejects(1, failover(stop, stop + 17, fault(kind, 2, stop, stop + rng.randrange(1, 9)), lost=lost))
            self.accepts(failover(stop, stop + 17, fault(kind, 2, stop, END), lost=lost))

    def test_a_fault_that_does_not_take_the_host_away_loses_rows(self) -> None:
        for kind, host in ("disk-slow", 2), ("engine-stopped", 2), ("engine-restarted", 2), ("firewall-reloaded", 2), ("proxy-hung", 3):
            self.rejects(1, failover(20, 40, fault(kind, host, 20, END), lost=5))

    def test_rows_are_lost_that_the_copy_must_have_had(self) -> None:
        for rng in variants():
            self.rejects(1, failover(60, 77, fault("host-killed", 2, 60, END), lost=rng.randrange(20, 61)))
        self.accepts(failover(60, 77, fault("dataport-dropping", 3, 20, 59), fault("host-killed", 2, 60, END), lost=45))

    def test_the_reported_loss_is_too_low_or_far_too_high(self) -> None:
        for rng in variants():
            lost, cut = rng.randrange(0, 11), fault("host-killed", 2, 30, END)
            self.rejects(1, failover(30, 47, cut, lost=lost + 1, stated=rng.randrange(lost + 1)))
            self.rejects(1, failover(30, 47, cut, lost=lost, stated=lost + rng.randrange(22, 300)))
            self.accepts(failover(30, 47, cut, lost=lost, stated=lost + rng.randrange(17)))

    def test_an_orderly_shutdown_or_a_drain_loses_rows(self) -> None:
        for lost, kind in itertools.product((1, 5, 30), ("host-stopped", "host-rebooted")):
            self.rejects(1, failover(40, 44, fault(kind, 2, 40, END), lost=lost))
            self.rejects(1, failover(40, 60, *(fault(kind, it, 40, 58) for it in (1, 2, 3)), lost=lost))
            self.rejects(1, failover(40, 60, fault(kind, 2, 40, END), fault("proxy-hung", 1, 5), lost=lost))
            self.rejects(1, commanded(failover(40, 44, lost=lost), "drain", 2, 39))
            self.accepts(failover(40, 44, fault(kind, 2, 40, END)))

    def test_a_failover_that_loses_nothing_leaves_a_copy(self) -> None:
        for history in failover(40, 44, fault("host-rebooted", 2, 40, 50)), commanded(failover(40, 44), "drain", 2, 39):
            self.accepts(history)
            history.leftovers = ["data-before-20270108"]
            self.rejects(1, history)
        history = failover(40, 57, fault("host-killed", 2, 40, 80), lost=5)
        history.leftovers = ["data-before-20270108"]
        self.accepts(history)

    def test_a_rollback_loses_rows_of_the_standby_copy_or_raises_no_alarm(self) -> None:
        def rollback(successor: Task, lost: int, *alarms: str) -> History:
            history = failover(50, 60, fault("host-reverted", 2, 50, 55), lost=lost, successor=successor)
            history.statuses = [WELL, Status(70, not alarms, "", [], False, list(alarms))]
            return history

        for successor, alarm in (NEW, "failed-over"), (Task("new", 2), "data-rolled-back"):
            self.accepts(rollback(successor, 8, alarm))
            self.rejects(1, rollback(successor, 30, alarm))
            self.rejects(5, rollback(successor, 8))
            self.rejects(5, rollback(successor, 8, "node-down"))


class LateRecovery(Judged):
    def test_the_task_of_a_dead_host_returns_late(self) -> None:
        for rng in variants():
            stop = rng.randrange(5, 50)
            before, cut = runs(APP_1) + runs(APP_2, 0, stop), fault(rng.choice(["host-killed", "host-hung"]), 2, stop, END)
            self.rejects(4, made_up(before + runs(APP_3, stop + rng.randrange(12, 30)), cut))
            self.accepts(made_up(before + runs(APP_3, stop + rng.randrange(2, 8)), cut))

    def test_the_database_of_a_dead_host_returns_late(self) -> None:
        for rng in variants():
            start = rng.randrange(5, 40)
            # A host that is only cut off confirms writes until its lease expires.
            for kind, stop in ("host-killed", start), ("links-dropping", start + 10):
                self.rejects(4, failover(stop, start + rng.randrange(26, 45), fault(kind, 2, start, END)), DATABASE)
                history = failover(stop, start + rng.randrange(16, 23), fault(kind, 2, start, END))
                self.assertEqual([it for _, it in judge(history) if not it.limit], [])

    def test_a_broken_disk_stops_the_writes_for_over_a_minute(self) -> None:
        for kind in BROKEN_DISKS:
            broken, stopped = fault(kind, 2, 10, END), ELSEWHERE + writes(OLD, 0, 10)
            self.rejects(4, made_up(stopped, broken))
            self.rejects(4, failover(10, 75, broken))
            self.accepts(failover(10, 70, broken))
            self.accepts(made_up(stopped, broken, fault(kind, 3, 10, END)))

    def test_a_fault_of_the_state_disk_alone_stops_the_database(self) -> None:
        for kind in "statedisk-full", "statedisk-hung":
            self.rejects(3, failover(20, 40, fault(kind, 2)))

    def test_an_orderly_shutdown_or_a_drain_stops_the_writes_for_over_ten_seconds(self) -> None:
        for rng in variants():
            stop = rng.randrange(5, 15)
            shutdown = fault(rng.choice(["host-stopped", "host-rebooted"]), 2, stop, stop + rng.randrange(5, 60))
            late, soon = stop + rng.choice([13, 20, 77]), stop + rng.randrange(2, 11)
            self.rejects(4, failover(stop, late, shutdown))
            self.rejects(4, commanded(failover(stop, late), "drain", 2, stop - 1))
            self.accepts(failover(stop, soon, shutdown))
            self.accepts(commanded(failover(stop, soon), "drain", 2, stop - 1))

    def test_a_reboot_of_the_only_manager_pauses_the_database_of_the_worker(self) -> None:
        paused = runs(APP_2) + writes(OLD, 0, 20) + writes(OLD, 40)
        for kind in "host-stopped", "host-rebooted":
            self.rejects(3, one_worker(paused, fault(kind, 1, 10, 38)))
        self.assertEqual([it for _, it in judge(one_worker(paused, fault("host-killed", 1, 10, 38)), [3]) if not it.limit], [])


class Operations(Judged):
    def test_a_command_fails_while_a_quorum_stands(self) -> None:
        for faults in [], [fault("daemon-hung", 3)], [fault("proxy-hung", 1)], [fault("daemon-hung", 1, 10, 20)]:
            self.rejects(4, commanded(made_up(HEALTHY, *faults), "scale", 0, 50, "timed out"))
        self.accepts(commanded(made_up(HEALTHY, fault("daemon-hung", 1)), "scale", 0, 50, "timed out"))
        for faults, is_explained in ([fault("daemon-hung", 1, 48)], True), ([fault("daemon-hung", 1)], False):
            history = commanded(made_up(HEALTHY, *faults), "scale", 0, 50, "timed out")
            history.managers = 3
            self.assertEqual(not judge(history, [4]), is_explained)

    def test_the_only_working_replica_is_stopped_first(self) -> None:
        for rng, name in zip(variants(), itertools.cycle(["deploy", "drain", "scale"])):
            time, successor = rng.randrange(20, 70), Task("next", 1)
            others = [fault("host-killed", it, 10, END) for it in (2, 3)]
            before = writes(OLD, 0, 10) + runs(APP_2, 0, 10) + runs(APP_1, 0, time)
            history = made_up(before + runs(successor, time + rng.randrange(2, 8)), *others)
            self.rejects(3, commanded(history, name, 1 if name == "drain" else 0, time - 2))
            self.accepts(commanded(made_up(before + runs(successor, time - 1), *others), "deploy", 0, time - 2))

    def test_a_brief_fault_replaces_a_task(self) -> None:
        for rng in variants():
            brief = fault(rng.choice(["daemon-killed", "engine-hung", "statedisk-full"]), rng.choice([1, 2]), 10, rng.randrange(11, 17))
            rest = writes(OLD) + runs(APP_1) + answers(APP_1)
            self.rejects(3, made_up(rest + runs(APP_2, 0, 20) + answers(APP_2, 0, 20) + runs(APP_3, 18) + answers(APP_3, 18), brief))
            self.accepts(made_up(rest + runs(APP_2) + answers(APP_2) + runs(APP_3, 13, 18), brief))


class FalseReadiness(Judged):
    def test_the_database_is_on_the_only_manager(self) -> None:
        history = made_up(APPS + writes(Task("db", 1)))
        history.readiness, history.statuses = [Readiness(50, 1, True)], [WELL._replace(seen=50)]
        self.rejects(5, history, "Ready")
        history.readiness = [Readiness(it, 1, False) for it in range(0, END, 2)]
        self.rejects(5, history, "alarm")
        history.statuses = [Status(50, False, "", [], False, ["failover-unready"])]
        self.accepts(history)

    def test_the_standby_host_or_the_quorum_would_be_missing(self) -> None:
        of_standby = [(1, kind, 3) for kind in ("host-killed", "disk-full", "engine-stopped", "daemon-full")]
        for managers, kind, host in *of_standby, (3, "daemon-stopped", 1), (3, "disk-full", 1):
            history = made_up(HEALTHY, fault(kind, host))
            history.managers, history.readiness = managers, [Readiness(it, 2, True) for it in (5, 12, 95)]
            self.accepts(history)
            history.readiness.insert(2, Readiness(40, 2, True))
            self.rejects(5, history, "Ready")

    def test_a_hung_disk_of_the_volumes_takes_the_node_down(self) -> None:
        history = made_up(HEALTHY, fault("datadisk-hung", 3))
        history.statuses = [Status(50, False, "", [], False, ["node-degraded"])]
        self.accepts(history)
        history.statuses = [Status(50, False, "", [], False, ["node-down"])]
        self.rejects(5, history, "is down")
