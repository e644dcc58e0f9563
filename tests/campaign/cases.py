"""Generates the cases. A case is wholly described by its name, such as `two-workers:daemon-hung-writer-60s+deploy@15`."""
import itertools
import random
import re
from dataclasses import dataclass


@dataclass(frozen=True)
class Layout:
    """A cluster, whose first hosts are its managers. The application's replicas start on the writer's host and on one more."""

    hosts: int
    managers: int
    roles: tuple[str, ...]


LAYOUTS = {
    "two-workers": Layout(3, 1, ("manager", "writer", "standby")),
    "manager-writes": Layout(3, 1, ("worker", "writer", "standby")),
    "one-worker": Layout(2, 1, ("manager", "writer")),
    "three-managers": Layout(3, 3, ("leader", "writer", "standby")),
}

# A single fault lasts until the last timer that it can start has expired: a lease, the wait for a successor, or an alarm.
BRIEF, PAST_LEASE, PAST_SUCCESSOR, PAST_ALARM = 15, 30, 60, 100
# For each target, the manners in which it can fail, with the length of the single fault.
KINDS = {
    "daemon": {"killed": PAST_SUCCESSOR, "stopped": PAST_SUCCESSOR, "hung": PAST_SUCCESSOR, "slow": PAST_LEASE, "full": PAST_LEASE},
    "engine": {"killed": PAST_SUCCESSOR, "stopped": PAST_SUCCESSOR, "hung": PAST_SUCCESSOR},
    "proxy": {"killed": BRIEF, "hung": BRIEF},
    "watchdog": {"killed": PAST_LEASE, "hung": PAST_SUCCESSOR},
    "swarm": {"killed": PAST_SUCCESSOR, "hung": PAST_SUCCESSOR},
    "host": {"killed": PAST_SUCCESSOR, "stopped": PAST_SUCCESSOR, "hung": PAST_SUCCESSOR},
    "tasks": {"killed": BRIEF},
    "app": {"failing": PAST_ALARM},
    "links": {"dropping": PAST_SUCCESSOR, "rejecting": PAST_SUCCESSOR, "slow": BRIEF},
    "link": {"dropping": PAST_SUCCESSOR, "rejecting": PAST_SUCCESSOR},
    "controlport": {"dropping": PAST_SUCCESSOR, "rejecting": PAST_SUCCESSOR},
    "dataport": {"dropping": PAST_LEASE, "rejecting": PAST_LEASE},
    "leaseport": {"dropping": PAST_LEASE},
    "inbound": {"dropping": PAST_SUCCESSOR},
    "outbound": {"dropping": PAST_SUCCESSOR},
    "disk": {"full": PAST_LEASE, "short": BRIEF, "hung": PAST_SUCCESSOR, "slow": PAST_LEASE},
}
OPERATIONS = ("deploy", "drain", "scale")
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

    def conflicts_with(self, other: "Fault") -> bool:
        """Whether injecting or ending one of the faults would undo the other. The target `app` is the same for all roles."""
        targets = {self.target, other.target}
        share_process = "swarm" in targets and bool(targets & {"daemon", "proxy", "watchdog"})
        return targets == {"app"} or self.role == other.role and (len(targets) == 1 or "host" in targets or share_process)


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
        return max([it.offset + it.seconds for it in self.faults] + [it.offset + BRIEF for it in self.operations], default=BRIEF)


def parse(name: str) -> Case:
    layout, _, parts = name.partition(":")
    if layout not in LAYOUTS:
        raise ValueError(f"{name}: unknown layout: expected one of {', '.join(LAYOUTS)}")
    faults, operations = [], []
    for part in [] if parts == "none" else parts.split("+"):
        fault = re.fullmatch(r"(\w+)-(\w+)-(\w+)-(\d+)s(?:@(\d+))?", part)
        if fault and fault[2] in KINDS.get(fault[1], {}) and fault[3] in LAYOUTS[layout].roles:
            faults.append(Fault(fault[1], fault[2], fault[3], int(fault[4]), int(fault[5] or 0)))
        elif operation := re.fullmatch(rf"({'|'.join(OPERATIONS)})(?:@(\d+))?", part):
            operations.append(Operation(operation[1], int(operation[2] or 0)))
        else:
            raise ValueError(f"{name}: unknown fault or operation '{part}': see --list --singles --all-layouts")
    if any(a.conflicts_with(b) for a, b in itertools.combinations(faults, 2)):
        raise ValueError(f"{name}: two faults affect the same process or link: give one of them another role")
    return Case(layout, tuple(faults), tuple(operations))


def singles(*, all_layouts: bool) -> list[Case]:
    """Returns every kind of fault for every role: in the first layout that has the role, or in all."""
    cases, covered = [], set[str]()
    for name, layout in LAYOUTS.items():
        roles = [it for it in layout.roles if all_layouts or it not in covered]
        covered.update(roles)
        for target, manners in KINDS.items():
            cases += [Case(name, (Fault(target, manner, role, manners[manner]),)) for manner in manners for role in roles]
    return cases


def seeded(seed: int) -> Case:
    rng = random.Random(seed)
    [layout] = rng.choices(list(LAYOUTS), [5, 1, 2, 2])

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
    operation = Operation(rng.choice(OPERATIONS), 0 if first.offset else rng.choice(offsets))
    return Case(layout, (first, second) if is_pair else (first,), (operation,) if has_operation else ())
