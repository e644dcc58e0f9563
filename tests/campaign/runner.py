"""Plays a case on a cluster, and records its history."""
import contextlib
import re
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .activity import APP
from .cases import Case, Fault, Operation
from .cluster import Cluster, wait_for
from .history import REPLICAS, Command, History, Injection, LossReport, Standby, Status
from .lab import LabError
from .records import DATABASE, Write

# The time after the last fault in which its end may still do harm.
AFTERMATH_SECONDS = 8


def sleep_until(moment: float) -> None:
    time.sleep(max(moment - time.time(), 0))


class Runner:
    def __init__(self, cluster: Cluster, case: Case) -> None:
        self._cluster, self._lab, self._case = cluster, cluster.lab, case
        self._roles = cluster.arrange()
        self._known_alarms = self._failover_alarms(self._lab.get(1, "/x/v1/status"))
        self._history = History(str(case), len(cluster.hosts), len(cluster.managers), time.time())
        self._history.standbys.append(Standby(0, self._roles["standby"]))

    def play(self) -> History:
        history, cluster = self._history, self._cluster
        with ThreadPoolExecutor(len(self._case.faults + self._case.operations) + 1) as pool:
            steps = [pool.submit(self._inject, it) for it in self._case.faults]
            steps += [pool.submit(self._operate, it) for it in self._case.operations]
            while not all(it.done() for it in steps) or time.time() < history.start + self._case.seconds:
                self._observe()
                time.sleep(2)
            for step in steps:
                step.result()
        sleep_until(max((it.end for it in history.injections), default=0) + AFTERMATH_SECONDS)
        history.unrecovered = wait_for(self._undo_operations) or wait_for(cluster.problem)
        wait_for(self._route_alarm)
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

    def _inject(self, fault: Fault) -> None:
        # Each role names another of the three links: the one to the next role.
        roles = self._cluster.layout.roles
        host, peer = self._roles[fault.role], self._roles[roles[(roles.index(fault.role) + 1) % len(roles)]]
        sleep_until(self._history.start + fault.offset)
        start = time.time()
        lift = self._lab.inject(fault.target, fault.manner, host, peer)
        applied = lifted = end = time.time()
        if lift:
            time.sleep(fault.seconds)
            lifted = time.time()
            lift()
            end = time.time()
        self._history.injections.append(Injection(f"{fault.target}-{fault.manner}", host, peer, start, applied, lifted, end))

    def _operate(self, operation: Operation) -> None:
        drained = self._roles[self._cluster.layout.roles[0]] if operation.name == "drain" else 0
        lines = {
            "deploy": ["service update --detach --force app", "service update --detach --force share"],
            "drain": [f"node drain --detach host-{drained}"],
            "scale": [f"service scale --detach app={REPLICAS + 1}", f"service scale --detach app={REPLICAS}"],
        }[operation.name]
        for index, line in enumerate(lines):
            sleep_until(self._history.start + operation.offset + 8 * index)
            start, error = time.time(), ""
            try:
                self._lab.swarm(self._manager(), *line.split(), timeout=8)
            except LabError as failure:
                error = str(failure)
            self._history.commands.append(Command(operation.name, drained, start, error))

    def _undo_operations(self) -> str:
        if self._case.operations:
            self._cluster.activate(self._cluster.hosts)
            self._lab.swarm(1, "service", "scale", "--detach", f"app={REPLICAS}")
        return ""

    def _manager(self) -> int:
        """Returns a manager without a fault, if there is one."""
        faulty = {self._roles[it.role] for it in self._case.faults}
        return min(self._cluster.managers, key=lambda it: it in faulty)

    def _observe(self) -> None:
        with contextlib.suppress(LabError):
            _, standby = self._cluster.copies(self._manager(), timeout=1)
            if standby != self._history.standbys[-1].host:
                self._history.standbys.append(Standby(time.time(), standby))
            self._record_reports(self._manager(), timeout=1)

    def _route_alarm(self) -> str:
        """The next case must not begin with this alarm, whose message would not be sent again."""
        self._record_reports(1, timeout=10)
        is_open = any(APP in title for alert in self._lab.get(1, "/x/v1/alerts") for title in alert["Incidents"])
        return "the alarm lasts" if is_open or self._history.statuses[-1].is_route_failing else ""

    def _record_reports(self, manager: int, timeout: float) -> None:
        status = self._lab.get(manager, "/x/v1/status", timeout)
        services = [it["Service"] for problem in status["Problems"] for it in problem["Findings"] if it["Service"]]
        is_route_failing = any(it["Name"] == "route-failing" for it in status["Alarms"])
        self._history.statuses.append(Status(time.time(), status["Well"], status["Verdict"], services, is_route_failing))
        for text in self._failover_alarms(status) - self._known_alarms:
            self._known_alarms.add(text)
            if found := re.search(r"from host-(\d+) .* up to (\d+)s of writes", text):
                self._history.reports.append(LossReport(time.time(), int(found[1]), int(found[2])))

    def _failover_alarms(self, status: dict[str, Any]) -> set[str]:
        return {it["Text"] for it in status["Alarms"] if it["Name"] == "failed-over" and it["Subject"].endswith(self._cluster.volume)}
