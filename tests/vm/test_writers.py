"""Under each fault of the writers' host, a successor takes over, no task writes after it, and the reported loss covers the real one."""
import itertools
import sys
import unittest

from .machine import Machine, create_network, wait_until
from .writers import ROWS, Recorder, Writers

# The state of the cgroup of the database's container.
FREEZER = "/sys/fs/cgroup/system.slice/docker-$(docker ps --quiet --no-trunc --filter name=db).scope/cgroup.events"


class WriterTest(unittest.TestCase):
    manager: Machine
    worker: Machine
    writers: Writers

    @classmethod
    def setUpClass(cls) -> None:
        create_network()
        recorder = Recorder()
        cls.addClassCleanup(recorder.close)
        cls.manager, cls.worker = Machine(1), Machine(2)
        cls.addClassCleanup(cls.manager.remove)
        cls.addClassCleanup(cls.worker.remove)
        cls.writers = Writers(cls.manager, cls.worker, recorder)

    def run(self, result: unittest.TestResult | None = None) -> unittest.TestResult | None:
        """Describes the machines after a failure, before the next test resets them."""
        known = len(result.failures + result.errors) if result else 0
        outcome = super().run(result)
        if outcome and len(outcome.failures + outcome.errors) > known:
            traces = [text for test, text in outcome.failures + outcome.errors if test is self]
            print(*traces, self.manager.describe(), self.worker.describe(), sep="\n", file=sys.stderr)
        return outcome

    def setUp(self) -> None:
        self.writers.reset()

    def check_takeover(self, *services: str, is_lossless: bool = False) -> None:
        for service in services:
            self.writers.await_writes(service, self.manager)
        for service in services:
            tasks = [task for task, _ in itertools.groupby(self.writers.of(service), lambda it: (it.host, it.task))]
            self.assertEqual(len(tasks), len(set(tasks)), f"a task of {service} writes after its successor: {tasks[:6]}")
        confirmed = self.writers.of("db")
        stored = set(self.manager.run(f"cat {ROWS}").splitlines())
        missing = [it.received for it in confirmed if it.row not in stored]
        reported = self.writers.volume()["LastFailover"]["MissingSeconds"]
        if is_lossless:
            self.assertEqual((len(missing), reported), (0, 0))
        else:
            self.assertLess(len(missing), sum(it.host == self.worker.name for it in confirmed), "the standby copy was empty")
            self.assertGreaterEqual(reported, max(missing, default=0) - min(missing, default=0))

    def check_fencing_in_partition(self, fault: str = "true") -> None:
        freezer = self.worker.run(f"echo {FREEZER}; {fault}").strip()
        self.manager.set_isolated(True)
        self.worker.set_isolated(True)
        self.check_takeover("db", "share")
        self.assertIn("frozen 1", self.worker.run(f"cat {freezer}"))

    def test_power_cut(self) -> None:
        self.worker.control("stop")
        self.check_takeover("db", "share")

    def test_partition(self) -> None:
        self.check_fencing_in_partition()

    def test_partition_while_the_daemon_hangs(self) -> None:
        self.check_fencing_in_partition("systemctl kill --kill-whom main --signal STOP swarm")

    def test_partition_while_the_engine_hangs(self) -> None:
        self.check_fencing_in_partition("systemctl kill --kill-whom main --signal STOP docker")

    def test_the_unit_is_frozen(self) -> None:
        self.worker.run("systemctl freeze swarm")
        self.check_takeover("db", "share")

    def test_the_unit_is_killed_and_not_restarted(self) -> None:
        self.worker.run("printf '[Service]\\nRestart=no\\n' | systemctl edit --runtime --stdin swarm; systemctl kill --signal KILL swarm")
        self.check_takeover("db", "share")

    def test_reboot(self) -> None:
        self.worker.run("systemd-run --on-active 1 systemctl reboot")
        self.check_takeover("db", "share", is_lossless=True)
        wait_until("the worker is the standby host", lambda: self.writers.volume().get("Copy", {}).get("Of"))
        self.assertNotIn("-before-", self.manager.run("swarm volume ls"))

    def test_shutdown_of_the_only_manager(self) -> None:
        self.manager.run("systemd-run --on-active 1 systemctl poweroff")
        wait_until("the manager is off", lambda: not self.manager.is_on())
        # These take several times as long as a lease.
        self.writers.await_writes("db", self.worker, count=150)
        self.assertEqual(len({it.task for it in self.writers.of("db")}), 1)

    def test_hung_disk(self) -> None:
        self.worker.run("fsfreeze --freeze /var/lib/docker")
        self.writers.await_writes("db", self.manager)
        self.worker.run("fsfreeze --unfreeze /var/lib/docker")
        self.check_takeover("db")

    def test_failing_disk(self) -> None:
        self.worker.run("echo test >/sys/fs/ext4/vdb/trigger_fs_error")
        self.check_takeover("db")

    def test_full_disk(self) -> None:
        self.worker.run("fallocate --length 4G /var/lib/docker/filler || true")
        self.check_takeover("db", is_lossless=True)
