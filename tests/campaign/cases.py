"""Generates the cases. A case is wholly described by its name, such as `two-workers:daemon-hung-writer-60s+deploy@15`."""
import itertools
import random
import re
from dataclasses import dataclass

from .history import COPY_INTERVAL_SECONDS


@dataclass(frozen=True)
class Layout:
    """A cluster, whose first hosts are its managers. The application's replicas start on the writer's host and on one more."""

    hosts: int
    managers: int
    roles: tuple[str, ...]
    # Whether the database is new, and was still being initialized when its first standby copy was due.
    is_new: bool = False
    # Whether it is made for the operation `chaos` and its faults. The daemons' clocks can then be set.
    is_for_chaos: bool = False

    @property
    def copy_interval(self) -> int:
        """The case of a new database must begin before the first copy is updated."""
        return 30 if self.is_new else COPY_INTERVAL_SECONDS


LAYOUTS = {
    "two-workers": Layout(3, 1, ("manager", "writer", "standby")),
    "manager-writes": Layout(3, 1, ("worker", "writer", "standby")),
    "one-worker": Layout(2, 1, ("manager", "writer")),
    "three-managers": Layout(3, 3, ("leader", "writer", "standby")),
    "new-database": Layout(3, 1, ("manager", "writer", "standby"), is_new=True),
    "four-hosts": Layout(4, 3, ("leader", "writer", "standby", "worker"), is_for_chaos=True),
}
GENERATED_LAYOUTS = {name: it for name, it in LAYOUTS.items() if not (it.is_new or it.is_for_chaos)}

# A single fault lasts until the last timer that it can start has expired: a lease, the wait for a successor, or an alarm.
BRIEF, PAST_LEASE, PAST_SUCCESSOR, PAST_ALARM = 15, 30, 60, 100
# For each target, the manners in which it can fail, with the length of the single fault.
KINDS = {
    "daemon": {"killed": PAST_SUCCESSOR, "stopped": PAST_SUCCESSOR, "hung": PAST_SUCCESSOR, "slow": PAST_LEASE, "full": PAST_LEASE},
    "engine": {"killed": PAST_SUCCESSOR, "stopped": PAST_SUCCESSOR, "hung": PAST_SUCCESSOR, "restarted": BRIEF},
    "proxy": {"killed": BRIEF, "hung": BRIEF},
    "watchdog": {"killed": PAST_LEASE, "hung": PAST_SUCCESSOR},
    "swarm": {"killed": PAST_SUCCESSOR, "hung": PAST_SUCCESSOR},
    "host": {"killed": PAST_SUCCESSOR, "stopped": PAST_SUCCESSOR, "hung": PAST_SUCCESSOR, "rebooted": BRIEF, "reverted": PAST_LEASE},
    "firewall": {"reloaded": BRIEF},
    "tasks": {"killed": BRIEF},
    "app": {"failing": PAST_ALARM},
    "links": {"dropping": PAST_SUCCESSOR, "rejecting": PAST_SUCCESSOR, "slow": BRIEF},
    "link": {"dropping": PAST_SUCCESSOR, "rejecting": PAST_SUCCESSOR},
    "controlport": {"dropping": PAST_SUCCESSOR, "rejecting": PAST_SUCCESSOR},
    "dataport": {"dropping": PAST_LEASE, "rejecting": PAST_LEASE},
    "leaseport": {"dropping": PAST_LEASE},
    "inbound": {"dropping": PAST_SUCCESSOR},
    "outbound": {"dropping": PAST_SUCCESSOR},
    "disk": {"full": PAST_ALARM, "short": BRIEF, "hung": PAST_ALARM, "slow": PAST_LEASE, "failing": PAST_ALARM},
    "statedisk": {"full": PAST_LEASE, "hung": PAST_SUCCESSOR},
    "datadisk": {"full": PAST_ALARM, "hung": PAST_ALARM, "failing": PAST_ALARM},
}
# The faults that `chaos` generates beside failpoints. They are brief, so that the next one meets a cluster that is still recovering.
CHAOS_KINDS = {
    "daemon": ("killed", "hung", "full"),
    "engine": ("killed", "hung"),
    "statedisk": ("full",),
    "links": ("dropping", "slow", "down", "lossy"),
    "link": ("dropping", "oneway"),
    "clock": ("hour_ahead", "hour_behind", "decade_ahead", "decade_behind"),
}
MAX_CHAOS_FAULT_SECONDS = 6
# The failpoints that a busy cluster reaches every few moments. A manner adds the effect: `raft.vote=abort@3`, `raft.vote=pause:50ms`.
MANAGER_FAILPOINTS = ("raft.before_append", "raft.after_append", "raft.vote", "raft.before_barrier", "raft.before_floor",
                      "raft.after_floor", "proposer.before_write", "proposer.after_commit", "dispatcher.commit")
AGENT_FAILPOINTS = ("agent.after_ledger", "agent.before_create", "agent.after_create", "agent.after_start", "agent.adopt",
                    "agent.after_remove")
FAILPOINTS = MANAGER_FAILPOINTS + AGENT_FAILPOINTS
# These faults end as soon as they have taken effect. Their length is only the time for which the case goes on.
MOMENTARY = {"rebooted", "reverted", "restarted"}
# For each target, the disks of lab.sh that it affects.
DISKS = {"disk": "both", "statedisk": "state", "datadisk": "data"}
# The targets whose faults may be rules in the host's own firewall.
FIREWALL_TARGETS = {"links", "link", "controlport", "dataport", "leaseport"}
# How long before `host-reverted` its snapshot is taken.
SNAPSHOT_AGE_SECONDS = 30
# For each operation, the time for which the case goes on at least.
OPERATIONS = {"deploy": BRIEF, "drain": BRIEF, "scale": BRIEF, "drain-writer": PAST_LEASE, "reboots": BRIEF, "reboot-all": BRIEF,
              "deploy-stop-first": PAST_LEASE, "chaos": BRIEF}
# A reboot would undo any fault, so these are played alone.
REBOOTS = ("reboots", "reboot-all")
# `deploy-stop-first` is not generated: it costs a healthy service a replica by design.
SEEDED_OPERATIONS = ("deploy", "drain", "scale", "drain-writer")
# Cases of everyday operation that need a certain layout, or a certain order of events.
SCENARIOS = (
    "two-workers:disk-hung-writer-75s+host-killed-writer-40s@70",
    "one-worker:host-stopped-manager-30s",
    "one-worker:host-rebooted-writer-30s",
    "manager-writes:host-reverted-writer-30s",
    "one-worker:reboots",
    "three-managers:reboots",
    "three-managers:reboot-all",
    "two-workers:firewall-reloaded-manager-15s+firewall-reloaded-writer-15s+firewall-reloaded-standby-15s+tasks-killed-writer-30s@5",
    "new-database:host-killed-writer-60s",
    "manager-writes:host-killed-worker-45s+host-killed-standby-45s+deploy-stop-first@12",
    "four-hosts:daemon-killed-leader-3s@3+daemon-killed-writer-3s@3+daemon-killed-standby-3s@3+chaos",
    "four-hosts:failpoint-raft.after_append=abort@3-leader-4s+failpoint-proposer.after_commit=abort@2-writer-4s@5"
    "+failpoint-agent.adopt=abort@1-worker-4s@10+chaos",
)
LENGTH_WEIGHTS = {3: 12, 8: 12, 15: 16, 30: 20, 60: 20, 100: 12, 330: 2, 600: 1}
OFFSETS = (0, 1, 5, 12, 25, 45)
# The usual time to arrange a lab and to see it recover.
OVERHEAD_SECONDS = 30


@dataclass(frozen=True)
class Fault:
    target: str
    manner: str
    role: str
    seconds: int
    offset: int = 0

    def __str__(self) -> str:
        return f"{self.target}-{self.manner}-{self.role}-{self.seconds}s" + (f"@{self.offset}" if self.offset else "")

    @property
    def affects_whole_host(self) -> bool:
        """A failed disk is repaired by a reboot."""
        return self.target == "host" or self.target in DISKS and self.manner == "failing"

    def is_ended_by(self, other: "Fault") -> bool:
        """Whether this is a disk that hangs until the other fault has cut the power."""
        is_off_at_end = self.offset < other.offset < self.offset + self.seconds < other.offset + other.seconds
        return self.target in DISKS and self.manner == "hung" and (other.target, other.manner) == ("host", "killed") and is_off_at_end

    def conflicts_with(self, other: "Fault") -> bool:
        """Whether injecting or ending one of the faults would undo the other. The target `app` is the same for all roles."""
        targets = {"daemon" if it.target == "failpoint" else it.target for it in (self, other)}
        share_process = "swarm" in targets and bool(targets & {"daemon", "proxy", "watchdog"})
        share_disk = "disk" in targets and targets <= DISKS.keys()
        share_firewall = "firewall" in targets and bool(targets & FIREWALL_TARGETS)
        share_host = (self.affects_whole_host or other.affects_whole_host) and not (self.is_ended_by(other) or other.is_ended_by(self))
        is_shared = len(targets) == 1 or share_host or share_process or share_disk or share_firewall
        return targets == {"app"} or self.role == other.role and is_shared


@dataclass(frozen=True)
class Operation:
    name: str
    offset: int = 0

    def __str__(self) -> str:
        return self.name + (f"@{self.offset}" if self.offset else "")


@dataclass(frozen=True)
class Case:
    layout: str
    faults: tuple[Fault, ...] = ()
    operations: tuple[Operation, ...] = ()

    def __str__(self) -> str:
        return f"{self.layout}:{'+'.join(map(str, self.faults + self.operations)) or 'none'}"

    @property
    def seconds(self) -> int:
        ends = [it.offset + it.seconds for it in self.faults] + [it.offset + OPERATIONS[it.name] for it in self.operations]
        return max(ends, default=BRIEF)

    @property
    def lead_seconds(self) -> int:
        """The time that the snapshots need before the case begins."""
        return max([0] + [SNAPSHOT_AGE_SECONDS - it.offset for it in self.faults if it.manner == "reverted"])

    @property
    def expected_seconds(self) -> int:
        """The usual time for which the case occupies a lab."""
        reboots = LAYOUTS[self.layout].hosts if any(it.name == "reboots" for it in self.operations) else 0
        checks = OVERHEAD_SECONDS if any(it.name == "chaos" for it in self.operations) else 0
        return self.lead_seconds + self.seconds + OVERHEAD_SECONDS + reboots * BRIEF + checks

    @property
    def spoils_lab(self) -> bool:
        """Whether the next case needs a new lab: only a restart of the engine restores its firewall rules."""
        return any(it.target == "firewall" for it in self.faults)


def parse(name: str) -> Case:
    layout, _, parts = name.partition(":")
    if layout not in LAYOUTS:
        raise ValueError(f"{name}: unknown layout: expected one of {', '.join(LAYOUTS)}")
    faults, operations = [], []
    for part in [] if parts == "none" else parts.split("+"):
        fault = re.fullmatch(r"(\w+)-([\w.=@:]+)-(\w+)-(\d+)s(?:@(\d+))?", part)
        if fault and _is_kind(LAYOUTS[layout], fault[1], fault[2]) and fault[3] in LAYOUTS[layout].roles:
            faults.append(Fault(fault[1], fault[2], fault[3], int(fault[4]), int(fault[5] or 0)))
        elif operation := re.fullmatch(rf"({'|'.join(OPERATIONS)})(?:@(\d+))?", part):
            operations.append(Operation(operation[1], int(operation[2] or 0)))
        else:
            raise ValueError(f"{name}: unknown fault or operation '{part}': see --list --singles --all-layouts")
    if any(a.conflicts_with(b) for a, b in itertools.combinations(faults, 2)):
        raise ValueError(f"{name}: two faults affect the same process or link: give one of them another role")
    if any(it.name in REBOOTS for it in operations) and len(faults) + len(operations) > 1:
        raise ValueError(f"{name}: {' and '.join(REBOOTS)} are played alone: use host-rebooted beside other faults and operations")
    return Case(layout, tuple(faults), tuple(operations))


def _is_kind(layout: Layout, target: str, manner: str) -> bool:
    failpoint = re.fullmatch(r"(.+)=(abort@[1-9]\d*|pause:\d+ms)", manner)
    is_chaos = manner in CHAOS_KINDS.get(target, ()) or target == "failpoint" and failpoint is not None and failpoint[1] in FAILPOINTS
    return manner in KINDS.get(target, {}) or layout.is_for_chaos and is_chaos


def singles(*, all_layouts: bool) -> list[Case]:
    """Returns every operation, and every kind of fault for every role: in the first layout that has the role, or in all."""
    cases, covered = [], set[str]()
    for name, layout in GENERATED_LAYOUTS.items():
        if all_layouts or not covered:
            cases += [Case(name, (), (Operation(it),)) for it in SEEDED_OPERATIONS + REBOOTS]
        roles = [it for it in layout.roles if all_layouts or it not in covered]
        covered.update(roles)
        for target, manners in KINDS.items():
            cases += [Case(name, (Fault(target, manner, role, manners[manner]),)) for manner in manners for role in roles]
    return cases


def seeded(seed: int) -> Case:
    rng = random.Random(seed)
    [layout] = rng.choices(list(GENERATED_LAYOUTS), [5, 1, 2, 2])

    def draw(offset: int) -> Fault:
        target, manner = rng.choice([(target, manner) for target, manners in KINDS.items() for manner in manners])
        [seconds] = rng.choices(list(LENGTH_WEIGHTS), list(LENGTH_WEIGHTS.values()))
        return Fault(target, manner, rng.choice(LAYOUTS[layout].roles), seconds, offset)

    has_operation, is_pair = rng.random() < 0.4, rng.random() < 0.7
    # With an offset, the fault can meet an operation that is under way.
    first = draw(rng.choice((0, 3)) if has_operation else 0)
    offsets = [it for it in OFFSETS if it < first.offset + first.seconds]
    second = first
    while second.conflicts_with(first):
        second = draw(rng.choice(offsets))
    operation = Operation(rng.choice(SEEDED_OPERATIONS), 0 if first.offset else rng.choice(offsets))
    return Case(layout, (first, second) if is_pair else (first,), (operation,) if has_operation else ())


def chaos(seed: int) -> Case:
    """Returns a failpoint and two other brief faults, some of which overlap. Successive seeds go through all failpoints and kinds."""
    rng, layout = random.Random(seed), "four-hosts"
    point, kinds = FAILPOINTS[seed % len(FAILPOINTS)], [(target, it) for target, manners in CHAOS_KINDS.items() for it in manners]
    hits = rng.randint(1, 12 if point in MANAGER_FAILPOINTS else 2)
    effect = f"abort@{hits}" if rng.random() < 0.75 else f"pause:{rng.choice((50, 300, 900))}ms"
    drawn = [("failpoint", f"{point}={effect}"), kinds[seed % len(kinds)], rng.choice(kinds)]
    roles = rng.sample(LAYOUTS[layout].roles, len(drawn))
    if point in MANAGER_FAILPOINTS and roles[0] == "worker":
        roles.reverse()
    faults, offset = [], 2
    for (target, manner), role in rng.sample(list(zip(drawn, roles, strict=True)), len(drawn)):
        seconds = rng.randint(3 if target == "failpoint" else 1, MAX_CHAOS_FAULT_SECONDS)
        faults.append(Fault(target, manner, role, seconds, offset))
        offset += 1 if rng.random() < 0.3 else seconds + rng.randint(1, 8)
    return Case(layout, tuple(faults), (Operation("chaos"),))
