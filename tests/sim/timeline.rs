//! The faults of a run and their times. All are drawn from the seed before the run starts, so that
//! a failing run can be repeated with only some of them.

use std::fmt;
use std::time::Duration;

use crate::net::{Host, LinkConditions};
use crate::rng::Rng;

/// A kind of fault; a seed draws some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    Split,
    OneWay,
    Partial,
    Delay,
    Loss,
    Breaks,
    Crash,
    PowerCut,
    PowerCutOfAll,
    PowerCutInCall,
    DiskError,
    DiskFull,
    SlowDisk,
    Pause,
    Clock,
    Add,
    Remove,
    Flip,
    HandOver,
    EngineHangs,
    EngineSlow,
    EngineErrors,
    AnswersLost,
    EventsLost,
    EngineDown,
    ContainersEnd,
    Exit,
    OutOfMemory,
    Unhealthy,
    NetworkFails,
    NodeGoes,
    /// A process is paused again and again, and runs briefly in between.
    Stutter,
    /// The leader's process is paused.
    LeaderPause,
    /// The leader's process gets a fraction of the processor time that it needs.
    SlowLeader,
    /// The managers are cut off from the workers, and the links return one by one.
    ManagersCutOff,
}

impl FaultKind {
    /// The faults of the profile `raft`.
    pub(crate) const RAFT: [Self; 19] = [
        Self::Split,
        Self::OneWay,
        Self::Partial,
        Self::Delay,
        Self::Loss,
        Self::Breaks,
        Self::Crash,
        Self::PowerCut,
        Self::PowerCutOfAll,
        Self::PowerCutInCall,
        Self::DiskError,
        Self::DiskFull,
        Self::SlowDisk,
        Self::Pause,
        Self::Clock,
        Self::Add,
        Self::Remove,
        Self::Flip,
        Self::HandOver,
    ];

    /// The faults of the profiles `cluster` and `big`.
    pub(crate) const CLUSTER: [Self; 29] = [
        Self::Split,
        Self::OneWay,
        Self::Partial,
        Self::Delay,
        Self::Loss,
        Self::Breaks,
        Self::Crash,
        Self::PowerCut,
        Self::PowerCutOfAll,
        Self::DiskError,
        Self::SlowDisk,
        Self::Pause,
        Self::HandOver,
        Self::EngineHangs,
        Self::EngineSlow,
        Self::EngineErrors,
        Self::AnswersLost,
        Self::EventsLost,
        Self::EngineDown,
        Self::ContainersEnd,
        Self::Exit,
        Self::OutOfMemory,
        Self::Unhealthy,
        Self::NetworkFails,
        Self::NodeGoes,
        Self::Stutter,
        Self::LeaderPause,
        Self::SlowLeader,
        Self::ManagersCutOff,
    ];

    /// Faults that affect one machine only, and operations that should cause no disruption.
    const GENTLE: [Self; 6] = [
        Self::Crash,
        Self::PowerCut,
        Self::HandOver,
        Self::Exit,
        Self::EventsLost,
        Self::OutOfMemory,
    ];
}

/// The size and kind of a simulated cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Managers alone.
    #[default]
    Raft,
    /// Managers and agents, with their engines and networks.
    Cluster,
    /// As many nodes and tasks as one core can simulate.
    Big,
}

impl Profile {
    /// The kinds of fault that may occur.
    pub(crate) const fn kinds(self) -> &'static [FaultKind] {
        match self {
            Self::Raft => &FaultKind::RAFT,
            Self::Cluster => &FaultKind::CLUSTER,
            Self::Big => {
                &[FaultKind::HandOver, FaultKind::Crash, FaultKind::PowerCut, FaultKind::Split]
            }
        }
    }
}

/// A fault, the time at which it begins, how long it lasts, and the hosts that it affects.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) at: Duration,
    pub(crate) lasts: Duration,
    /// Two numbers that select the hosts, each taken modulo the number of hosts.
    pub(crate) who: [usize; 2],
    /// A random number whose meaning depends on the kind of fault.
    pub(crate) much: u64,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, at, lasts, who, much } = self;
        let name = format!("{kind:?}");
        write!(f, "at {at:>9.3?} for {lasts:>9.3?}  {name:<14} who {who:?} much {much}")
    }
}

/// All parameters and faults of a run, as determined by its seed.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) profile: Profile,
    pub(crate) managers: usize,
    /// The number of nodes that are not managers.
    pub(crate) workers: usize,
    /// The prefix length of the tasks' network: a small network reuses its addresses soon.
    pub(crate) prefix: u8,
    pub(crate) clients: usize,
    pub(crate) faults: Vec<Fault>,
    pub(crate) lasts: Duration,
}

impl Plan {
    pub(crate) fn draw(profile: Profile, rng: &mut Rng) -> Self {
        match profile {
            Profile::Raft => Self::raft(rng),
            Profile::Cluster => Self::cluster(rng),
            Profile::Big => Self::big(rng),
        }
    }

    fn raft(rng: &mut Rng) -> Self {
        let managers = match rng.below(20) {
            0..12 => 3,
            12..18 => 5,
            _ => 7,
        };
        let lasts = Duration::from_secs(20);
        let mut kinds = FaultKind::RAFT.to_vec();
        rng.shuffle(&mut kinds);
        kinds.truncate(usize::try_from(rng.between(3, 9)).unwrap());
        let mut faults = Vec::new();
        for _ in 0..rng.between(8, 24) {
            let Some(kind) = rng.pick(&kinds).copied() else { continue };
            let at = rng.millis(0, 19_000);
            let lasts = rng.millis(100, 4_000);
            let who = [rng.index(420), rng.index(420)];
            faults.push(Fault { kind, at, lasts, who, much: rng.next() });
        }
        faults.sort_by_key(|fault| fault.at);
        let clients = if managers == 7 { 1 } else { 2 };
        Self { profile: Profile::Raft, managers, workers: 0, prefix: 24, clients, faults, lasts }
    }

    fn cluster(rng: &mut Rng) -> Self {
        let managers = match rng.below(20) {
            0..14 => 3,
            14..19 => 5,
            _ => 7,
        };
        // Managers have an agent, too. Most clusters are small, so that many can be simulated.
        let agents = match rng.below(20) {
            0..17 => rng.between(10, 12),
            17..19 => rng.between(13, 20),
            _ => rng.between(21, 50),
        };
        let workers = usize::try_from(agents).unwrap() - managers;
        let lasts = Duration::from_secs(rng.between(25, 45));
        let prefix = if agents <= 16 && rng.permille(350) { 26 } else { 24 };
        // One run in three has only mild faults, so that the strict rules apply for long enough.
        let mut kinds = if rng.permille(330) {
            FaultKind::GENTLE.to_vec()
        } else {
            let mut kinds = FaultKind::CLUSTER.to_vec();
            rng.shuffle(&mut kinds);
            kinds.truncate(usize::try_from(rng.between(3, 9)).unwrap());
            kinds
        };
        rng.shuffle(&mut kinds);
        let mut faults = Vec::new();
        for _ in 0..rng.between(6, 20) {
            let Some(kind) = rng.pick(&kinds).copied() else { continue };
            let at = rng.millis(0, u64::try_from(lasts.as_millis()).unwrap() - 1_000);
            let lasts = rng.millis(200, 8_000);
            let who = [rng.index(5_040), rng.index(5_040)];
            faults.push(Fault { kind, at, lasts, who, much: rng.next() });
        }
        faults.sort_by_key(|fault| fault.at);
        let profile = Profile::Cluster;
        Self { profile, managers, workers, prefix, clients: 1, faults, lasts }
    }

    fn big(rng: &mut Rng) -> Self {
        let lasts = Duration::from_secs(60);
        let mut faults = Vec::new();
        for (kind, at) in
            [(FaultKind::Crash, 10), (FaultKind::HandOver, 25), (FaultKind::Split, 35)]
        {
            let who = [rng.index(3), rng.index(5_040)];
            let (at, lasts) = (Duration::from_secs(at), Duration::from_secs(5));
            faults.push(Fault { kind, at, lasts, who, much: rng.next() });
        }
        let profile = Profile::Big;
        Self { profile, managers: 3, workers: 200, prefix: 16, clients: 1, faults, lasts }
    }
}

impl Fault {
    /// The host that the fault affects, in a cluster of `hosts` machines.
    pub(crate) const fn host(&self, hosts: usize) -> Host {
        self.who[0] % hosts
    }

    /// Whether a fault of the kind `ManagersCutOff` still separates a worker from the managers. The links return during
    /// its last third.
    pub(crate) fn cuts_off(&self, worker: Host, now: Duration) -> bool {
        let share = u32::try_from(Rng::new(self.much ^ worker as u64).below(1_000)).unwrap();
        now < self.at + self.lasts - self.lasts / 3 * share / 1_000
    }

    /// The length of the pause that follows each moment in which a stuttering or slow process runs, and that of the moment.
    pub(crate) const fn rhythm(&self) -> Option<(Duration, Duration)> {
        let (pause, run) = match self.kind {
            FaultKind::Stutter => (600 + self.much % 2_400, 300 + self.much % 700),
            FaultKind::SlowLeader => (200 + self.much % 700, 50),
            _ => return None,
        };
        Some((Duration::from_millis(pause), Duration::from_millis(run)))
    }

    /// The effect of the fault on messages between two hosts, in a cluster of `hosts` machines.
    pub(crate) fn link_conditions(
        &self,
        from: Host,
        to: Host,
        hosts: usize,
    ) -> Option<LinkConditions> {
        let (a, b) = (self.who[0] % hosts, self.who[1] % hosts);
        let cut = LinkConditions::CUT;
        let is_in = |host: Host| (self.much >> (host % 64)) & 1 == 1;
        match self.kind {
            FaultKind::Split => (is_in(from) != is_in(to)).then_some(cut),
            FaultKind::OneWay if self.much.is_multiple_of(2) => (from == a).then_some(cut),
            FaultKind::OneWay => (to == a).then_some(cut),
            FaultKind::Partial => ((from, to) == (a, b) || (to, from) == (a, b)).then_some(cut),
            FaultKind::Delay => {
                let least = self.much % 300;
                let slow = LinkConditions {
                    delay: (least, least + self.much % 700),
                    ..LinkConditions::GOOD
                };
                (from == a || to == a || self.much.is_multiple_of(3)).then_some(slow)
            }
            FaultKind::Loss => {
                Some(LinkConditions { lost: 10 + self.much % 300, ..LinkConditions::GOOD })
            }
            FaultKind::Breaks => {
                Some(LinkConditions { broken: 10 + self.much % 300, ..LinkConditions::GOOD })
            }
            _ => None,
        }
    }
}
