"""Plays a case on a cluster, and records its history."""
import contextlib
import re
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from .activity import APP
from .cases import DISKS, MOMENTARY, SNAPSHOT_AGE_SECONDS, Case, Fault, Operation
from .chaos import Chaos
from .cluster import Cluster, wait_for
from .history import REPLICAS, Command, History, Injection, LossReport, Standby, Status
from .lab import LabError
from .records import DATABASE, Write

# The time after the last fault in which its end may still do harm.
AFTERMATH_SECONDS = 8
# The wait for a new standby copy after a failover. A host sets superseded data aside only when it receives that copy.
STANDBY_SECONDS = 30
# The time in which the database uses up the space that its files had when the disk became full.
FILL_SECONDS = 10
# What a daemon logs.
PANIC, FAILPOINT = "the daemon panicked", "a failpoint was triggered"
# Of so many failpoints in one case, at least one strikes.
RELIABLE_FAILPOINTS = 3


def sleep_until(moment: float) -> None:
    time.sleep(max(moment - time.time(), 0))


def check_full_disks(history: History) -> None:
    """Fails if a full disk has not stopped the database, because the case would then pass without having tested anything."""
    for fault in history.injections:
        since = fault.applied + FILL_SECONDS
        if fault.kind in ("disk-full", "datadisk-full") and fault.lifted > since + FILL_SECONDS:
            seconds = {int(it.end) for it in history.records if isinstance(it, Write) and it.slot == DATABASE
                       and it.task and it.task.host == fault.host and since < it.end < fault.lifted}
            if len(seconds) > (fault.lifted - since) / 2:
                raise LabError(f"the full disk of host-{fault.host} has not stopped the database from writing")


class Runner:
    def __init__(self, cluster: Cluster, case: Case) -> None:
        self._cluster, self._lab, self._case = cluster, cluster.lab, case
        self._roles = cluster.arrange()
        self._known_alarms = self._failover_alarms(self._lab.get(1, "/x/v1/status"))
        self._known_volumes = cluster.kept_volumes()
        self._rebooting = set[int]()
        self._logged = {it: self._lab.count_in_logs(it) for it in (PANIC, FAILPOINT)}
        self._history = History(str(case), len(cluster.hosts), len(cluster.managers), time.time() + case.lead_seconds)
        self._history.standbys.append(Standby(0, self._roles["standby"]))
        self._history.copy_interval = cluster.layout.copy_interval
        self._chaos = Chaos(cluster, self._history) if any(it.name == "chaos" for it in case.operations) else None

    def play(self) -> History:
        history, cluster = self._history, self._cluster
        with ThreadPoolExecutor(len(self._case.faults + self._case.operations) + 1) as pool:
            steps = [pool.submit(self._inject, it) for it in self._case.faults]
            steps += [pool.submit(self._operate, it) for it in self._case.operations]
            sleep_until(history.start)
            while not all(it.done() for it in steps) or time.time() < history.start + self._case.seconds:
                self._observe()
                time.sleep(2)
            for step in steps:
                step.result()
        sleep_until(max((it.end for it in history.injections), default=0) + AFTERMATH_SECONDS)
        history.unrecovered = history.unrecovered or wait_for(self._undo_operations) or wait_for(cluster.problem)
        if history.unrecovered:
            self._observe()
        else:
            if self._chaos:
                self._chaos.finish()
            wait_for(self._missing_standby, STANDBY_SECONDS)
            wait_for(self._route_alarm)
        if self._has_logged(PANIC):
            history.anomalies.append("a daemon has panicked")
        if sum(it.target == "failpoint" for it in self._case.faults) >= RELIABLE_FAILPOINTS and not self._has_logged(FAILPOINT):
            history.anomalies.append("no failpoint has struck")
        history.leftovers = sorted(cluster.kept_volumes() - self._known_volumes)
        cluster.recent(0)
        history.end, history.records = time.time(), cluster.records
        try:
            history.rows = cluster.rows()
            self._record_reports(1, timeout=10)
        except LabError as error:
            history.rows, history.unrecovered = None, history.unrecovered or str(error)
        # The next case may lose these writes.
        stored = set(history.rows or ())
        cluster.records = [it for it in history.records if it.end > history.end - 4 and not isinstance(it, Write)
                           or isinstance(it, Write) and it.slot == DATABASE and it.row in stored and it.end > history.end - 60]
        return history

    def _has_logged(self, text: str) -> bool:
        return self._lab.count_in_logs(text) > self._logged[text]

    def _inject(self, fault: Fault) -> None:
        # Each role names another of the three links: the one to the next role.
        roles = self._cluster.layout.roles
        host, peer = self._roles[fault.role], self._roles[roles[(roles.index(fault.role) + 1) % len(roles)]]
        if fault.manner == "reverted":
            sleep_until(self._history.start + fault.offset - SNAPSHOT_AGE_SECONDS)
            self._lab.act("snapshot", host)
        sleep_until(self._history.start + fault.offset)
        self._play_fault(fault.target, fault.manner, host, peer, 0 if fault.manner in MOMENTARY else fault.seconds)

    def _play_fault(self, target: str, manner: str, host: int, peer: int, seconds: int) -> None:
        start = time.time()
        lift = self._lab.inject(target, manner, host, peer)
        applied = lifted = end = time.time()
        if target in DISKS and manner == "failing":
            # The file system works again only after a check, for which the host is reset.
            lift = partial(self._play_fault, "host", "killed", host, peer, 0)
        if lift:
            time.sleep(seconds)
            lifted = time.time()
            lift()
            end = time.time()
        kind = "daemon-failpoint" if target == "failpoint" else f"{target}-{manner}"
        self._history.injections.append(Injection(kind, host, peer, start, applied, lifted, end))

    def _operate(self, operation: Operation) -> None:
        sleep_until(self._history.start + operation.offset)
        if operation.name == "reboots":
            self._reboot_in_turn()
        elif operation.name == "chaos" and self._chaos:
            self._history.commands.append(Command("chaos", 0, time.time(), ""))
            self._chaos.run(self._history.start + self._case.seconds + AFTERMATH_SECONDS)
        elif operation.name == "reboot-all":
            with ThreadPoolExecutor(len(self._cluster.hosts)) as pool:
                list(pool.map(self._reboot, self._cluster.hosts))
        else:
            self._run_commands(operation)

    def _reboot_in_turn(self) -> None:
        for host in self._cluster.hosts:
            self._reboot(host)
            if problem := wait_for(self._cluster.problem):
                self._history.unrecovered = f"the reboots have ended after host-{host}: {problem}"
                return

    def _reboot(self, host: int) -> None:
        self._rebooting.add(host)
        self._play_fault("host", "rebooted", host, 0, 0)
        self._rebooting.remove(host)

    def _run_commands(self, operation: Operation) -> None:
        # A variant is recorded as the command that it is.
        name = operation.name.partition("-")[0]
        role = "writer" if operation.name == "drain-writer" else self._cluster.layout.roles[0]
        drained = self._roles[role] if name == "drain" else 0
        lines = {
            "deploy": ["service update --detach --force app", "service update --detach --force share"],
            "deploy-stop-first": ["service update --detach --force --update-order stop-first app"],
            "drain": [f"node drain --detach host-{drained}"],
            "drain-writer": [f"node drain --detach host-{drained}"],
            "scale": [f"service scale --detach app={REPLICAS + 1}", f"service scale --detach app={REPLICAS}"],
        }[operation.name]
        for index, line in enumerate(lines):
            sleep_until(self._history.start + operation.offset + 8 * index)
            start, error = time.time(), ""
            try:
                self._lab.swarm(self._manager(), *line.split(), timeout=8)
            except LabError as failure:
                error = str(failure)
            self._history.commands.append(Command(name, drained, start, error))

    def _undo_operations(self) -> str:
        if self._case.operations:
            self._cluster.activate(self._cluster.hosts)
            self._lab.swarm(1, "service", "scale", "--detach", f"app={REPLICAS}")
        if any(it.name == "deploy-stop-first" for it in self._case.operations):
            self._lab.swarm(1, "service", "update", "--detach", "--update-order", "start-first", "app")
        return ""

    def _manager(self) -> int:
        """Returns a manager without a fault, if there is one."""
        faulty = {self._roles[it.role] for it in self._case.faults} | self._rebooting
        return min(self._cluster.managers, key=lambda it: it in faulty)

    def _observe(self) -> None:
        with contextlib.suppress(LabError):
            _, standby = self._cluster.copies(self._manager(), timeout=1)
            if standby != self._history.standbys[-1].host:
                self._history.standbys.append(Standby(time.time(), standby))
            self._record_reports(self._manager(), timeout=1)

    def _missing_standby(self) -> str:
        self._observe()
        return "" if self._history.standbys[-1].host else "the volume has no standby copy"

    def _route_alarm(self) -> str:
        """The next case must not begin with this alarm, whose message would not be sent again."""
        self._record_reports(1, timeout=10)
        is_open = any(APP in title for alert in self._lab.get(1, "/x/v1/alerts") for title in alert["Incidents"])
        return "the alarm lasts" if is_open or self._history.statuses[-1].is_route_failing else ""

    def _record_reports(self, manager: int, timeout: float) -> None:
        status = self._lab.get(manager, "/x/v1/status", timeout)
        services = [it["Service"] for problem in status["Problems"] for it in problem["Findings"] if it["Service"]]
        alarms = sorted({it["Name"] for it in status["Alarms"]})
        self._history.statuses.append(Status(time.time(), status["Well"], status["Verdict"], services, "route-failing" in alarms, alarms))
        for text in self._failover_alarms(status) - self._known_alarms:
            self._known_alarms.add(text)
            if found := re.search(r"from host-(\d+)\b.*\bup to (\d+)s of writes(?: are missing \((\d+)s)?", text):
                self._history.reports.append(LossReport(time.time(), int(found[1]), int(found[2]), int(found[3] or found[2])))
        if readiness := self._cluster.readiness(manager, timeout):
            self._history.readiness.append(readiness)

    def _failover_alarms(self, status: dict[str, Any]) -> set[str]:
        return {it["Text"] for it in status["Alarms"] if it["Name"] == "failed-over" and it["Subject"].endswith(self._cluster.volume)}
