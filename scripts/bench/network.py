#!/usr/bin/env python3
"""The measurement clients of bench/network.sh.

  first OURS THEIRS IMAGE RUNS    time to create a network and start its first task, alternating between two Engine API sockets
  watch                           on a host: logs each change to the DNS records of `tasks.web` and to the load balancing rules
  withdraw LAB STATE RUNS CUTS    time until a task that was shut down is gone from DNS and load balancing on the lab's hosts
"""
import datetime
import http.client
import json
import os
import re
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from statistics import median
from typing import Any, NamedTuple, TextIO, TypeVar

T = TypeVar("T")
# Milliseconds for each host, by kind of change: "names" (DNS records) or "rules" (nftables).
Delays = dict[str, list[float]]

HOSTS = (1, 2, 3)
LABEL = "label=com.docker.swarm.service.name=web"


class Api(http.client.HTTPConnection):
    """A client for the Engine API on a Unix socket."""

    def __init__(self, path: str) -> None:
        super().__init__("localhost", timeout=60)
        self.path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(self.path)

    def call(self, method: str, path: str, body: object = None) -> Any:  # noqa: ANN401 (the JSON differs for each route)
        """Sends a request, and returns the decoded response."""
        encoded = None if body is None else json.dumps(body)
        self.request(method, "/v1.40" + path, encoded, {"Content-Type": "application/json"})
        response = self.getresponse()
        text = response.read()
        if response.status >= 400:
            raise RuntimeError(f"{method} {path}: {response.status} {text.decode()}")
        return json.loads(text) if text else None


def wait_until(description: str, condition: Callable[[], T | None]) -> T:
    """Polls until the condition returns a true value, and returns that value."""
    deadline = time.time() + 60
    while not (found := condition()):
        if time.time() > deadline:
            sys.exit(f"timed out after 60 s waiting until {description}")
        time.sleep(0.002)
    return found


def p99(values: Sequence[float]) -> float:
    return sorted(values)[-(-len(values) * 99 // 100) - 1]


def time_first_task(api: Api, image: str, name: str) -> float:
    """Returns the milliseconds until the first task on a new network runs, and removes the service and the network."""
    began = time.time()
    network = api.call("POST", "/networks/create", {"Name": name, "Driver": "overlay", "CheckDuplicate": True})
    container = {"Image": image, "Command": ["sleep", "1000000"], "StopGracePeriod": 0}
    template = {"ContainerSpec": container, "Networks": [{"Target": network["Id"]}]}
    api.call("POST", "/services/create", {"Name": name, "TaskTemplate": template})
    tasks = "/tasks?filters=%7B%22service%22%3A%5B%22" + name + "%22%5D%7D"
    wait_until("a task runs", lambda: any(it["Status"]["State"] == "running" for it in api.call("GET", tasks) or []))
    elapsed = (time.time() - began) * 1000
    api.call("DELETE", "/services/" + name)

    def is_removed() -> bool:
        try:
            api.call("DELETE", "/networks/" + name)
        except RuntimeError as error:
            return " 404 " in str(error)   # The network is in use while the task stops.
        return False

    wait_until("the network is removed", is_removed)
    return elapsed


def compare_first_task(our_socket: str, their_socket: str, image: str, runs: str) -> None:
    apis = [Api(our_socket), Api(their_socket)]
    samples: list[list[float]] = [[], []]
    for run in range(int(runs) + 1):
        for side, api in enumerate(apis):
            samples[side].append(time_first_task(api, image, f"bench-{run}"))
            time.sleep(1)   # The cleanup after a removal must not count for the next run.
    ours, theirs = (median(side[1:]) for side in samples)
    print(f"| {ours:.0f} ms | {theirs:.0f} ms | {theirs / ours:.2f} |")


def resolve_tasks(server: socket.socket) -> list[str]:
    """Returns the addresses that a DNS server has for `tasks.web`."""
    question = b"".join(bytes([len(part)]) + part for part in (b"tasks", b"web")) + b"\0\0\1\0\1"
    server.send(struct.pack(">6H", 1, 0x100, 1, 0, 0, 0) + question)
    response = server.recv(4096)
    count, offset = struct.unpack(">H", response[6:8])[0], 12 + len(question)
    records = [response[offset + 16 * number:][:16] for number in range(count)]   # A records with compressed names
    return sorted(socket.inet_ntoa(record[12:]) for record in records)


def watch() -> None:
    """Prints a line with a timestamp for every change."""
    rules = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 12)
    rules.bind((0, 1 << 6))   # the multicast group for nftables notifications
    rules.setblocking(False)
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.settimeout(0.2)
    server.connect(("127.0.0.1", 10053))
    known: list[str] | None = None
    while True:
        try:
            while True:
                # Only load balancing rules count.
                if b"service_" in rules.recv(1 << 20):
                    print(time.time(), "rules", flush=True)
        except BlockingIOError:
            pass
        except OSError:
            print(time.time(), "rules", flush=True)   # The receive buffer has overflowed.
        try:
            found = resolve_tasks(server)
        except OSError:
            found = None
        if found is not None and found != known:
            known = found
            print(time.time(), "names", len(found), flush=True)
        time.sleep(0.001)


class Change(NamedTuple):
    """A line of the output of `watch`."""

    at: float
    kind: str
    records: int


class Lab:
    """Three hosts, each with one task of the service `web`."""

    def __init__(self, name: str, state: str) -> None:
        self.name, self.state = name, state
        self.api = Api(self.socket(1, "swarm"))
        # The clients share the CPUs with the hosts, so they read logs incrementally and start few processes.
        self.watchers: dict[int, subprocess.Popen[bytes]] = {}
        self.logs: dict[int, TextIO] = {}
        self.changes: dict[int, list[Change]] = {}
        for host in HOSTS:
            self.start_watcher(host)

    def socket(self, host: int, kind: str) -> str:
        return f"{self.state}/{self.name}-h{host}/sock/{kind}.sock"

    def start_watcher(self, host: int) -> None:
        path = f"{self.state}/watch-{host}"
        command = ["./scripts/lab.sh", "exec", str(host), sys.executable, os.path.abspath(__file__), "watch"]
        with open(path, "w") as output:
            self.watchers[host] = subprocess.Popen(command, stdout=output)
        self.logs[host], self.changes[host] = open(path), []  # noqa: SIM115 (`read_changes` follows the file)

    def read_changes(self, host: int) -> list[Change]:
        """Returns all changes that a host's watcher has logged."""
        while (line := self.logs[host].readline()).endswith("\n"):
            at, kind, *number = line.split()
            self.changes[host].append(Change(float(at), kind, int(number[0]) if number else 0))
        if line:
            self.logs[host].seek(self.logs[host].tell() - len(line))
        return self.changes[host]

    def first_change(self, host: int, kind: str, since: float) -> float | None:
        """Returns the time of a host's first change of a kind after `since`."""
        return next((it.at for it in self.read_changes(host) if it.at > since and it.kind == kind), None)

    def wait_for_records(self, count: int) -> None:
        """Waits until every host has `count` DNS records for the tasks, and then a second for the remaining updates."""
        def has_converged() -> bool:
            names = [[it for it in self.read_changes(host) if it.kind == "names"] for host in HOSTS]
            return all(it and it[-1].records == count for it in names)
        wait_until(f"{count} tasks have DNS records", has_converged)
        time.sleep(1)

    def scale(self, count: int) -> float:
        """Scales the service, and returns the time of the request."""
        service = self.api.call("GET", "/services/web")
        service["Spec"]["Mode"]["Replicated"]["Replicas"] = count
        at = time.time()
        self.api.call("POST", f"/services/web/update?version={service['Version']['Index']}", service["Spec"])
        return at

    def commit_time(self, since: float) -> float:
        """Returns when the first change of endpoints after `since` was committed: the earliest time in any manager's log."""
        found: list[float] = []
        for host in HOSTS:
            with open(f"{self.state}/{self.name}-h{host}/swarm.log", errors="replace") as log:
                for line in log:
                    if "endpoints have changed" in line:
                        at = datetime.datetime.fromisoformat(line.split()[0].replace("Z", "+00:00")).timestamp()
                        waited = re.sub(r"\x1b\[[0-9;]*m", "", line).split("waited=")[1].split()[0]
                        found += [at - int(waited) / 1e6] if at > since else []
        return min(found)

    def delays(self, since: float, hosts: Sequence[int]) -> Delays:
        """Returns the milliseconds from `since` until each host has changed its DNS records and rules."""
        found: dict[str, list[float]] = {"names": [], "rules": []}
        for host in hosts:
            for kind, times in found.items():
                times.append(wait_until(f"host {host} has changed its {kind}", partial(self.first_change, host, kind, since)))
        return {kind: [(at - since) * 1000 for at in times] for kind, times in found.items()}

    def delays_from_commit(self, since: float) -> Delays:
        """Returns the delays of all hosts, counted from the first commit after `since`."""
        delays = self.delays(since, HOSTS)
        before_commit = (self.commit_time(since) - since) * 1000
        return {kind: [delay - before_commit for delay in values] for kind, values in delays.items()}

    def docker(self, host: int, *arguments: str) -> str:
        command = ["docker", "-H", "unix://" + self.socket(host, "docker"), *arguments]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    def scale_down(self) -> Delays:
        """Measures the removal of a task by scaling down."""
        delays = self.delays_from_commit(self.scale(2))
        self.wait_for_records(2)
        self.scale(3)
        self.wait_for_records(3)
        return delays

    def fail_health_check(self) -> Delays:
        """Measures the removal of a task that becomes unhealthy."""
        # The oldest task is chosen, because tasks that fail soon after their start are replaced with exponential backoff.
        found = ((self.docker(host, "inspect", "--format", "{{.State.StartedAt}}", container), host, container)
                 for host in HOSTS for container in self.docker(host, "ps", "-q", "--filter", LABEL).split())
        _, host, container = min(found)
        began = time.time()
        self.docker(host, "exec", container, "rm", "/tmp/healthy")
        delays = self.delays_from_commit(began)
        self.wait_for_records(3)
        return delays

    def cut_power(self) -> Delays:
        """Measures the removal of a task from the power cut of its host: the other hosts' probes may fail before any commit."""
        while not self.docker(3, "ps", "-q", "--filter", LABEL):   # The host must have a task.
            for count in (2, 3):
                self.scale(count)
                self.wait_for_records(count)
        began = time.time()
        subprocess.run(["./scripts/lab.sh", "stop", "3"], check=True)
        delays = self.delays(began, (1, 2))
        subprocess.run(["./scripts/lab.sh", "start", "3"], check=True)
        self.watchers[3].wait()
        self.start_watcher(3)
        self.wait_for_records(3)
        return delays


def measure_removals(name: str, state: str, runs: str, cuts: str) -> None:
    lab = Lab(name, state)
    lab.wait_for_records(3)
    rows = [
        ("a task is stopped", lab.scale_down, runs),
        ("a task becomes unhealthy", lab.fail_health_check, runs),
        ("a host loses power, counted from the power cut", lab.cut_power, cuts),
    ]
    for description, fault, count in rows:
        all_delays = [fault() for _ in range(int(count))]
        cells = []
        for kind in ("names", "rules"):
            delays = [delay for delays in all_delays for delay in delays[kind]]
            cells.append(f"{median(delays):.1f} ms, {p99(delays):.1f} ms")
        print(f"| {description} | {count} | {' | '.join(cells)} |", flush=True)
    for watcher in lab.watchers.values():
        watcher.kill()


match sys.argv[1:]:
    case ["first", our_socket, their_socket, image, runs]:
        compare_first_task(our_socket, their_socket, image, runs)
    case ["watch"]:
        watch()
    case ["withdraw", name, state, runs, cuts]:
        measure_removals(name, state, runs, cuts)
    case _:
        sys.exit(__doc__)
