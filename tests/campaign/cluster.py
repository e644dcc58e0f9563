"""The workload on a lab: deploys it, puts its tasks where a layout wants them, and tells whether all of it works."""
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import Any

from .activity import COPY_SECONDS
from .cases import LAYOUTS
from .history import REPLICAS, Readiness
from .lab import ROOT, Lab, LabError, run
from .records import DATABASE, Heartbeat, Record, Request, Task, Write, decode
from .workload import ALERT_ADDRESS, APP_PORT, ROUTE, SHARED

IMAGE = "swarm/campaign"
WORKLOAD = "/usr/bin/python3 -BSm campaign.workload"
PATHS_PER_HOST = 6
PATIENCE_SECONDS = 90
# While this file exists in the shared directory, database.sh keeps `initdb` from finishing.
PAUSE_FILE = "pause-initdb"


def wait_for(problem: Callable[[], str], seconds: float = PATIENCE_SECONDS) -> str:
    """Waits until a function names no problem, and returns the one that remains."""
    deadline = time.time() + seconds
    while True:
        try:
            found = problem()
        except LabError as error:
            found = str(error)
        if not found or time.time() > deadline:
            return found
        time.sleep(0.5)


def require(problem: Callable[[], str]) -> None:
    if found := wait_for(problem):
        raise LabError(f"the workload does not start: {found}")


class Cluster:
    def __init__(self, lab: Lab, layout: str) -> None:
        self.lab, self.name, self.layout = lab, layout, LAYOUTS[layout]
        self.hosts = list(range(1, self.layout.hosts + 1))
        self.managers = self.hosts[:self.layout.managers]
        self.records: list[Record] = []
        self.volume = ""
        self._shared = lab.state / "shared"
        self._offset = 0
        self._outside: subprocess.Popen[bytes] | None = None

    def up(self) -> None:
        self.lab.act("down")
        self.lab.up(self.layout)
        shutil.copytree(Path(__file__).parent, self._shared / "campaign")
        (self._shared / "records").touch()
        image = self.lab.state / "image.tar"
        run("sh", "-c", '"$0" >"$1"', ROOT / "scripts/lab/make-image.sh", image)
        for host in self.hosts:
            self.lab.act("load", host, image, IMAGE)
        self._create("app", f"--replicas 0 --publish {APP_PORT}:{APP_PORT} --route http://{ROUTE} --route-port {APP_PORT} "
                     f"--readiness tcp://:{APP_PORT},interval=1s --update-order start-first --update-monitor 2s", f"{WORKLOAD} app")
        self._create("share", f"--replicas {len(self.hosts)} --once --stop-grace-period 2s --update-monitor 2s", f"{WORKLOAD} share")
        require(lambda: "" if self._virtual_ip() else "the application has no virtual IP")
        self._create("client", "--mode global", f"{WORKLOAD} client {self._virtual_ip()}")
        self._outside = subprocess.Popen(self._beside_hosts("outside", self._shared, len(self.hosts)), stdin=subprocess.PIPE)
        self.lab.swarm(1, "alert", "set", "team", "--to", "http://{}:{}".format(*ALERT_ADDRESS))

    def down(self) -> None:
        if self._outside:
            self._outside.communicate()
            self._outside = None
        self.lab.act("down")

    def arrange(self) -> dict[str, int]:
        """Moves what an earlier case has displaced, waits until everything works, and returns the host of each role."""
        leader = next(_number(it["Description"]["Hostname"]) for it in self.lab.get(1, "/nodes")
                      if (it.get("ManagerStatus") or {}).get("Leader"))
        # A fourth host is only ever a worker.
        others = [it for it in self.hosts[:3] if it != leader]
        writers = [leader] if self.name == "manager-writes" else others
        standbys = [leader] if self.name == "one-worker" else others
        require(self._share_problem)
        if self._hosts_of("share") != self.hosts:
            self._place("share", self.hosts)
        current, _ = self.copies(1)
        writer = current if current in writers else writers[0]
        standby = next(it for it in standbys if it != writer)
        third = next((it for it in self.hosts if it not in (writer, standby)), standby)
        if self._hosts_of("app") != sorted([writer, third]):
            self._place("app", sorted([writer, third]))
        if writer != current or self.layout.is_new:
            self._create_database(writer, standby)
        # The standby copy leaves a paused node.
        self.activate([writer, standby])
        require(lambda: self._failover_problem(writer, standby))
        self.activate(self.hosts)
        require(lambda: self.problem() or self._failover_problem(writer, standby))
        return {"worker": self.hosts[-1], self.layout.roles[0]: third, "writer": writer, "standby": standby}

    def activate(self, hosts: list[int]) -> None:
        """Lets only these hosts take new tasks."""
        for node in self.lab.get(1, "/nodes"):
            name = node["Description"]["Hostname"]
            wanted = "active" if _number(name) in hosts else "pause"
            if node["Spec"]["Availability"] != wanted:
                self.lab.swarm(1, "node", "update", "--availability", wanted, name)

    def copies(self, manager: int, timeout: float = 10) -> tuple[int, int]:
        """Returns the hosts of the database's volume and of its standby copy; 0 for one that does not exist."""
        current = self._current_volume(manager, timeout)
        if not current:
            return 0, 0
        copy = current.get("Copy") or {}
        return _number(current["Hostname"]), _number(copy["Node"]) if copy.get("Of") and copy.get("Node") else 0

    def readiness(self, manager: int, timeout: float) -> Readiness | None:
        current = self._current_volume(manager, timeout)
        is_ready = (current.get("Failover") or {}).get("Ready", False)
        return Readiness(time.time(), _number(current["Hostname"]), is_ready) if current else None

    def kept_volumes(self) -> set[str]:
        """Returns the volumes in which the hosts keep superseded data of the present database, as HOST/NAME."""
        pattern = f"volumes/{self.volume}-before-*"
        return {f"host-{host}/{it.name}" for host in self.hosts for it in self.lab.data_root(host).glob(pattern)}

    def problem(self) -> str:
        """Returns what has not worked in the last seconds, or an empty string."""
        requests = [it for it in self.recent(3) if isinstance(it, Request)]
        if failed := next((it for it in requests if it.error), None):
            return f"a request of {failed.sender} by {failed.path} of host-{failed.entry} fails: {failed.error}"
        if len({(it.sender, it.entry, it.path) for it in requests}) < PATHS_PER_HOST * len(self.hosts):
            return "a client does not run"
        if len(self._hosts_of("app")) != REPLICAS or len({it.task for it in requests}) != REPLICAS:
            return f"the application runs on the hosts {self._hosts_of('app')}, and {len({it.task for it in requests})} replicas answer"
        if not any(isinstance(it, Write) and it.task and "bridge" in it.sender for it in self.recent(3)):
            return "the database confirms no write from its own host"
        return self._share_problem() or self._cluster_problem()

    def recent(self, seconds: float) -> list[Record]:
        """Reads the new records, and returns those of the last seconds."""
        since = time.time() - seconds
        with (self._shared / "records").open("rb") as file:
            file.seek(self._offset)
            lines = [it for it in file.read().splitlines(keepends=True) if it.endswith(b"\n")]
        self._offset += sum(map(len, lines))
        self.records += map(decode, lines)
        return [it for it in self.records if it.end >= since]

    def rows(self) -> list[int]:
        return [int(it) for it in run(*self._beside_hosts("rows", self.copies(1)[0] or 1)).split()]

    def _current_volume(self, manager: int, timeout: float = 10) -> dict[str, Any]:
        volumes = self.lab.get(manager, "/x/v1/volumes", timeout)
        return next((it for it in volumes if it["Name"] == self.volume and it.get("Standing") == "current"), {})

    def _beside_hosts(self, *arguments: object) -> list[str]:
        return ["nsenter", f"--net=/run/netns/{self.lab.name}-ul", sys.executable, "-BSm", "campaign.workload", *map(str, arguments)]

    def _create(self, name: str, flags: str, command: str) -> None:
        # With the machine's programs mounted, the image is tiny, and all labs share one copy of them in memory.
        mounts = [f"--mount=type=bind,source={it},target={it},readonly" for it in ("/usr", "/lib", "/lib64") if os.path.exists(it)]
        variables = ["TASK={{.Task.ID}}", "NODE={{.Node.Hostname}}", "SLOT={{.Task.Slot}}", f"PYTHONPATH={SHARED}", "PATH=/bin"]
        self.lab.swarm(1, "service", "create", "--detach", "--no-resolve-image", "--name", name, *flags.split(), *mounts,
                       f"--mount=type=bind,source={self._shared},target={SHARED}", *(f"--env={it}" for it in variables),
                       IMAGE, *command.split())

    def _create_database(self, writer: int, standby: int) -> None:
        if self.volume:
            self.lab.swarm(1, "service", "rm", DATABASE)
            require(lambda: "the previous database still runs" if self._hosts_of(DATABASE) else "")
        for path in self._shared.glob("database-*"):
            path.unlink()
        self.volume = f"data-{int(time.time())}"
        self.activate([writer])
        if self.layout.is_new:
            (self._shared / PAUSE_FILE).touch()
        interval = self.layout.copy_interval
        # No fault outlasts the maximum age, which therefore never excuses a missing failover.
        self._create(DATABASE, f"--once --mount source={self.volume},target=/data --publish 5432:5432 --stop-signal INT "
                     f"--readiness tcp://:5432,interval=1s --label swarm.failover.every={interval}s --label swarm.failover.max-age=20m",
                     f"sh {SHARED}/campaign/database.sh")
        if self.layout.is_new:
            require(lambda: "" if self.copies(1)[0] else "the database has no volume")
            self.activate([writer, standby])
            # The cluster may also decline to copy a database that is not ready.
            wait_for(lambda: "" if self.copies(1)[1] else "there is no copy", 20)
            (self._shared / PAUSE_FILE).unlink()
        require(lambda: "" if any(self._shared.glob("database-*")) else "the database has not started")
        self._forget_previous_database()

    def _forget_previous_database(self) -> None:
        """Its rows are in another volume. They are told apart by task, since it confirms writes until it has stopped."""
        tasks = self.lab.swarm(1, "service", "ps", "--quiet", "--no-trunc", DATABASE).split()
        self.recent(0)
        self.records = [it for it in self.records if not (isinstance(it, Write) and it.slot == DATABASE)
                        or it.task and any(task.startswith(it.task.id) for task in tasks)]

    def _place(self, service: str, hosts: list[int]) -> None:
        self.lab.swarm(1, "service", "scale", "--detach", f"{service}=0")
        self.activate(hosts)
        require(lambda: f"{service} still runs" if self._hosts_of(service) else "")
        self.lab.swarm(1, "service", "scale", "--detach", f"{service}={len(hosts)}")
        require(lambda: "" if self._hosts_of(service) == hosts else f"{service} runs on {self._hosts_of(service)}, not on {hosts}")

    def _hosts_of(self, service: str) -> list[int]:
        tasks = set[Task]()
        for it in self.recent(1):
            if (isinstance(it, Heartbeat) and service == "app" or isinstance(it, Write) and it.slot.startswith(service)) and it.task:
                tasks.add(it.task)
        return sorted(it.host for it in tasks)

    def _virtual_ip(self) -> str:
        addresses = self.lab.get(1, "/services/app")["Endpoint"].get("VirtualIPs")
        return str(addresses[-1]["Addr"]).partition("/")[0] if addresses else ""

    def _share_problem(self) -> str:
        hosts = self._hosts_of("share")
        return "" if len(hosts) == len(self.hosts) else f"the share is written from the hosts {hosts}"

    def _failover_problem(self, writer: int, standby: int) -> str:
        volume = self._current_volume(1)
        if (copies := self.copies(1)) != (writer, standby):
            return f"the volume and its standby copy are on the hosts {copies}, not on {writer} and {standby}: {volume}"
        # The oracles count on a fresh copy, which an earlier case may have prevented.
        copied = (volume.get("Copy") or {}).get("Of")
        if not copied or time.time() - datetime.fromisoformat(copied).timestamp() > self.layout.copy_interval + COPY_SECONDS:
            return f"the standby copy is old: {volume}"
        state = volume.get("Failover") or {}
        # Nobody would decide on a failover after the loss of the only manager.
        return "" if state.get("Ready") or self.managers == [writer] else f"the volume could not fail over: {state}"

    def _cluster_problem(self) -> str:
        if any(it["Status"]["State"] != "ready" for it in self.lab.get(1, "/nodes")):
            return "a node is not ready"
        if any((it.get("UpdateStatus") or {}).get("State") == "updating" for it in self.lab.get(1, "/services")):
            return "an update has not ended"
        return ""


def _number(hostname: str) -> int:
    return int(hostname.removeprefix("host-"))
