//! Automatic failover amid the operator's commands. The oracle accepts a loss of writes only if the failover was justified.
//!
//! Further hosts are lost meanwhile. A copy that takes over must be within the maximum age, and the loss that the cluster states
//! must cover the writes of a host that was cut off.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::volume::fault::DiskFault;
use swarm_domain::{Timestamp, VolumeClaim};
use swarm_state::View;

use super::check_sequences;
use super::commands::{Command, Random, sequence};
use super::hosts::{HOSTS, World, host_id};
use super::oracle::Standing;
use super::stack::{ServiceFile, ServiceMode, ServiceOption};

/// The seeds of the sequences with failover. Few of them reach one, so every tier plays all.
const SEEDS: std::ops::Range<u64> = 0..30;
/// The maximum age of a standby copy, which is the default for the interval of the labels and of the command.
const MAX_AGE: Duration = Duration::from_secs(60);
/// The stop grace period of all services.
const STOP_TIME: Duration = Duration::from_secs(10);

impl World {
    /// Judges the failovers that have happened since the last call, and lets tasks go on with their copies. Only here does
    /// the oracle believe a claim's record of a failover.
    pub(super) fn judge_failovers(&mut self, view: &View, now: Timestamp) {
        let mut copy_times = BTreeSet::new();
        for claim in view.claims.values() {
            let (Some(record), Some(switch)) = (&claim.last_failover, &claim.switch) else {
                continue;
            };
            if !self.failovers.insert((record.at, claim.volume.clone())) {
                continue;
            }
            let index = |node| (0..HOSTS).find(|host| host_id(*host) == node).unwrap();
            match self.judge_failover(claim, index(switch.from), index(claim.node), now) {
                Ok(as_of) => drop(copy_times.insert((claim.service.clone(), claim.slot, as_of))),
                Err(rule) => self.oracle.report(format!("{rule}: {}", claim.volume)),
            }
        }
        let slots: BTreeSet<_> =
            copy_times.iter().map(|(service, slot, _)| (service, slot)).collect();
        if slots.len() < copy_times.len() {
            self.oracle
                .report(format!("a task fails over to copies of different times: {copy_times:?}"));
        }
    }

    /// Returns the time of the copy to which a volume has failed over, or the rule that the failover has broken.
    fn judge_failover(
        &mut self,
        claim: &VolumeClaim,
        from: usize,
        to: usize,
        now: Timestamp,
    ) -> Result<Timestamp, &'static str> {
        let mut uses = self.hosts[from].running().flat_map(|(_, it)| &it.uses);
        let is_written = uses.any(|it| it.is_writer && it.volume == claim.volume);
        drop(uses);
        let source = &self.hosts[from];
        let ended_at = source.faults.last_writes.get(&claim.volume).copied().unwrap_or_default();
        let (last_acknowledged, last_write) = match source.off_since {
            // The managers cannot tell a host that is off from one that is cut off, and writes until it has stopped its tasks.
            Some(off_since) if source.has_unreported_writer(&claim.volume) => {
                let end = match source.leases.report.held.get(&claim.volume) {
                    Some(mode) => source.lease_end(*mode, &claim.volume),
                    None => Some(off_since.after(Timing::DEFAULT.fence_timeout + STOP_TIME)),
                };
                (off_since, end.ok_or("a volume fails over without a lease")?)
            }
            Some(_) => (ended_at, ended_at),
            None => match source.faults.disk.map(|it| (it.fault, it.since.min(ended_at))) {
                Some((DiskFault::Hung, since)) => (since, since),
                Some((_, since)) => (since, ended_at),
                None => (ended_at, ended_at),
            },
        };
        let may_lose_writes = source.off_since.is_some() || source.has_fault(&claim.volume);
        if is_written || now < last_write {
            return Err("a volume fails over while its task may still run");
        }
        let lost = self.hosts[from].history(&claim.volume);
        let copy = self.hosts[to]
            .volumes
            .get_mut(&claim.volume)
            .ok_or("a volume fails over to nothing")?;
        let as_of = copy.marker.map(|it| it.as_of).unwrap_or_default();
        if Some(copy.content.history) != lost {
            return Err("a volume fails over to other data");
        }
        let reported = claim.last_failover.as_ref().map_or(0, |it| it.missing_seconds());
        if reported == 0 {
            let is_complete = self.oracle.is_complete(copy.content);
            return is_complete.then_some(as_of).ok_or("a failover loses writes and reports none");
        }
        if !may_lose_writes {
            return Err("a volume loses writes by a failover from a host that works");
        }
        if last_acknowledged.since(as_of) > MAX_AGE {
            return Err("a volume fails over to a copy beyond the maximum age");
        }
        if last_write.since(as_of) > Duration::from_secs(reported) {
            return Err("a failover may lose more writes than it reports");
        }
        let former = copy.content;
        copy.content = self.oracle.begin(&claim.volume, former.writes, Standing::Current);
        self.oracle.set_standing(former.history, Standing::ReplacedBy(copy.content.history));
        self.hosts[to].kept.push(former);
        Ok(as_of)
    }
}

/// Gives the services of a stack file the option, if they are replicated and write to a volume.
pub(super) fn with_option(command: Command, option: ServiceOption) -> Command {
    let edited = |service: ServiceFile| {
        let is_fit =
            matches!(service.mode, ServiceMode::Replicas(_)) && service.has_written_volume();
        ServiceFile { option: if is_fit { Some(option) } else { service.option }, ..service }
    };
    match command {
        Command::Deploy(file) => Command::Deploy(file.into_iter().map(edited).collect()),
        other => other,
    }
}

/// The ordinary sequence of a seed, with failover by labels or by command, and with hosts that stay lost for a minute.
pub(super) fn sequence_with_failover(seed: u64) -> Vec<Command> {
    let random = &mut Random(!seed);
    let option =
        random.pick(&[ServiceOption::Failover, ServiceOption::Failover, ServiceOption::Once]);
    let mut commands = Vec::new();
    for command in sequence(seed) {
        let is_deploy = matches!(command, Command::Deploy(_));
        commands.push(with_option(command, option));
        let host = random.below(HOSTS);
        if is_deploy && option == ServiceOption::Once || random.below(16) == 0 {
            commands.push(Command::Failover(random.below(60), host));
        }
        if random.below(4) == 0 {
            // The loss often meets an update of the standby copy.
            let delay = Duration::from_millis(random.next() % 21_000);
            let [wait, off] = [Command::Wait, Command::HostOff(random.below(HOSTS))].map(Box::new);
            let back = (0..HOSTS).map(Command::HostOn);
            commands.extend([Command::Interrupted(wait, delay, off)].into_iter().chain(back));
        }
    }
    commands
}

/// The same with agents that enforce volume leases, and with hosts that are cut off from all others or only from the managers.
fn sequence_with_leases(seed: u64) -> Vec<Command> {
    fn vary(command: Command, random: &mut Random) -> Command {
        match (command, random.below(3)) {
            (Command::HostOff(host), 0) => Command::Partition(host),
            (Command::HostOff(host), 1) => Command::CutOffFromManagers(host),
            (Command::Interrupted(first, delay, second), _) => {
                Command::Interrupted(first, delay, Box::new(vary(*second, random)))
            }
            (other, _) => other,
        }
    }
    let random = &mut Random(seed);
    let commands = sequence_with_failover(seed).into_iter().map(|it| vary(it, random));
    std::iter::once(Command::EnableLeases).chain(commands).collect()
}

#[test]
fn a_volume_fails_over_only_once_its_lease_has_expired() {
    let successes = check_sequences(super::chosen_seeds().unwrap_or(SEEDS), sequence_with_leases);
    assert!(successes.get("failover") >= Some(&5), "volumes rarely fail over: {successes:?}");
}

#[test]
fn volumes_fail_over_only_to_recent_copies_and_after_fencing() {
    let seeds = super::chosen_seeds().unwrap_or(SEEDS);
    let count = seeds.end - seeds.start;
    let successes = check_sequences(seeds, sequence_with_failover);
    assert!(
        successes.get("failover") >= Some(&(count / 4)),
        "volumes rarely fail over: {successes:?}"
    );
}
