//! The generated cases of the profile `stability`: a topology, faults, and what a user does meanwhile.
//!
//! A case's name determines its whole run. In `1+2,daemon.hung.writer.100@0,update@15`, the cluster has one manager and two
//! workers, the daemon of the writer's host hangs for 100 s from second 0 on, and a user starts an update at second 15.
//!
//! Four oracles judge a run by the containers, the links and a model of each kernel's routes. Every exception has an ID in
//! `tests/failures/limits.txt`. A fifth compares the status and the queue of messages with what a route's clients get. Volume
//! failover, DNS and the reverse proxy itself are not simulated.

use std::fmt;
use std::time::Duration;

use crate::net::Host;
use crate::rng::Rng;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) topology: Topology,
    pub(crate) faults: Vec<CaseFault>,
    pub(crate) operation: Option<(Operation, Duration)>,
}

/// The size of a cluster, and the hosts on which its at-most-once tasks start. The managers are the first hosts, and run tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) managers: usize,
    pub(crate) workers: usize,
    pub(crate) writer: Host,
    pub(crate) database: Host,
    /// The roles that select different hosts.
    roles: &'static [HostRole],
}

const TOPOLOGIES: [(&str, Topology); 5] = {
    use HostRole::{Database, Leader, Workers, Writer};
    const fn of(
        nodes: [usize; 2],
        writer: Host,
        database: Host,
        roles: &'static [HostRole],
    ) -> Topology {
        Topology { managers: nodes[0], workers: nodes[1], writer, database, roles }
    }
    [
        ("1+1", of([1, 1], 1, 1, &[Leader, Writer])),
        ("1+1m", of([1, 1], 0, 0, &[Leader, Workers])),
        ("1+2", of([1, 2], 1, 2, &[Leader, Writer, Database, Workers])),
        ("3+1", of([3, 1], 1, 3, &[Leader, Writer, Database])),
        ("1+4", of([1, 4], 1, 4, &[Workers])),
    ]
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CaseFault {
    pub(crate) failure: Failure,
    pub(crate) role: HostRole,
    pub(crate) lasts: Duration,
    pub(crate) at: Duration,
}

/// A target, and the manner in which it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    DaemonKilled,
    DaemonStopped,
    DaemonHung,
    /// The daemon runs for a quarter of each second.
    DaemonSlow,
    WatchdogKilled,
    WatchdogHung,
    /// The daemon and the lease watchdog hang together.
    ProcessesHung,
    /// The engine is gone, and its containers keep running.
    EngineKilled,
    /// The engine is gone with its containers.
    EngineStopped,
    EngineHung,
    EngineSlow,
    /// The host's containers exit once.
    ContainersKilled,
    HostKilled,
    HostStopped,
    /// A virtual machine is paused, and its clocks go on.
    HostHung,
    NetworkDropping,
    NetworkSlow,
    NetworkLossy,
    /// The link to the next host drops everything.
    LinkDropping,
    InboundDropping,
    OutboundDropping,
    ControlPortDropping,
    ControlPortRejecting,
    OverlayPortDropping,
    DiskSlow,
    /// The disk of the daemon's state is short of space, and that of the containers is not.
    DiskFull,
    /// All replicas of the application pass their checks, and respond to their route's clients with status 500.
    ApplicationFailing,
}

const FAILURES: [(&str, Failure); 27] = [
    ("daemon.killed", Failure::DaemonKilled),
    ("daemon.stopped", Failure::DaemonStopped),
    ("daemon.hung", Failure::DaemonHung),
    ("daemon.slow", Failure::DaemonSlow),
    ("watchdog.killed", Failure::WatchdogKilled),
    ("watchdog.hung", Failure::WatchdogHung),
    ("processes.hung", Failure::ProcessesHung),
    ("engine.killed", Failure::EngineKilled),
    ("engine.stopped", Failure::EngineStopped),
    ("engine.hung", Failure::EngineHung),
    ("engine.slow", Failure::EngineSlow),
    ("containers.killed", Failure::ContainersKilled),
    ("host.killed", Failure::HostKilled),
    ("host.stopped", Failure::HostStopped),
    ("host.hung", Failure::HostHung),
    ("network.dropping", Failure::NetworkDropping),
    ("network.slow", Failure::NetworkSlow),
    ("network.lossy", Failure::NetworkLossy),
    ("link.dropping", Failure::LinkDropping),
    ("inbound.dropping", Failure::InboundDropping),
    ("outbound.dropping", Failure::OutboundDropping),
    ("control.dropping", Failure::ControlPortDropping),
    ("control.rejecting", Failure::ControlPortRejecting),
    ("overlay.dropping", Failure::OverlayPortDropping),
    ("disk.slow", Failure::DiskSlow),
    ("disk.full", Failure::DiskFull),
    ("application.failing", Failure::ApplicationFailing),
];

/// Selects the hosts of a fault at the time at which it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostRole {
    /// The leader, or the only manager.
    Leader,
    /// The host on which the at-most-once service without a local volume has started.
    Writer,
    Database,
    /// All workers together.
    Workers,
}

const ROLES: [(&str, HostRole); 4] = [
    ("leader", HostRole::Leader),
    ("writer", HostRole::Writer),
    ("database", HostRole::Database),
    ("workers", HostRole::Workers),
];

/// What a user does. The user tries again until a leader accepts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Update,
    UpdateStartFirst,
    /// Drains the host of the application's replica that is not beside the database.
    Drain,
    ScaleUp,
    ScaleDown,
}

const OPERATIONS: [(&str, Operation); 5] = [
    ("update", Operation::Update),
    ("start-first", Operation::UpdateStartFirst),
    ("drain", Operation::Drain),
    ("scale-up", Operation::ScaleUp),
    ("scale-down", Operation::ScaleDown),
];

impl Case {
    /// Every single fault in every topology.
    pub(crate) fn singles() -> Vec<Self> {
        let roles = TOPOLOGIES.iter().flat_map(|(_, it)| it.roles.iter().map(|role| (*it, *role)));
        let mut cases = Vec::new();
        for (topology, role) in roles {
            for (_, failure) in FAILURES {
                // Ten minutes outlast a hold, which only the loss of all workers causes.
                let lengths: &[u64] = match (failure, role, topology.workers) {
                    (Failure::ContainersKilled | Failure::WatchdogKilled, ..) => &[45],
                    (_, HostRole::Workers, 2) => &[3, 15, 100, 600],
                    _ => &[3, 15, 100],
                };
                cases.extend(lengths.iter().map(|it| {
                    let (lasts, at) = (Duration::from_secs(*it), Duration::ZERO);
                    Self {
                        topology,
                        faults: vec![CaseFault { failure, role, lasts, at }],
                        operation: None,
                    }
                }));
            }
        }
        cases
    }

    /// The case of a seed: two faults that overlap, or one with an operation, or both.
    pub(crate) fn draw(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        // Half of all cases have one manager and two workers.
        let topology = TOPOLOGIES.get(rng.index(8)).unwrap_or(&TOPOLOGIES[2]).1;
        let fault = |rng: &mut Rng, at| {
            let longest = if rng.permille(50) { 600 } else { 100 };
            CaseFault {
                failure: rng.pick(&FAILURES).unwrap().1,
                role: rng.pick(&ROLES).unwrap().1,
                lasts: Duration::from_secs(rng.between(3, longest)),
                at: Duration::from_secs(at),
            }
        };
        let first = fault(&mut rng, 1);
        let [second_at, operation_at] = [(); 2].map(|()| rng.below(first.lasts.as_secs().min(45)));
        let (mut faults, shape) = (vec![first], rng.below(3));
        faults.extend((shape != 0).then(|| fault(&mut rng, 1 + second_at)));
        let operation = (rng.pick(&OPERATIONS).unwrap().1, Duration::from_secs(operation_at));
        Self { topology, faults, operation: (shape != 1).then_some(operation) }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let seconds = |text: &str| text.parse().ok().map(Duration::from_secs);
        let mut parts = name.split(',');
        let topology = named(&TOPOLOGIES, parts.next()?)?;
        let mut case = Self { topology, faults: Vec::new(), operation: None };
        for part in parts {
            let (what, at) = part.split_once('@')?;
            let Some((what, lasts)) = what.rsplit_once('.') else {
                case.operation = Some((named(&OPERATIONS, what)?, seconds(at)?));
                continue;
            };
            let (failure, role) = what.rsplit_once('.')?;
            let (failure, role) = (named(&FAILURES, failure)?, named(&ROLES, role)?);
            case.faults.push(CaseFault { failure, role, lasts: seconds(lasts)?, at: seconds(at)? });
        }
        Some(case)
    }

    /// The seed of all delays and IDs in the case's run.
    pub(crate) fn seed(&self) -> u64 {
        self.to_string().bytes().fold(0, |seed, byte| Rng::new(seed ^ u64::from(byte)).next())
    }

    /// The time at which the last fault has ended, and the operation has begun.
    pub(crate) fn lasts(&self) -> Duration {
        let ends = self.faults.iter().map(|it| it.at + it.lasts);
        ends.chain(self.operation.map(|(_, at)| at)).max().unwrap_or_default()
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(name_of(&TOPOLOGIES, &self.topology))?;
        for CaseFault { failure, role, lasts, at } in &self.faults {
            let (failure, role) = (name_of(&FAILURES, failure), name_of(&ROLES, role));
            write!(f, ",{failure}.{role}.{}@{}", lasts.as_secs(), at.as_secs())?;
        }
        let Some((operation, at)) = &self.operation else { return Ok(()) };
        write!(f, ",{}@{}", name_of(&OPERATIONS, operation), at.as_secs())
    }
}

fn named<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
    table.iter().find(|it| it.0 == name).map(|it| it.1)
}

fn name_of<T: PartialEq>(table: &[(&'static str, T)], value: &T) -> &'static str {
    table.iter().find(|it| it.1 == *value).unwrap().0
}

#[test]
fn a_name_determines_its_case() {
    for case in Case::singles().into_iter().chain((0..200).map(Case::draw)) {
        assert_eq!(Case::parse(&case.to_string()), Some(case));
    }
}
