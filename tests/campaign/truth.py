"""What could work at a moment. It follows from the injected faults alone, never from what swarm believes."""
import math
from collections.abc import Iterator

from .history import History, Injection

# The time that the cluster has to adapt to a change.
GRACE_SECONDS = 5
# How long a node whose disk hangs goes on sending heartbeats.
HUNG_DISK_SECONDS = 30

HOST_AWAY = {"host-killed", "host-stopped", "host-hung"}
SWARM_AWAY = HOST_AWAY | {"swarm-killed", "swarm-hung"}
DAEMON_AWAY = SWARM_AWAY | {"daemon-killed", "daemon-stopped", "daemon-hung", "daemon-full"}
ENGINE_SILENT = {"engine-killed", "engine-hung"}
# The faults by which a host's tasks end or stand still.
STOPS_TASKS = HOST_AWAY | {"engine-stopped", "tasks-killed"}
# An agent writes its journal before it starts a task, and a manager its log.
PREVENTS_STARTS = DAEMON_AWAY | ENGINE_SILENT | {"engine-stopped", "disk-full", "disk-hung"}
CUTS_ALL_LINKS = HOST_AWAY | {"links-dropping", "links-rejecting", "inbound-dropping", "outbound-dropping"}


def moments(start: float, end: float) -> Iterator[float]:
    """Yields a time in each second of a period."""
    return (start + it for it in range(math.ceil(end - start)))


class Truth:
    """The faults of a moment, or all those of a period together."""

    def __init__(self, history: History, start: float, end: float | None = None) -> None:
        self._start, self._end = start, start if end is None else end
        self._history = history
        self._faults: list[Injection] = [it for it in history.injections if it.start <= self._end and start <= it.end]
        self._drained = {it.host for it in history.commands if it.start <= self._end}
        self.hosts, self._managers = range(1, history.hosts + 1), range(1, history.managers + 1)

    def has(self, host: int, kinds: set[str]) -> bool:
        return any(it.host == host and it.kind in kinds for it in self._faults)

    def has_bug(self) -> bool:
        """Whether all replicas of the application fail every request."""
        return any(it.kind == "app-failing" for it in self._faults)

    def lacks_helper(self, host: int, helper: str) -> bool:
        """Whether a helper process has failed while no daemon could replace it."""
        absences = [it for it in self._faults if it.host == host and it.kind in DAEMON_AWAY]
        is_killed = any(Truth(self._history, it.start - 1, self._end).has(host, {f"{helper}-killed"}) for it in absences)
        return self.has(host, SWARM_AWAY) or is_killed or bool(absences) and self.has(host, {f"{helper}-hung"})

    def detection_delay(self, host: int) -> int:
        """The extra time until the managers miss a host."""
        return HUNG_DISK_SECONDS if self.has(host, {"disk-hung"}) else 0

    def has_change(self) -> bool:
        return any(self._start <= it.applied or it.lifted <= self._end for it in self._faults)

    def connects(self, a: int, b: int, port: str = "dataport") -> bool:
        if a == b:
            return not self.has(a, HOST_AWAY)
        cuts = CUTS_ALL_LINKS | {f"{port}-dropping", f"{port}-rejecting"}
        is_cut = any(it.kind.startswith("link-") and {it.host, it.peer} == {a, b} for it in self._faults)
        return not (is_cut or self.has(a, cuts) or self.has(b, cuts))

    def reaches_leader(self, host: int, away: set[str] = DAEMON_AWAY) -> bool:
        managers = [it for it in self._managers if not self.has(it, away)]
        leaders = [a for a in managers if 2 * sum(self.connects(a, b, "controlport") for b in managers) > len(self._managers)]
        # A session stalls at the first change that it must save.
        is_stalled = self.has(host, {"disk-hung"}) and len(self._history.injections + self._history.commands) > 1
        return not (is_stalled or self.has(host, DAEMON_AWAY)) and any(self.connects(host, it, "controlport") for it in leaders)

    def reaches_standby(self, host: int, standby: int) -> bool:
        is_away = self.lacks_helper(host, "watchdog") or self.lacks_helper(standby, "watchdog")
        return not is_away and self.connects(host, standby) and self.connects(host, standby, "leaseport")

    def can_start(self, host: int) -> bool:
        is_fit = host not in self._drained and not self.has(host, PREVENTS_STARTS)
        return is_fit and self.reaches_leader(host, DAEMON_AWAY | {"disk-full", "disk-hung"})
