//! Plays a source, a standby node and the leader, whose processes hang and whose links fail in generated combinations.

use proptest::prelude::*;
use swarm_domain::cluster::timing::Timing;

use super::super::config::{GrantedLease, SourceStatus};
use super::*;

const SOURCE: NodeId = NodeId::from_bytes([1; 16]);
const STANDBY: NodeId = NodeId::from_bytes([2; 16]);
const TASK: TaskId = TaskId::from_bytes([3; 16]);
const VOLUME: &str = "db";
const TIMING: Timing = Timing::DEFAULT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    SourceDaemon,
    SourceWatchdog,
    StandbyDaemon,
    StandbyWatchdog,
    SourceToLeader,
    StandbyToLeader,
    SourceToStandby,
}
use Fault::*;

const FAULTS: [Fault; 7] = [
    SourceDaemon,
    SourceWatchdog,
    StandbyDaemon,
    StandbyWatchdog,
    SourceToLeader,
    StandbyToLeader,
    SourceToStandby,
];

fn at(second: u64) -> Instant {
    Instant(Duration::from_secs(second))
}

fn source_config(mode: FencingMode, acked_at: Instant) -> WatchdogConfig {
    let writer = WriterConfig {
        must_be_killed: false,
        mode,
        volumes: [VOLUME.to_owned()].into(),
        containers: BTreeSet::new(),
        timeout: Duration::from_secs(30),
        is_running: true,
    };
    let held = (VOLUME.to_owned(), LeasePeer { node: STANDBY, addr: None });
    WatchdogConfig {
        acked_at,
        lease: TIMING.volume_lease,
        held: matches!(mode, FencingMode::Standby(_)).then_some(held).into_iter().collect(),
        writers: [(TASK, writer)].into(),
        ..WatchdogConfig::default()
    }
}

/// A watchdog's table, and its daemon's copy.
#[derive(Default)]
struct Host {
    table: VolumeLeaseTable,
    copy: VolumeLeaseTable,
}

#[derive(Default)]
struct World {
    now: Instant,
    source: Host,
    standby: Host,
    /// Until when the source's kernel passes the writer's packets.
    deadline: Instant,
    acked_at: Instant,
    /// What the standby node's daemon has been told; `None` after a failover.
    status: Option<SourceStatus>,
    /// The end of the lost writes, as a failover has reported it.
    fenced_at: Option<Instant>,
    has_successor: bool,
    last_write: Instant,
    longest_gap: Duration,
}

impl World {
    fn new() -> Self {
        let mut world = Self { status: Some(SourceStatus::Up), ..Self::default() };
        world.pass(&[], 20);
        world
    }

    fn pass(&mut self, faults: &[Fault], seconds: u32) {
        for _ in 0..seconds * 5 {
            self.now = self.now.after(TICK);
            self.step(&|fault| !faults.contains(&fault));
            if self.now < self.deadline {
                assert!(!self.has_successor, "two writers at {:?}", self.now);
                assert!(self.fenced_at.is_none_or(|it| self.now <= it), "an unreported loss");
                self.last_write = self.now;
            }
            self.longest_gap = self.longest_gap.max(self.now.since(self.last_write));
        }
    }

    fn time(&self) -> Timestamp {
        Timestamp::default().after(self.now.0)
    }

    /// The source never learns of a failover, which is the worst case.
    fn step(&mut self, works: &dyn Fn(Fault) -> bool) {
        let (now, time) = (self.now, self.time());
        if works(SourceDaemon) && works(SourceToLeader) {
            self.acked_at = now;
        }
        if works(SourceWatchdog) {
            let Host { table, copy } = &mut self.source;
            if works(SourceDaemon) {
                let config = source_config(FencingMode::Standby(STANDBY), self.acked_at);
                table.configure(config, now, time);
                *copy = table.clone();
            }
            let is_reached = works(SourceToStandby) && works(StandbyWatchdog);
            for request in table.due_renewals(now).into_values().filter(|_| is_reached) {
                for volume in self.standby.table.grant(SOURCE, request, now, time) {
                    table.renew(&volume, STANDBY, now, now);
                }
            }
            table.advance(now);
            if let WritePermit::Until(end) = table.writers[&TASK].permit {
                self.deadline = end;
            }
        }
        if works(StandbyDaemon) && works(StandbyWatchdog) {
            let source = LeasePeer { node: SOURCE, addr: None };
            let granted =
                self.status.map(|status| (VOLUME.to_owned(), GrantedLease { source, status }));
            let granted = granted.into_iter().collect();
            let expiry = TIMING.volume_lease_expiry();
            self.standby.table.configure(
                WatchdogConfig { granted, expiry, ..WatchdogConfig::default() },
                now,
                time,
            );
            self.standby.copy = self.standby.table.clone();
        }
        if works(StandbyDaemon) && works(StandbyToLeader) {
            self.lead();
        }
        self.has_successor |= self.status.is_none() && self.standby.copy.promised(now).is_empty();
    }

    fn lead(&mut self) {
        let down_since = self.acked_at.after(TIMING.lease);
        let expired = self.standby.copy.expired.get(VOLUME);
        let renewed_at = expired.map(|it| Instant(it.renewed_at.since(Timestamp::default())));
        let fenced_at = renewed_at.map(|it| it.max(down_since).after(TIMING.volume_lease_expiry()));
        self.fenced_at = self.fenced_at.or_else(|| fenced_at.filter(|it| *it <= self.now));
        let status = if self.now < down_since { SourceStatus::Up } else { SourceStatus::Lost };
        self.status = self.fenced_at.is_none().then_some(status);
    }

    fn replace_watchdogs(&mut self) {
        let time = self.time();
        for host in [&mut self.source, &mut self.standby] {
            host.table = serde_json::from_str(&serde_json::to_string(&host.copy).unwrap()).unwrap();
            host.table.assume_renewals(self.now, time);
        }
    }
}

proptest! {
    #[test]
    fn no_faults_lead_to_two_writers_or_an_unreported_loss(
        phases in prop::collection::vec((prop::sample::subsequence(&FAULTS[..], 0..5), 1..20_u32, prop::bool::weighted(0.2)), 1..8),
    ) {
        let mut world = World::new();
        for (faults, seconds, replaces) in phases {
            world.pass(&faults, seconds);
            if replaces {
                world.replace_watchdogs();
            }
        }
        world.pass(&[], 20);
    }
}

#[test]
fn a_writer_needs_no_daemon_and_no_leader() {
    let harmless = [SourceDaemon, StandbyDaemon, SourceToLeader, StandbyToLeader];
    for subset in 0..1 << harmless.len() {
        let faults: Vec<_> =
            (0..4).filter(|it| subset >> it & 1 == 1).map(|it| harmless[it]).collect();
        let mut world = World::new();
        world.pass(&faults, 100);
        world.pass(&[], 20);
        assert_eq!((world.longest_gap, world.fenced_at), (Duration::ZERO, None), "{faults:?}");
    }
}

#[test]
fn a_successor_waits_for_time_alone() {
    for faults in [[SourceDaemon, SourceWatchdog], [SourceToLeader, SourceToStandby]] {
        let mut world = World::new();
        world.pass(&faults, 16);
        assert!(world.has_successor, "{faults:?}");
        world.pass(&[], 30);
    }
}

fn permit_after(table: &mut VolumeLeaseTable, config: WatchdogConfig, second: u64) -> WritePermit {
    table.configure(config, at(second), Timestamp::default());
    table.writers[&TASK].permit
}

#[test]
fn a_late_acknowledgement_revives_no_task() {
    let table = &mut VolumeLeaseTable::default();
    let mut acked =
        |second| permit_after(table, source_config(FencingMode::Leader, at(second)), second);
    assert_eq!(acked(0), WritePermit::Until(at(30)));
    assert_eq!(acked(29), WritePermit::Until(at(59)));
    assert_eq!([acked(59), acked(60)], [WritePermit::Killed; 2]);
}

#[test]
fn a_suspension_lifts_only_the_deadline_that_depends_on_the_leader() {
    let suspended = |mode| {
        let config =
            WatchdogConfig { suspended_at: Some(Timestamp(1)), ..source_config(mode, at(0)) };
        permit_after(&mut VolumeLeaseTable::default(), config, 600)
    };
    assert_eq!(suspended(FencingMode::Leader), WritePermit::Unlimited);
    assert_eq!(suspended(FencingMode::Standby(STANDBY)), WritePermit::Paused);
}

#[test]
fn a_paused_writer_resumes_if_its_standby_is_withdrawn_and_not_if_its_lease_is_gone() {
    let then = |mode| {
        let table = &mut VolumeLeaseTable::default();
        permit_after(table, source_config(FencingMode::Standby(STANDBY), at(0)), 0);
        permit_after(table, source_config(mode, at(60)), 60)
    };
    assert_eq!(then(FencingMode::NoSuccessor), WritePermit::Unlimited);
    assert_eq!(then(FencingMode::Leader), WritePermit::Killed);
}
