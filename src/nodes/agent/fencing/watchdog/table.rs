//! The state of a node's leases, and what each at-most-once task may do. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_domain::volume::lease::{ExpiredLease, FencingMode};
use swarm_domain::{NodeId, TaskId, Timestamp};
use swarm_env::Instant;
use swarm_wire::node::VolumeLeaseRequest;

use super::TICK;
use super::config::{LeasePeer, WatchdogConfig, WriterConfig};
use super::held::HeldLease;
use super::promises::Promises;
use crate::fencing::status::VolumeLeaseState;

/// The standby node is asked once less than this is left of the leader's renewal.
const RENEWAL_MARGIN: Duration = Duration::from_secs(6);
/// The time after an expiry that the daemon gets to pause a task through the engine, which then suspends the health check.
const PAUSE_DELAY: Duration = Duration::from_millis(800);

/// All that a watchdog knows. Its daemon keeps a copy, from which a new watchdog continues.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeLeaseTable {
    pub(crate) config: WatchdogConfig,
    held: BTreeMap<String, HeldLease>,
    promises: Promises,
    /// The standby copies that may take over, as of the last configuration.
    pub(crate) expired: BTreeMap<String, ExpiredLease>,
    pub(crate) writers: BTreeMap<TaskId, Writer>,
    /// Why the watchdog cannot listen for renewals.
    pub(super) listener_error: Option<String>,
}

/// What the containers of an at-most-once task may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WritePermit {
    /// They run, since no successor can start.
    Unlimited,
    /// They run, and the kernel drops their packets from this time on.
    Until(Instant),
    Paused,
    Killed,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Writer {
    pub(crate) permit: WritePermit,
    pub(crate) containers: BTreeSet<String>,
    /// Whether one of the containers has a process; `None` until the first one has been seen.
    pub(crate) has_process: Option<bool>,
    /// Why the task's deadline would not hold without the watchdog.
    pub(crate) error: Option<String>,
}

impl Writer {
    /// Records the result of `WriterContainers::enforce`.
    pub(super) fn record(&mut self, enforced: Result<bool, String>) {
        let has_process = enforced != Ok(false);
        if has_process || self.has_process.is_some() {
            self.has_process = Some(has_process);
        }
        self.error = enforced.err();
    }
}

impl VolumeLeaseTable {
    /// Applies a configuration, and returns the tasks that it no longer has.
    pub(crate) fn configure(
        &mut self,
        config: WatchdogConfig,
        now: Instant,
        time: Timestamp,
    ) -> BTreeMap<TaskId, Writer> {
        // A deadline that has passed unnoticed counts: a successor may have started since.
        self.advance(now);
        let is_first = self.config == WatchdogConfig::default();
        let before = std::mem::replace(&mut self.config, config);
        if is_first {
            let renewed_at = self.promises.inherit(time);
            self.assume_renewals(now, renewed_at);
        }
        let mut removed = std::mem::take(&mut self.writers);
        for (task, config) in &self.config.writers {
            let mut writer = removed.remove(task).unwrap_or_else(|| Writer {
                permit: WritePermit::Unlimited,
                containers: BTreeSet::new(),
                has_process: None,
                error: None,
            });
            writer.containers.extend(config.containers.iter().cloned());
            let was_leased = before.writers.get(task).is_some_and(|it| it.mode != config.mode);
            if was_leased && config.mode == FencingMode::Leader {
                // A session's assignments arrive before its first acknowledgement.
                writer.permit = match writer.permit {
                    WritePermit::Until(end) if end <= now => WritePermit::Killed,
                    WritePermit::Paused | WritePermit::Killed => WritePermit::Killed,
                    WritePermit::Unlimited | WritePermit::Until(_) => {
                        WritePermit::Until(now.after(config.timeout))
                    }
                };
            }
            self.writers.insert(*task, writer);
        }
        self.held.retain(|volume, _| self.config.held.contains_key(volume));
        self.advance(now);
        self.expired = self.promises.report(&self.config.granted, now, time);
        removed
    }

    /// Creates a table that follows one whose last renewal is known.
    pub(crate) fn after_renewal(recorded: Option<Timestamp>) -> Self {
        Self { promises: Promises::after_renewal(recorded), ..Self::default() }
    }

    /// Treats a lease as expired, because a pause has outlasted the watchdog that knew of it.
    pub(crate) fn assume_expiry(&mut self, volume: &str) {
        self.held.insert(volume.to_owned(), HeldLease::new(VolumeLeaseState::Expired));
    }

    /// Treats every granted lease as renewed, which an earlier process may have done a moment ago.
    pub(crate) fn assume_renewals(&mut self, now: Instant, time: Timestamp) {
        for volume in self.config.granted.keys() {
            self.promises.grant(volume, now, self.config.expiry, time);
        }
    }

    pub(crate) fn advance(&mut self, now: Instant) {
        let leader_until = self.leader_until();
        for volume in self.config.held.keys() {
            let writers = self.writers_of(volume).count();
            self.held.entry(volume.clone()).or_default().advance(now, leader_until, writers);
        }
        for (task, config) in &self.config.writers {
            let Some(before) = self.writers.get(task).map(|it| it.permit) else { continue };
            let permit = self.permit(config, before, now);
            self.writers.entry(*task).and_modify(|it| it.permit = permit);
        }
    }

    fn permit(&self, writer: &WriterConfig, before: WritePermit, now: Instant) -> WritePermit {
        match writer.mode {
            _ if before == WritePermit::Killed || writer.must_be_killed => WritePermit::Killed,
            FencingMode::NoSuccessor => WritePermit::Unlimited,
            FencingMode::Leader if self.config.suspended_at.is_some() => WritePermit::Unlimited,
            FencingMode::Leader => {
                let renewed = WritePermit::Until(self.config.acked_at.after(writer.timeout));
                match renewed.max(before) {
                    WritePermit::Until(end) if now < end => WritePermit::Until(end),
                    _ => WritePermit::Killed,
                }
            }
            FencingMode::Standby(_) => {
                let end = |volume: &String| self.held.get(volume).map(|it| it.valid_until);
                match writer.volumes.iter().map(end).min().flatten() {
                    Some(end) if now < end.after(PAUSE_DELAY) => WritePermit::Until(end),
                    _ => WritePermit::Paused,
                }
            }
        }
    }

    const fn leader_until(&self) -> Instant {
        self.config.acked_at.after(self.config.lease)
    }

    fn is_leader_late(&self, now: Instant) -> bool {
        self.leader_until().since(now) < RENEWAL_MARGIN
    }

    fn writers_of(&self, volume: &str) -> impl Iterator<Item = &Writer> {
        let tasks = self.config.writers.iter().filter(move |(_, it)| it.volumes.contains(volume));
        tasks.filter_map(|(task, _)| self.writers.get(task))
    }

    /// What the watchdog is unable to do, if anything.
    pub(crate) fn error(&self) -> Option<String> {
        let listener = self.listener_error.iter().filter(|_| self.config.listener.is_some());
        let listener = listener.map(|it| format!("cannot renew the leases of volumes at {it}"));
        let writers = self
            .writers
            .iter()
            .filter_map(|(task, it)| Some(format!("task {task}: {}", it.error.as_ref()?)));
        listener.chain(writers).next()
    }

    /// The state of a volume's lease, if a standby node takes part in it.
    pub(crate) fn state_of(&self, volume: &str) -> Option<VolumeLeaseState> {
        self.held.get(volume).map(|it| it.state)
    }

    /// The standby copies whose sources may be writing, or may be allowed to at any moment.
    pub(crate) fn promised(&self, now: Instant) -> BTreeSet<String> {
        let mut promised = self.promises.outstanding(now);
        promised.extend(self.config.granted.keys().cloned());
        promised
    }

    /// The time after which the deadlines must be checked again; `idle` while none is near.
    pub(crate) fn check_interval(&self, now: Instant, idle: Duration) -> Duration {
        let is_near = |it: &Writer| match it.permit {
            WritePermit::Until(end) => end.since(now) < RENEWAL_MARGIN,
            WritePermit::Paused => true,
            WritePermit::Unlimited | WritePermit::Killed => false,
        };
        let has_deadline = self.writers.values().any(|it| it.permit != WritePermit::Unlimited)
            || !self.held.is_empty()
            || !self.promised(now).is_empty();
        match has_deadline {
            true if self.writers.values().any(is_near) => TICK,
            true => idle,
            false => Duration::MAX,
        }
    }

    /// The requests to send to standby nodes. A lease whose writers have ended is left to expire, so that they can be replaced.
    pub(super) fn due_renewals(&self, now: Instant) -> BTreeMap<LeasePeer, VolumeLeaseRequest> {
        let release = self.config.is_releasing;
        let mut requests = BTreeMap::new();
        for (volume, standby) in &self.config.held {
            let has_expired = self.state_of(volume) >= Some(VolumeLeaseState::Expired);
            let is_in_use = self.writers_of(volume).any(|it| it.has_process != Some(false));
            let is_due = match release {
                true => has_expired,
                false => is_in_use && (has_expired || self.is_leader_late(now)),
            };
            if is_due {
                let empty = || VolumeLeaseRequest { volumes: Vec::new(), release };
                requests.entry(*standby).or_insert_with(empty).volumes.push(volume.clone());
            }
        }
        requests
    }

    /// Records a standby node's renewal, which counts from the time of the request.
    pub(super) fn renew(&mut self, volume: &str, by: NodeId, asked_at: Instant, now: Instant) {
        self.advance(now);
        let is_standby = self.config.held.get(volume).is_some_and(|it| it.node == by);
        if let Some(lease) = self.held.get_mut(volume).filter(|_| is_standby) {
            lease.grant(asked_at.after(self.config.lease), now);
        }
    }

    /// Returns the volumes whose leases this node renews for a source.
    pub(super) fn grant(
        &mut self,
        source: NodeId,
        request: VolumeLeaseRequest,
        now: Instant,
        time: Timestamp,
    ) -> Vec<String> {
        let VolumeLeaseRequest { mut volumes, release } = request;
        volumes.retain(|it| self.config.granted.get(it).is_some_and(|it| it.source.node == source));
        if release {
            volumes.drain(..).for_each(|volume| self.promises.release(&volume, now));
        }
        volumes.retain(|volume| self.promises.grant(volume, now, self.config.expiry, time));
        volumes
    }
}

#[cfg(test)]
mod tests;
