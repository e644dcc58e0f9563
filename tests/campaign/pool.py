"""Distributes cases among labs, and keeps their results."""
import contextlib
import os
import shutil
import threading
import time
from pathlib import Path

from .cases import Case
from .cluster import Cluster
from .lab import Lab, LabError
from .oracles import judge
from .report import describe, violated_rules
from .runner import Runner, check_full_disks

PASSED, FAILED, NOT_PLAYED = "passed", "failed", "not played"


def read_result(out: Path, case: Case) -> str | None:
    path = out / str(case) / "result"
    return path.read_text().strip() if path.exists() else None


class Pool:
    def __init__(self, cases: list[Case], rules: list[int], out: Path, deadline: float) -> None:
        self._waiting, self._rules, self._out, self._deadline = list(cases), rules, out, deadline
        self._lock = threading.Lock()

    def work(self, lab: Lab) -> None:
        """Plays cases on one lab until none is left that fits the time."""
        cluster = None
        try:
            while case := self._take(cluster.name if cluster else None):
                directory = self._out / str(case)
                directory.mkdir(parents=True)
                runner = self._reuse(cluster, case) if cluster else None
                if not (cluster and runner):
                    cluster = Cluster(lab, case.layout)
                try:
                    if not runner:
                        cluster.up()
                    result, is_reusable = self._play(runner or Runner(cluster, case), directory)
                except LabError as error:
                    print(f"NOT PLAYED {case}: {error}\n", end="")
                    result, is_reusable = NOT_PLAYED, False
                (directory / "result").write_text(result + "\n")
                if result != PASSED:
                    _keep_logs(cluster, directory)
                if not is_reusable or case.spoils_lab:
                    cluster.down()
                    cluster = None
        finally:
            if cluster:
                cluster.down()

    def _take(self, layout: str | None) -> Case | None:
        with self._lock:
            fitting = [it for it in self._waiting if time.time() + it.expected_seconds < self._deadline]
            case = min(fitting, key=lambda it: it.layout != layout, default=None)
            if case:
                self._waiting.remove(case)
            return case

    def _reuse(self, cluster: Cluster, case: Case) -> Runner | None:
        """Arranges a used cluster for a case, or removes it."""
        try:
            if cluster.name == case.layout:
                return Runner(cluster, case)
        except LabError as error:
            print(f"{case} gets a new lab: {error}\n", end="")
            directory = self._out / str(case) / "previous-lab"
            directory.mkdir()
            _keep_logs(cluster, directory)
        cluster.down()
        return None

    def _play(self, runner: Runner, directory: Path) -> tuple[str, bool]:
        """Returns the result, and whether the cluster has recovered."""
        history = runner.play()
        history.save(directory / "history")
        check_full_disks(history)
        findings = judge(history, self._rules)
        text, is_failed = describe(history, findings), bool(violated_rules(findings))
        if is_failed:
            text += f"\n  load average {os.getloadavg()[0]:.1f}; history and logs: {directory}"
        print(text + "\n", end="")
        return FAILED if is_failed else PASSED, not history.unrecovered


def _keep_logs(cluster: Cluster, directory: Path) -> None:
    for host in cluster.hosts:
        for log in cluster.lab.disk(host).glob("*.log"):
            shutil.copy(log, directory / f"host-{host}-{log.name}")
    with contextlib.suppress(LabError):
        (directory / "tasks").write_text(cluster.lab.swarm(1, "service", "ps", "--no-trunc", "app", "db", "share", timeout=10))
