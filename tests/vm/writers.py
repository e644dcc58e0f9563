"""Two at-most-once services on a worker, whose only manager is also the standby host, and the writes that they have confirmed.

`db` appends rows to a volume with failover, and confirms each over the network once it is on disk. `share` writes to a mount, whose
data leaves through its host's network, as that of NFS does.
"""
import contextlib
import json
import shlex
import socketserver
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from .machine import GATEWAY, Machine, wait_until

PORT = 9000
RESET_ATTEMPTS = 3
# The number of writes that shows that a service works.
WRITES = 15
ROWS = "/var/lib/docker/volumes/data/_data/rows"
SHARE_UNIT = f"""[Service]
ExecStart=/bin/bash -c 'while read -r row; do echo $$row >/dev/tcp/{GATEWAY}/{PORT}; done <>/srv/share/writes'
Restart=always
RestartSec=1
[Install]
WantedBy=multi-user.target
"""
SERVICES = {
    "db": ("--mount source=data,target=/data --label swarm.failover.every=5s --label swarm.failover.max-age=10m",
           f'echo "$row" >>/data/rows && sync /data/rows && echo "$row" | nc -w 1 {GATEWAY} {PORT}'),
    "share": ("--mount type=bind,source=/srv/share,target=/share", 'echo "$row" >>/share/writes'),
}


class Write(NamedTuple):
    service: str
    host: str
    task: str
    row: str
    received: float


class Recorder(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True

    class Handler(socketserver.StreamRequestHandler):
        server: "Recorder"

        def handle(self) -> None:
            # A machine that is put back to its snapshot resets its connections.
            with contextlib.suppress(ConnectionResetError):
                if row := self.rfile.readline().decode().strip():
                    service, host, task, _ = row.split()
                    self.server.writes.append(Write(service, host, task, row, time.monotonic()))

    def __init__(self) -> None:
        super().__init__((GATEWAY, PORT), self.Handler)
        self.writes: list[Write] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Writers:
    def __init__(self, manager: Machine, worker: Machine, recorder: Recorder) -> None:
        self._manager, self._worker, self._recorder = manager, worker, recorder
        with ThreadPoolExecutor() as pool:
            list(pool.map(_prepare, (manager, worker)))
        manager.run(f"swarm init --advertise-addr {manager.address}; swarm update --dispatcher-heartbeat 2s")
        token = manager.run("swarm join-token --quiet worker").strip()
        worker.run(f"swarm join --token {token} --advertise-addr {worker.address} {manager.address}:2377")
        manager.run(f"swarm node update --availability pause {manager.name}")
        for name, (flags, write) in SERVICES.items():
            script = f'trap exit TERM; while :; do row="{name} $WRITER $((n += 1))"; {write}; sleep 0.2; done'
            manager.run(f"swarm service create --detach --no-resolve-image --name {name} --once {flags} "
                        f"--env 'WRITER={{{{.Node.Hostname}}}} {{{{.Task.ID}}}}' writer sh -c {shlex.quote(script)}")
            self.await_writes(name, worker)
        manager.run(f"swarm node update --availability active {manager.name}")
        wait_until("the volume is ready for failover", lambda: (self.volume().get("Failover") or {}).get("Ready"))
        wait_until("the worker fences the share's task", lambda: worker.run("pgrep --full 'lease-time[r]'"))
        self._control("stop")
        self._control("savevm ready")
        self._tasks = {self.of(name)[-1].task for name in SERVICES}

    def reset(self) -> None:
        """Puts both machines back to the moment at which everything was ready, with their memory and their clocks.

        An emulator that has just started can be too slow for the heartbeats. If that replaces a task, the machines start again.
        """
        for _ in range(RESET_ATTEMPTS):
            self._load()
            wait_until("the standby copy has new writes", lambda: self._has_replaced_task() or self._is_writing_and_copying())
            if not self._has_replaced_task():
                return
        raise AssertionError(f"without a fault, a task was replaced in each of {RESET_ATTEMPTS} attempts")

    def _has_replaced_task(self) -> bool:
        return not {it.task for it in self._recorder.writes} <= self._tasks

    def _is_writing_and_copying(self) -> bool:
        if any(len(self.of(name)) < WRITES for name in SERVICES):
            return False
        return self.of("db")[0].row in self._manager.run(f"cat {ROWS}").splitlines()

    def _load(self) -> None:
        self._control("stop")
        for machine in (self._manager, self._worker):
            machine.load("ready")
        self._recorder.writes.clear()
        self._control("cont")

    def _control(self, *commands: str) -> None:
        for machine in (self._manager, self._worker):
            machine.control(*commands)

    def of(self, service: str) -> list[Write]:
        return [it for it in self._recorder.writes if it.service == service]

    def await_writes(self, service: str, machine: Machine, count: int = WRITES) -> None:
        known = len(self.of(service))
        wait_until(f"{service} writes on {machine.name}", lambda: sum(it.host == machine.name for it in self.of(service)[known:]) >= count)

    def volume(self) -> dict[str, Any]:
        """Returns the current copy of the database's volume."""
        text = self._manager.run("curl --silent --fail --unix-socket /run/swarm/swarm.sock swarm/x/v1/volumes")
        copies: list[dict[str, Any]] = json.loads(text)
        return next((it for it in copies if it["Name"] == "data" and it.get("Standing") == "current"), {})


def _prepare(machine: Machine) -> None:
    machine.install()
    machine.run(f"mkdir /srv/share; mkfifo /srv/share/writes; echo {shlex.quote(SHARE_UNIT)} >/etc/systemd/system/share.service; "
                "systemctl enable --now share")
