"""What could work at a moment. It follows from the injected faults alone, never from what swarm believes."""
import dataclasses
import math
from collections.abc import Iterable, Iterator

from .history import History, Injection
from .manual import Seconds

# The time that the cluster has to adapt to a change.
GRACE_SECONDS = Seconds.REROUTE + Seconds.ALLOWANCE

ORDERLY = {"host-stopped", "host-rebooted"}
HOST_AWAY = ORDERLY | {"host-killed", "host-hung", "host-reverted"}
SWARM_AWAY = HOST_AWAY | {"swarm-killed", "swarm-hung"}
DAEMON_AWAY = SWARM_AWAY | {"daemon-killed", "daemon-stopped", "daemon-hung", "daemon-full", "daemon-failpoint"}
ENGINE_SILENT = {"engine-killed", "engine-hung"}
ENGINE_STOPPED = {"engine-stopped", "engine-restarted"}
STATE_HUNG = {"disk-hung", "statedisk-hung"}
STATE_BROKEN = STATE_HUNG | {"disk-full", "disk-failing", "statedisk-full"}
VOLUME_BROKEN = {f"{disk}-{manner}" for disk in ("disk", "datadisk") for manner in ("full", "hung", "failing")}
# The volumes share their disk with the containers, and the engine needs it.
CONTAINER_DISK_DEAD = VOLUME_BROKEN - {"disk-full", "datadisk-full"}
# The faults that keep a running database from confirming writes in time.
STALLS_DATABASE = VOLUME_BROKEN | {"disk-slow"}
# The faults by which a host's tasks end or stand still.
STOPS_TASKS = HOST_AWAY | ENGINE_STOPPED | {"tasks-killed"}
# An agent writes its journal before it starts a task, and a manager its log.
PREVENTS_STARTS = DAEMON_AWAY | ENGINE_SILENT | ENGINE_STOPPED | STATE_BROKEN | VOLUME_BROKEN
CUTS_ALL_LINKS = HOST_AWAY | {"links-dropping", "links-rejecting", "links-down", "links-lossy", "inbound-dropping", "outbound-dropping"}


def moments(start: float, end: float, step: float = 1) -> Iterator[float]:
    return (start + it * step for it in range(math.ceil((end - start) / step)))


def with_faults(history: History, faults: Iterable[Injection]) -> History:
    """Returns the history as if it had these faults instead of its own."""
    return dataclasses.replace(history, injections=list(faults))


def without(history: History, fault: Injection) -> History:
    return with_faults(history, (it for it in history.injections if it != fault))


def is_announced(history: History, fault: Injection) -> bool:
    """Whether a fault is an orderly shutdown, of which its host could tell a leader."""
    return fault.kind in ORDERLY and Truth(without(history, fault), fault.start, fault.applied).can_commit(fault.host)


def standby_at(history: History, time: float) -> int:
    """Returns the host that has had the last complete standby copy."""
    return next(it.host for it in reversed(history.standbys) if it.seen <= max(time, history.start) and it.host)


def successors(history: History, host: int, time: float) -> list[int]:
    """Returns the hosts of which one should take over from the database's. After a failover, any other may get the next copy."""
    standby = standby_at(history, time)
    return [it for it in range(1, history.hosts + 1) if it != host and standby in (it, host)]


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

    def detection_seconds(self, host: int) -> float:
        """The longest time until the managers know of a host's fault."""
        if self.has(host, {"host-killed", "host-hung", "links-dropping"}):
            return Seconds.LEADER_DOWN if host in self._managers else Seconds.NODE_DOWN
        return Seconds.HANG_NOTICED if self.has(host, STATE_HUNG | {"datadisk-hung", "engine-hung"}) else Seconds.DAEMON_DOWN

    def is_drained(self, host: int) -> bool:
        return host in self._drained

    def has_change(self) -> bool:
        return any(self._start <= it.applied or it.lifted <= self._end for it in self._faults)

    def connects(self, a: int, b: int, port: str = "dataport") -> bool:
        if a == b:
            return not self.has(a, HOST_AWAY)
        cuts = CUTS_ALL_LINKS | {f"{port}-dropping", f"{port}-rejecting"}
        is_cut = any(it.kind.startswith("link-") and {it.host, it.peer} == {a, b} for it in self._faults)
        return not (is_cut or self.has(a, cuts) or self.has(b, cuts))

    def reaches_leader(self, host: int, away: set[str] = DAEMON_AWAY | {"disk-failing"}) -> bool:
        managers = [it for it in self._managers if not self.has(it, away)]
        leaders = [a for a in managers if 2 * sum(self.connects(a, b, "controlport") for b in managers) > len(self._managers)]
        return self._has_session(host) and any(self.connects(host, it, "controlport") for it in leaders)

    def can_commit(self, host: int) -> bool:
        """Whether a host reaches a leader that can store changes."""
        return self.reaches_leader(host, DAEMON_AWAY | STATE_BROKEN)

    def reaches_standby(self, host: int, standby: int) -> bool:
        is_away = self.lacks_helper(host, "watchdog") or self.lacks_helper(standby, "watchdog")
        return not is_away and self.connects(host, standby) and self.connects(host, standby, "leaseport")

    def can_start(self, host: int) -> bool:
        return not (self.is_drained(host) or self.has(host, PREVENTS_STARTS)) and self.can_commit(host)

    def _has_session(self, host: int) -> bool:
        """A session stalls at the first change that it must save. A fault of a volume's disk causes such a change itself."""
        if self.has(host, DAEMON_AWAY):
            return False
        if not self.has(host, STATE_HUNG | {"disk-failing"}):
            return True
        history = self._history
        has_volume = host in [it.host for it in history.readiness] + [it.host for it in history.standbys]
        return len(history.injections + history.commands) == 1 and not (has_volume and self.has(host, VOLUME_BROKEN))
