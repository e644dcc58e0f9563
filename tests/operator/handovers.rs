//! Failover from hosts that are up: their disks fail, they are shut down or drained, or they are put back to a snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::node::Description;
use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::volume::fault::{DiskFault, FailedDiskProbe, VolumeFaultReport};
use swarm_health::AlarmName;
use swarm_state::volumes::failover::FailoverGroup;
use swarm_state::{Change, Object, Precondition};

use super::action::Action;
use super::cluster::TestCluster;
use super::commands::{Command, Random, ServiceChange};
use super::failover::sequence_with_failover;
use super::hosts::{HOSTS, Host, HostDefect, Phase, host_id, host_name};
use super::stack::{Access, ServiceOption};
use super::unfit_hosts::{VOLUME, play, writer};
use super::{Operator, check_sequences, chosen_seeds};

const DISK_FAULTS: [DiskFault; 3] = [DiskFault::Hung, DiskFault::Failing, DiskFault::Full];
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const FAULT_TEXT: &str = "its disk has a fault, or it is shutting down";

/// What a host knows of its volumes' faults.
#[derive(Debug, Default)]
pub(super) struct HostFaults {
    pub(super) disk: Option<FailedDiskProbe>,
    state_disk: Option<DiskFault>,
    is_shutting_down: bool,
    /// The serial files of the volumes.
    pub(super) serials: BTreeMap<String, u64>,
    behind: BTreeMap<String, u64>,
    /// When a container last ran that writes to each volume.
    pub(super) last_writes: BTreeMap<String, Timestamp>,
}

impl Host {
    pub(super) fn note_writers(&mut self, now: Timestamp) {
        let uses = self.running().flat_map(|(_, it)| &it.uses).filter(|it| it.is_writer);
        let written: Vec<_> = uses.map(|it| (it.volume.clone(), now)).collect();
        self.faults.last_writes.extend(written);
    }

    /// Whether a writer has run on the host, and the managers have not heard of its end.
    pub(super) fn has_unreported_writer(&self, volume: &str) -> bool {
        let started = self.containers.values().filter(|it| it.phase != Phase::Created);
        started.flat_map(|it| &it.uses).any(|it| it.is_writer && it.volume == volume)
    }

    pub(super) fn has_fault(&self, volume: &str) -> bool {
        self.faults.disk.is_some() || self.faults.behind.contains_key(volume)
    }

    pub(super) fn is_behind(&self, volume: &str, serial: u64) -> bool {
        self.faults.serials.get(volume).copied().unwrap_or(0) < serial
    }

    pub(super) fn check_serial(&mut self, volume: &str, serial: u64) -> Result<(), &'static str> {
        if !self.is_behind(volume, serial) {
            return Ok(());
        }
        self.faults.behind.insert(volume.to_owned(), serial);
        self.is_report_due = true;
        Err("its volume is older than its standby copy")
    }

    pub(super) fn check_readable(&mut self, volume: &str, serial: u64) -> Result<(), &'static str> {
        match self.faults.disk {
            Some(it) if it.fault != DiskFault::Full => Err("input/output error"),
            Some(_) | None => self.check_serial(volume, serial),
        }
    }

    /// Writes the host's faults into its description, and returns whether that has changed.
    pub(super) fn describe_faults(&self, description: &mut Description) -> bool {
        let before = description.clone();
        let HostFaults { disk, is_shutting_down, behind, .. } = &self.faults;
        let disks = self.volumes.keys().filter_map(|it| Some((it.clone(), (*disk)?))).collect();
        let state_disk = self.faults.state_disk;
        description.volume_faults =
            VolumeFaultReport { disks, state_disk, raft_log: None, behind: behind.clone() };
        let kind = match is_shutting_down {
            true => Some(DegradationKind::ShuttingDown),
            false => disk.map(|_| DegradationKind::Shortage),
        };
        if kind.is_some() || description.degraded == FAULT_TEXT {
            description.degraded = kind.map(|_| FAULT_TEXT.to_owned()).unwrap_or_default();
            description.degraded_kind = kind;
        }
        *description != before
    }
}

impl TestCluster {
    fn edit_host(&self, host: usize, edit: impl FnOnce(&mut Host)) {
        edit(&mut self.world().hosts[host]);
        self.world().hosts[host].is_report_due = true;
        self.changed.notify_one();
    }

    pub(super) fn break_disk(&self, host: usize, fault: DiskFault) {
        let since = self.env.clock.now();
        self.edit_host(host, |it| it.faults.disk = Some(FailedDiskProbe { fault, since }));
    }

    pub(super) fn repair(&self, host: usize) {
        let needs_repair = |it: &HostFaults| it.disk.is_some() || it.is_shutting_down;
        if needs_repair(&self.world().hosts[host].faults) {
            self.edit_host(host, |it| {
                (it.faults.disk, it.faults.is_shutting_down) = (None, false);
                it.leases.report.stopped_at = None;
            });
        }
    }

    /// Does what the daemon does before its host is switched off.
    pub(super) async fn shut_down(&self, host: usize) {
        if !self.is_on(host) || (0..HOSTS).all(|it| it == host || !self.is_on(it)) {
            return;
        }
        let clock = &self.env.clock;
        self.edit_host(host, |it| it.faults.is_shutting_down = true);
        clock.sleep(POLL_INTERVAL).await;
        self.edit_host(host, |it| {
            it.note_writers(clock.now());
            it.containers.values_mut().for_each(|it| it.phase = Phase::Killed);
            it.leases.report.stopped_at = Some(clock.now());
        });
        let has_volumes =
            || FailoverGroup::all(&self.view()).iter().any(|it| it.node == host_id(host));
        let handover = async {
            while has_volumes() || self.view().is_needed_for_failover(host_id(host)) {
                clock.sleep(POLL_INTERVAL).await;
            }
        };
        clock.timeout(Duration::from_secs(45), handover).await.ok();
        self.switch_off(host);
    }

    /// Reboots a host with half of the writes of its volume.
    pub(super) fn roll_back(&self, host: usize) {
        self.edit_host(host, |it| {
            let volume = it.volumes.get_mut(VOLUME).unwrap();
            // The oracle would miss the writes that the snapshot itself has destroyed.
            it.kept.push(volume.content);
            volume.content.writes /= 2;
            it.faults.serials.clear();
            it.containers.values_mut().for_each(|it| it.phase = Phase::Killed);
        });
    }
}

impl Operator {
    async fn must(&mut self, command: Command) {
        let outcome = self.step(Action::Plain(command)).await;
        assert_eq!(outcome, Ok(true), "{:#?}\n{:#?}", self.transcript, self.cluster.describe());
    }

    /// Waits for the first standby copy, and returns the hosts of the writer and of that copy.
    async fn await_standby(&mut self) -> (usize, usize) {
        self.must(Command::Wait).await;
        let view = self.cluster.view();
        let standby = view.claims.values().next().unwrap().standby.as_ref().unwrap().node;
        (writer(self), (0..HOSTS).find(|it| host_id(*it) == standby).unwrap())
    }

    fn has_alarm(&self, name: AlarmName) -> bool {
        self.alarms(&self.cluster.view()).iter().any(|it| it.name == name)
    }
}

#[test]
fn a_planned_handover_loses_no_write_and_leaves_no_copy() {
    let commands: [fn(usize) -> Command; 3] =
        [Command::Shutdown, Command::Drain, |host| Command::DiskFault(host, DiskFault::Full)];
    for command in commands {
        play(ServiceOption::Failover, async |mut operator| {
            operator.must(Command::EnableLeases).await;
            for _ in 0..4 {
                let (from, to) = operator.await_standby().await;
                operator.must(command(from)).await;
                assert_eq!(writer(&operator), to, "{:?}", command(from));
                assert!(!operator.has_alarm(AlarmName::FailedOver));
                operator.must(Command::HostOn(from)).await;
                operator.must(Command::Activate(from)).await;
            }
            operator.await_standby().await;
            assert!(operator.cluster.world().hosts.iter().all(|it| it.kept.is_empty()));
        });
    }
}

#[test]
fn a_volume_leaves_a_disk_that_hangs_or_fails() {
    for fault in [DiskFault::Hung, DiskFault::Failing] {
        play(ServiceOption::Failover, async |mut operator| {
            let (from, to) = operator.await_standby().await;
            operator.must(Command::DiskFault(from, fault)).await;
            assert_eq!(writer(&operator), to);
            assert!(operator.has_alarm(AlarmName::FailedOver));
            assert_ne!(operator.await_standby().await.1, from, "its disk is still broken");
        });
    }
}

#[test]
fn no_volume_is_ready_while_a_disk_of_its_standby_host_accepts_no_writes() {
    let breaks: [fn(&TestCluster, usize, DiskFault); 2] =
        [TestCluster::break_disk, |it, host, fault| {
            it.edit_host(host, |it| it.faults.state_disk = Some(fault));
        }];
    for (fault, break_disk) in DISK_FAULTS.into_iter().flat_map(|it| breaks.map(|how| (it, how))) {
        play(ServiceOption::Failover, async |mut operator| {
            let (from, _) = operator.await_standby().await;
            assert!(!operator.has_alarm(AlarmName::FailoverUnready));
            for host in (0..HOSTS).filter(|it| *it != from) {
                break_disk(&operator.cluster, host, fault);
            }
            operator.cluster.env.clock.sleep(Duration::from_secs(2)).await;
            assert!(operator.has_alarm(AlarmName::FailoverUnready), "{fault:?}");
            for host in 0..HOSTS {
                operator.cluster.repair(host);
                operator.cluster.edit_host(host, |it| it.faults.state_disk = None);
            }
            operator.await_standby().await;
            assert!(!operator.has_alarm(AlarmName::FailoverUnready), "{fault:?}");
        });
    }
}

#[test]
fn a_standby_host_whose_disk_hangs_or_fails_is_replaced_at_once() {
    for fault in [DiskFault::Hung, DiskFault::Failing] {
        play(ServiceOption::Failover, async |mut operator| {
            let (from, first) = operator.await_standby().await;
            // Such a host often takes no tasks either, which alone would leave the copy there.
            operator.cluster.edit_host(first, |it| it.faults.is_shutting_down = true);
            operator.cluster.break_disk(first, fault);
            operator.cluster.env.clock.sleep(Duration::from_secs(10)).await;
            let view = operator.cluster.view();
            let plan = FailoverGroup::all(&view)[0].readiness(view.clock).unwrap();
            assert!(![from, first].map(host_id).contains(&plan.to));
        });
    }
}

#[test]
fn full_hosts_do_not_hand_a_volume_back_and_forth() {
    play(ServiceOption::Failover, async |mut operator| {
        let (from, _) = operator.await_standby().await;
        (0..HOSTS).for_each(|host| operator.cluster.break_disk(host, DiskFault::Full));
        let running = operator.running();
        operator.must(Command::Wait).await;
        assert_eq!((writer(&operator), operator.running()), (from, running));
    });
}

#[test]
fn a_copy_does_not_age_while_the_disk_of_its_source_hangs() {
    play(ServiceOption::Failover, async |mut operator| {
        let (from, to) = operator.await_standby().await;
        operator.cluster.edit_host(to, |it| it.faults.is_shutting_down = true);
        operator.cluster.break_disk(from, DiskFault::Hung);
        for _ in 0..3 {
            operator.must(Command::Wait).await;
        }
        assert_eq!(writer(&operator), from, "no failover could follow its stop");
        operator.must(Command::HostOn(to)).await;
        assert_eq!(writer(&operator), to);
    });
}

#[test]
fn a_standby_copy_that_is_newer_than_its_source_takes_over() {
    play(ServiceOption::Failover, async |mut operator| {
        let (from, to) = operator.await_standby().await;
        operator.cluster.roll_back(from);
        operator.must(Command::Wait).await;
        assert_eq!(writer(&operator), to);
        assert!(operator.has_alarm(AlarmName::FailedOver));
    });
}

#[test]
fn a_standby_copy_that_is_newer_than_the_managers_know_takes_over_only_from_an_older_source() {
    for includes_source in [true, false] {
        play(ServiceOption::Failover, async |mut operator| {
            let (from, to) = operator.await_standby().await;
            let claim = operator.cluster.view().claims.values().next().unwrap().clone();
            let serials = operator.cluster.world().hosts[from].faults.serials.clone();
            operator.must(Command::Wait).await;
            if includes_source {
                operator.cluster.world().hosts[from].faults.serials = serials;
            }
            let change = Change::Put { object: Object::Claim(claim), expect: Precondition::Any };
            let store = operator.cluster.store();
            store.propose(None, vec![change], Duration::from_secs(5)).await.unwrap();
            operator.must(Command::Wait).await;
            assert_eq!(writer(&operator), if includes_source { to } else { from });
            assert_eq!(operator.has_alarm(AlarmName::FailedOver), includes_source);
        });
    }
}

#[test]
fn the_copy_on_a_former_standby_host_does_not_outdate_a_volume_that_was_added_since() {
    for keeps_failover in [true, false] {
        play(ServiceOption::Failover, async |mut operator| {
            let (from, former) = operator.await_standby().await;
            let other = (0..HOSTS).find(|it| ![from, former].contains(it)).unwrap();
            operator.must(Command::Drain(former)).await;
            assert_eq!(operator.await_standby().await, (from, other));
            operator.must(Command::Drain(other)).await;
            if !keeps_failover {
                operator.must(Command::Update("db", ServiceChange::NoFailover)).await;
                operator.must(Command::Redeploy).await;
            }
            operator.must(Command::Update("db", ServiceChange::Mount(("bb", Access::Write)))).await;
            let running = operator.running();
            operator.must(Command::Activate(former)).await;
            assert_eq!(operator.await_standby().await, (from, former));
            assert_eq!(operator.running(), running);
            let view = operator.cluster.view();
            let group = &FailoverGroup::all(&view)[0];
            assert!(group.volumes().len() == 2 && group.readiness(view.clock).is_ok());
        });
    }
}

#[test]
fn a_source_that_is_put_back_is_noticed_although_its_standby_host_has_just_changed() {
    play(ServiceOption::Failover, async |mut operator| {
        let (from, former) = operator.await_standby().await;
        let other = (0..HOSTS).find(|it| ![from, former].contains(it)).unwrap();
        operator.cluster.world().hosts[other].defect = Some(HostDefect::DiskFull);
        operator.must(Command::Drain(former)).await;
        operator.cluster.roll_back(from);
        operator.must(Command::Wait).await;
        assert!(operator.running().is_empty() && operator.has_alarm(AlarmName::DataBlocked));
    });
}

#[test]
fn without_failover_an_admin_chooses_between_a_snapshot_and_the_newer_copy() {
    for keeps_snapshot in [true, false] {
        play(ServiceOption::Once, async |mut operator| {
            let from = writer(&operator);
            let to = (from + 1) % HOSTS;
            let purpose = swarm_app::volumes::transfers::VolumeTransferMode::Copy;
            let copy = Action::Transfer {
                host: from,
                volume: VOLUME.to_owned(),
                to,
                purpose,
                every: Some("60"),
            };
            assert_eq!(operator.step(copy).await, Ok(true));
            let copied = operator.cluster.world().hosts[to].volumes[VOLUME].content;
            operator.cluster.roll_back(from);
            operator.must(Command::Wait).await;
            operator.must(Command::Wait).await;
            assert!(operator.running().is_empty() && operator.has_alarm(AlarmName::DataBlocked));
            assert_eq!(operator.cluster.world().hosts[to].volumes[VOLUME].content, copied);

            let chosen = if keeps_snapshot { from } else { to };
            if keeps_snapshot {
                // The oracle takes a command for a choice only if the volume changes its host or its history.
                let world = &mut *operator.cluster.world();
                let volume = world.hosts[from].volumes.get_mut(VOLUME).unwrap();
                let (former, standing) = (volume.content, super::oracle::Standing::Current);
                volume.content = world.oracle.begin(VOLUME, former.writes, standing);
                let replaced = super::oracle::Standing::ReplacedBy(volume.content.history);
                world.oracle.set_standing(former.history, replaced);
            }
            let choice = Action::Use(vec![format!("{}/{VOLUME}", host_name(chosen))]);
            assert_eq!(operator.step(choice).await, Ok(true), "{:#?}", operator.transcript);
            operator.must(Command::Wait).await;
            assert_eq!(writer(&operator), chosen);
        });
    }
}

/// A sequence with failover, in which disks fail and hosts are shut down, one at a time.
fn sequence_with_handovers(seed: u64) -> Vec<Command> {
    let random = &mut Random(seed ^ 0x5eed);
    let mut commands = vec![Command::EnableLeases];
    for command in sequence_with_failover(seed) {
        commands.push(command);
        let host = random.below(HOSTS);
        let fault = match random.below(8) {
            0 => Command::Shutdown(host),
            1 | 2 => Command::DiskFault(host, random.pick(&DISK_FAULTS)),
            _ => continue,
        };
        commands.extend([fault, Command::HostOn(host)]);
    }
    commands
}

#[test]
fn no_disk_fault_or_shutdown_loses_more_than_is_reported() {
    let count = if super::is_short_tier() { 8 } else { 30 };
    let seeds = chosen_seeds().unwrap_or(0..count);
    let least = (seeds.end - seeds.start) / 2;
    let successes = check_sequences(seeds, sequence_with_handovers);
    assert!(successes.get("failover") >= Some(&least), "volumes rarely fail over: {successes:?}");
}
