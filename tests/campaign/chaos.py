"""The operation `chaos`: clients use the API of every manager, and a service is scaled all the time, so that the managers and the
agents are busy when a fault strikes. Afterwards, the managers must agree, and nothing may be left of the service.
"""
import contextlib
import itertools
import random
import re
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .api import NotSentError, request
from .cluster import IMAGE, Cluster, require, wait_for
from .history import History
from .lab import LabError
from .records import ABSENT, Call

CLIENTS = 6
# So many objects are in use at a time, each for so long: a short history is checked quickly.
OBJECTS, OBJECT_SECONDS = 6, 10
KINDS = ("configs", "secrets", "services")
LABEL, SERVICE = "chaos.value", "churn"
COMMAND = ["sleep", "86400"]
# A case with fewer responses has tested nothing.
MIN_CALLS_PER_SECOND = 5
# The set `gone` refuses connections to ended tasks until their addresses are used again.
PRINT_ADDRESSES = "nft list ruleset | sed '/set gone {/,/}/d'; ip neigh show nud permanent; ls /run/swarm/tasks"


class Chaos:
    def __init__(self, cluster: Cluster, history: History) -> None:
        self._cluster, self._lab, self._history = cluster, cluster.lab, history
        # The values are unique, so that a read names the write that it has seen.
        self._values = itertools.count(1)
        self._written = set[int]()
        self._stale_reads = 0
        self._addresses = set[str]()
        self._started = self._containers()
        self._lab.swarm(1, "service", "create", "--detach", "--no-resolve-image", "--stop-signal=KILL", "--name", SERVICE, IMAGE, *COMMAND)

    def run(self, end: float) -> None:
        with ThreadPoolExecutor(CLIENTS + 1) as pool:
            for it in [pool.submit(self._scale, end)] + [pool.submit(self._call, it, end) for it in range(CLIENTS)]:
                it.result()
        answered = sum(it.outcome != "unknown" for it in self._history.calls)
        if answered < MIN_CALLS_PER_SECOND * (end - self._history.start) or not self._stale_reads:
            self._history.anomalies.append(f"only {answered} calls and {self._stale_reads} stale reads have had a response")

    def finish(self) -> None:
        """Records what is wrong after the recovery, and removes the objects."""
        paths = sorted({it.path for it in self._history.calls})
        require(lambda: next((f"{it} cannot be read" for it in paths if not self._read(random.choice(self._cluster.managers), it)), ""))
        problems = [wait_for(self._missing_replicas), wait_for(self._disagreement), wait_for(self._unknown_container)]
        problems += [f"the container {name} was started again" for name, (_, started) in self._containers().items()
                     if name in self._started and self._started[name][1] != started]
        self._addresses |= self._task_addresses()
        for path in [*paths, f"/services/{SERVICE}"]:
            with contextlib.suppress(OSError):
                request(self._lab.socket(1), "DELETE", path)
        problems.append(wait_for(self._remains))
        self._history.anomalies += filter(None, problems)

    def _scale(self, end: float) -> None:
        rng = random.Random(self._history.case)
        while time.time() < end:
            manager, replicas = rng.choice(self._cluster.managers), rng.randint(1, 6)
            with contextlib.suppress(LabError):
                self._lab.swarm(manager, "service", "scale", "--detach", f"{SERVICE}={replicas}", timeout=8)
                self._addresses |= self._task_addresses(manager)
            time.sleep(rng.uniform(1.5, 4))

    def _call(self, client: int, end: float) -> None:
        rng, managers = random.Random(f"{self._history.case} {client}"), self._cluster.managers
        while time.time() < end:
            number = int(time.time() // OBJECT_SECONDS) * OBJECTS + rng.randrange(OBJECTS)
            manager = managers[client % len(managers)] if rng.random() < 0.8 else rng.choice(managers)
            [action] = rng.choices([self._read, self._swap, self._create, self._remove, self._read_stale], [30, 35, 18, 7, 10])
            action(manager, f"/{KINDS[number % len(KINDS)]}/chaos-{number}")
            time.sleep(rng.uniform(0.05, 0.2))

    def _read(self, manager: int, path: str) -> dict[str, Any] | None:
        """Returns the object, whose ID is empty if it does not exist, or `None` without an answer."""
        start = time.time()
        with contextlib.suppress(OSError):
            response = request(self._lab.socket(manager), "GET", path)
            if response.status in (200, 404):
                found: dict[str, Any] = response.json() if response.status == 200 else {"ID": ""}
                self._history.calls.append(Call(start, time.time(), manager, path, "read", _value(found), ABSENT, "done"))
                return found
            if response.status != 503:
                self._history.anomalies.append(f"GET {path}: {response.status} {response.text}")
        return None

    def _read_stale(self, manager: int, path: str) -> None:
        """A stale read is no part of the history. It must say that it is stale, and return a value that was written."""
        with contextlib.suppress(OSError):
            response = request(self._lab.socket(manager), "GET", f"{path}?stale=true")
            if response.status == 200 and response.headers["X-Swarm-Stale"] == "true" and _value(response.json()) in self._written:
                self._stale_reads += 1
            elif response.status not in (404, 503):
                self._history.anomalies.append(f"stale GET {path}: {response.status} {response.text}")

    def _create(self, manager: int, path: str) -> None:
        self._change(manager, path, "create", ABSENT, f"{path.rpartition('/')[0]}/create")

    def _swap(self, manager: int, path: str) -> None:
        if (found := self._read(manager, path)) and found["ID"]:
            target = f"{path.rpartition('/')[0]}/{found['ID']}/update?version={found['Version']['Index']}"
            self._change(manager, path, "swap", _value(found), target)

    def _remove(self, manager: int, path: str) -> None:
        self._change(manager, path, "remove", ABSENT, path)

    def _change(self, manager: int, path: str, action: str, old: int, target: str) -> None:
        """A change that certainly had no effect is not recorded, so that a later read of its value is a violation."""
        start, new, outcome = time.time(), ABSENT if action == "remove" else next(self._values), "unknown"
        self._written.add(new)
        try:
            status, _, text = request(self._lab.socket(manager), "POST" if new else "DELETE", target, _spec(path, new) if new else None)
        except NotSentError:
            return
        except OSError:
            status, text = 504, ""
        if status in (503, 507):
            return
        if status in (200, 201, 204):
            outcome = "done"
        elif status in (404, 409) or action == "swap" and status == 500 and "update out of sequence" in text:
            outcome = "refused"
        elif status != 504:
            self._history.anomalies.append(f"{action} {path}: {status} {text}")
        self._history.calls.append(Call(start, time.time(), manager, path, action, old, new, outcome))

    def _missing_replicas(self) -> str:
        wanted = self._lab.get(1, f"/services/{SERVICE}")["Spec"]["Mode"]["Replicated"]["Replicas"]
        running = sum(it["Status"]["State"] == "running" and _is_churn(it) for it in self._lab.get(1, "/tasks"))
        return "" if running == wanted else f"{SERVICE} has {running} of {wanted} replicas"

    def _disagreement(self) -> str:
        for kind in *KINDS, "tasks":
            first, *others = (self._lab.get(it, f"/{kind}?stale=true") for it in self._cluster.managers)
            if any(it != first for it in others):
                return f"the managers have different {kind}"
        return ""

    def _unknown_container(self) -> str:
        containers, tasks = self._containers(), {it["ID"] for it in self._lab.get(1, "/tasks")}
        return next((f"the container {name} belongs to no task" for name, (task, _) in containers.items() if task not in tasks), "")

    def _remains(self) -> str:
        tasks = self._lab.get(1, "/tasks")
        if any(map(_is_churn, tasks)):
            return f"{SERVICE} is removed, but still has tasks"
        if not self._addresses:
            return f"{SERVICE} has had no address"
        unused = self._addresses - _addresses(tasks)
        for host in self._cluster.hosts:
            if left := unused & set(re.findall(r"[\d.]+", self._lab.act("exec", host, "sh", "-c", PRINT_ADDRESSES))):
                return f"host-{host} still has the addresses {sorted(left)} of removed tasks"
        return self._unknown_container()

    def _task_addresses(self, manager: int = 1) -> set[str]:
        return _addresses([it for it in self._lab.get(manager, "/tasks", 1) if _is_churn(it)])

    def _containers(self) -> dict[str, tuple[str, str]]:
        """Returns the task and the start time of each task's container, by its host and name."""
        found = {}
        for host in self._cluster.hosts:
            for it in self._lab.get(host, "/containers/json?all=true", program="docker"):
                if task := it["Labels"].get("com.docker.swarm.task.id"):
                    # The container may have been removed meanwhile.
                    with contextlib.suppress(LabError):
                        state = self._lab.get(host, f"/containers/{it['Id']}/json", program="docker")["State"]
                        found[f"host-{host}{it['Names'][0]}"] = task, state["StartedAt"]
        return found


def _spec(path: str, value: int) -> dict[str, Any]:
    _, kind, name = path.split("/")
    service = {"TaskTemplate": {"ContainerSpec": {"Image": IMAGE}}, "Mode": {"Replicated": {"Replicas": 0}}}
    return {"Name": name, "Labels": {LABEL: str(value)}, **(service if kind == "services" else {"Data": "eA=="})}


def _value(found: dict[str, Any]) -> int:
    return int(found["Spec"]["Labels"][LABEL]) if found["ID"] else ABSENT


def _is_churn(task: dict[str, Any]) -> bool:
    return bool(task["Spec"]["ContainerSpec"].get("Args") == COMMAND)


def _addresses(tasks: list[dict[str, Any]]) -> set[str]:
    networks = [network for it in tasks for network in it.get("NetworksAttachments") or []]
    return {address.partition("/")[0] for it in networks for address in it.get("Addresses") or []}
