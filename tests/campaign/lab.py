"""One lab of scripts/lab.sh: its commands, its daemons' API, and its faults."""
import json
import os
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from .api import request
from .cases import DISKS, Layout
from .workload import BUG_FILE

ROOT = Path(__file__).resolve().parents[2]
PORTS = {"controlport": 2377, "dataport": 4789, "leaseport": 2378}
CLOCK_OFFSETS = {"hour_ahead": 3600, "hour_behind": -3600, "decade_ahead": 3650 * 86400, "decade_behind": -3650 * 86400}
# With less than 512 MiB free, the alarm `disk-low` would keep `status` from ever being well. The images are sparse.
DISK_SIZE = "1G"


class LabError(Exception):
    """A case could not be played."""


def run(*command: object, env: dict[str, str] | None = None, timeout: float = 180) -> str:
    words = [str(it) for it in command]
    try:
        done = subprocess.run(words, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout)
    except subprocess.TimeoutExpired as error:
        raise LabError(str(error)) from error
    if done.returncode:
        raise LabError(f"{' '.join(words)}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


class Lab:
    def __init__(self, name: str, state: Path, program: Path) -> None:
        self.name, self.state, self._program = name, state, program
        self._engine_settings = state / "engine.json"
        self._engine_lock = threading.Lock()
        self._env = os.environ | {"LAB_NAME": name, "LAB_STATE": str(state), "SWARM_BIN": str(program), "LAB_DISK": DISK_SIZE,
                                  "LAB_DATA_DISK": DISK_SIZE, "LAB_DOCKERD": f"--config-file {self._engine_settings}"}

    def act(self, *arguments: object, fault: str = "") -> str:
        return run(ROOT / "scripts/lab.sh", *arguments, env=self._env | {"LAB_FAULT": fault})

    def up(self, layout: Layout) -> None:
        self._env["LAB_CLOCK"] = "1" if layout.is_for_chaos else ""
        self.state.mkdir(parents=True)
        self._engine_settings.write_text('{"live-restore": true}')
        self.act("up", layout.hosts, "--managers", layout.managers)

    def disk(self, host: int) -> Path:
        return self.state / f"{self.name}-h{host}"

    def data_root(self, host: int) -> Path:
        """Returns the engine's directory of a running host, which is mounted only there."""
        try:
            return Path("/proc", (self.disk(host) / "pid").read_text().strip(), "root/var/lib/docker")
        except FileNotFoundError as error:
            raise LabError(f"host {host} is not running") from error

    def socket(self, host: int, program: str = "swarm") -> Path:
        return self.disk(host) / f"sock/{program}.sock"

    def count_in_logs(self, text: str) -> int:
        return sum(it.read_text(errors="replace").count(text) for it in self.state.glob("*/swarm.log"))

    def swarm(self, host: int, *arguments: object, timeout: float = 60) -> str:
        return run(self._program, "--socket", self.socket(host), *arguments, timeout=timeout)

    def get(self, host: int, path: str, timeout: float = 10, program: str = "swarm") -> Any:  # noqa: ANN401 (JSON)
        try:
            response = request(self.socket(host, program), "GET", path, timeout=timeout)
        except OSError as error:
            raise LabError(f"host {host}: GET {path}: {error}") from error
        if response.status != 200:
            raise LabError(f"host {host}: GET {path}: {response.text}")
        return response.json()

    def inject(self, target: str, manner: str, host: int, peer: int) -> Callable[[], object] | None:
        """Injects a fault, and returns the function that ends it. A crash that swarm must repair has none, nor has a failed disk."""
        if target in DISKS:
            return self._inject_disk_fault(DISKS[target], manner, host)
        act = partial(self.act, fault=f"{target}{host}")
        what = "dockerd" if target == "engine" else target
        match target, manner:
            case "app", _:
                (bug := self.state / "shared" / BUG_FILE).touch()
                return bug.unlink
            case "tasks", _:
                self._kill_tasks(host)
                return None
            case "proxy" | "watchdog", "killed":
                act("signal", host, what, "KILL")
                return None
            case "firewall", _:
                act("exec", host, "nft", "flush", "ruleset")
                return None
            case "failpoint", _:
                act("failpoint", host, manner)
                return partial(self._clear_failpoints, host)
            case "engine", "stopped":
                self._stop_engine(host)
                return partial(act, "start", host, what)
            case "engine", "restarted":
                self._stop_engine(host)
                return partial(self._start_engine, host)
            case "daemon" | "swarm", "killed" | "stopped":
                act("kill" if manner == "killed" else "shutdown", host, what)
                return partial(self._start_daemon, host)
            case "host", "killed":
                begin, end = f"stop {host}", f"start {host}"
            case "host", "reverted":
                begin, end = f"revert {host}", f"start {host}"
            case _, "killed":
                begin, end = f"kill {host} {what}", f"start {host} {what}"
            case _, "stopped" | "rebooted":
                begin, end = f"shutdown {host} {what}", f"start {host} {what}"
            case _, "hung":
                begin, end = f"pause {host} {what}", f"resume {host} {what}"
            case "daemon", "slow":
                begin, end = f"throttle {host}", f"unthrottle {host}"
            case "daemon", "full":
                begin, end = f"files {host} 8", f"files {host}"
            case "clock", _:
                begin, end = f"clock {host} {CLOCK_OFFSETS[manner]}", f"clock {host} 0"
            case "link", "oneway":
                begin, end = f"oneway {host} {peer}", "heal"
            case "links", "down":
                begin, end = f"cut {host}", f"mend {host}"
            case "links", "lossy":
                begin, end = f"loss {host} 15", "heal"
            case "links", "slow":
                begin, end = f"delay {host} 60 30", f"undelay {host}"
            case "links", _:
                begin, end = f"isolate {host}" if manner == "dropping" else f"firewall {host} reject host any", "heal"
            case "link", _:
                begin, end = f"partition {host} {peer}" if manner == "dropping" else f"firewall {host} reject host {peer}", "heal"
            case "inbound", _:
                begin, end = f"oneway any {host}", "heal"
            case "outbound", _:
                begin, end = f"oneway {host} any", "heal"
            case _:
                begin, end = f"firewall {host} {'drop' if manner == 'dropping' else 'reject'} port {PORTS[target]}", "heal"
        act(*begin.split())
        return partial(act, *end.split())

    def _inject_disk_fault(self, disks: str, manner: str, host: int) -> Callable[[], object] | None:
        if manner == "short":
            self.act("fill", host, 50, disks)
            return partial(self.act, "empty", host)
        if manner != "full":
            self.act("disk", host, manner, disks)
            return None if manner == "failing" else partial(self.act, "disk", host, "normal", disks)
        # The volumes' disk is kept full, because each update of a copy frees space. The daemon may use the reserve that it frees.
        if disks != "state":
            self.act("disk", host, "full", "data")
        if disks != "data":
            self.act("fill", host)

        def empty() -> None:
            if disks != "state":
                self.act("disk", host, "normal", "data")
            if disks != "data":
                self.act("empty", host)
        return empty

    def _start_engine(self, host: int) -> None:
        """Returns once the engine responds."""
        self.act("start", host, "dockerd")
        deadline = time.time() + 60
        while True:
            try:
                run("docker", "-H", f"unix://{self.disk(host)}/sock/docker.sock", "version", timeout=60)
                return
            except LabError:
                if time.time() > deadline:
                    raise
                time.sleep(0.2)

    def _clear_failpoints(self, host: int) -> None:
        """A failpoint that has not been reached must not strike later."""
        self.act("kill", host, "daemon")
        self._start_daemon(host)

    def _start_daemon(self, host: int) -> None:
        """Returns once the program is loaded, which takes seconds on a busy machine."""
        self.act("start", host, "daemon")
        deadline = time.time() + 15
        with socket.socket(socket.AF_UNIX) as connection:
            while connection.connect_ex(str(self.socket(host))) and time.time() < deadline:
                time.sleep(0.1)

    def _stop_engine(self, host: int) -> None:
        """Stops an engine together with its containers, as Docker does by default."""
        with self._engine_lock:
            self._engine_settings.write_text('{"live-restore": false}')
            self.act("signal", host, "dockerd", "HUP")
            deadline = time.time() + 10
            while "true" in self.act("exec", host, "docker", "-H", "unix:///run/docker.sock", "info", "-f", "{{.LiveRestoreEnabled}}"):
                if time.time() > deadline:
                    raise LabError(f"host {host}: the engine has not reloaded its settings")
            self._engine_settings.write_text('{"live-restore": true}')
        self.act("shutdown", host, "dockerd")

    def _kill_tasks(self, host: int) -> None:
        """Crashes a host's tasks, except its client. The engine, which may hang, is not involved."""
        for path in self.data_root(host).glob("containers/*/config.v2.json"):
            container = json.loads(path.read_text())
            if container["State"]["Running"] and "client" not in container["Args"]:
                self.act("exec", host, "sh", "-c", f"kill -KILL {container['State']['Pid']} || :")
