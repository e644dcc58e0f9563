//! Decides which targets are probed next, and what the results say about them. This module does no I/O.
//!
//! Each reason to probe has a limit per round, above which its targets take turns, so that a node's cost does not grow with the
//! cluster. An idle node that has a manager probes only gateways, because the managers report tasks that fail.
//!
//! With more than 8 peers (4 if only some networks are encrypted, 64 without a manager), a node probes often only the suspects
//! and the peers to which it has connected in the last 10 s. Its first connections to another dead host may then fail for 3 s,
//! and so may those to a task that ends within 10 s of its node's daemon. Each further 64 targets add a second.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use swarm_domain::NodeId;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::connectivity::{ConnectivityFailures, OverlayPath};
use swarm_env::Instant;

use super::targets::{ProbeAddresses, ProbeGroup, ProbeTargets};
use crate::ProbeOutcome;
use crate::connectivity::routing::{PeerLiveness, ProbeResults, ProbeTarget};

pub(super) const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How long a probe is repeated before its target counts as silent.
pub(super) const TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a gateway may take to respond before its node is probed in its other networks, too.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(256);
/// A timeout that is noticed this much too late shows that this node has stalled, and says nothing about the target.
const MAX_LATENESS: Duration = Duration::from_millis(750);
/// The silences after which a gateway is dead, is reported to the managers, and is gone.
const DEAD_AFTER: Duration = Duration::from_secs(4);
const REPORTED_AFTER: Duration = Duration::from_secs(10);
const GONE_AFTER: Duration = Duration::from_secs(12);

/// The number of paths up to which an idle node probes all in each round. With more, it probes one.
const MAX_IDLE_PATHS: usize = 8;
/// The number of paths above which probing all targets in turn would take too long to be of use.
const MAX_SWEPT_PATHS: usize = 64;
const PROBES_PER_REASON: usize = 64;
const MAX_CONCURRENT_PROBES: usize = 512;
/// Long lists of targets are made anew only once in this many rounds.
const ROUNDS_PER_LONG_LIST: usize = 4;

#[derive(Debug, Default)]
pub(super) struct ProbeSchedule {
    node: NodeId,
    targets: ProbeTargets,
    /// The nodes that the managers do not hear.
    suspects: BTreeSet<NodeId>,
    round: usize,
    due: BTreeSet<ProbeTarget>,
    /// The start of each probe that is under way.
    running: BTreeMap<ProbeTarget, Instant>,
    failing: BTreeMap<ProbeTarget, Silence>,
    /// The gateways of suspects that have responded since the managers marked them.
    confirmed: BTreeSet<ProbeTarget>,
    /// The gateways that have ever responded. Another one may be in a network that is still being set up, or behind a firewall
    /// that drops only the probes.
    established: BTreeSet<ProbeTarget>,
    /// When any gateway last responded.
    last_response: Instant,
}

/// The time that a target's consecutive failed probes cover.
#[derive(Clone, Copy, Debug)]
struct Silence {
    since: Instant,
    length: Duration,
    /// Whether the fault is known to be the target's, and not this node's own.
    is_certain: bool,
}

impl ProbeSchedule {
    pub(super) fn new(node: NodeId) -> Self {
        // The nodes of a cluster begin their turns with different targets.
        let [.., high, low] = node.low_bytes();
        Self { node, round: u16::from_be_bytes([high, low]).into(), ..Self::default() }
    }

    /// Whether changed assignments are worth a new list of targets in this round.
    pub(super) fn accepts_targets(&self) -> bool {
        self.targets.paths.len() <= MAX_SWEPT_PATHS
            || self.round.is_multiple_of(ROUNDS_PER_LONG_LIST)
    }

    pub(super) fn set_targets(&mut self, targets: ProbeTargets) {
        self.failing.retain(|it, _| targets.all.contains_key(it));
        self.established.retain(|it| targets.all.contains_key(it));
        self.targets = targets;
    }

    /// New suspects are probed at once.
    pub(super) fn set_suspects(&mut self, suspects: BTreeSet<NodeId>) {
        let added = suspects.difference(&self.suspects);
        self.due.extend(added.flat_map(|node| self.targets.on_node(*node)));
        self.confirmed.retain(|it| suspects.contains(&it.node));
        self.suspects = suspects;
    }

    /// Chooses the targets of a round. `in_use` returns the addresses to which this node has lately connected.
    pub(super) fn begin_round(&mut self, in_use: impl FnOnce() -> BTreeSet<Ipv4Addr>) {
        self.round += 1;
        let (targets, round) = (&self.targets, self.round);
        if targets.paths.is_empty() && self.failing.is_empty() {
            return;
        }
        let count = if targets.paths.len() <= MAX_IDLE_PATHS { MAX_IDLE_PATHS } else { 1 };
        for path in in_turn(&targets.paths, round, count) {
            let visit = round / targets.paths.len().div_ceil(count);
            self.due.extend(in_turn(targets.members(ProbeGroup::Gateways(path)), visit, 1));
        }
        let in_use = in_use();
        let used = || in_use.iter().filter_map(|it| targets.by_address.get(it).copied());
        let suspected = || self.suspects.iter().flat_map(|node| targets.on_node(*node));
        let failing = || self.failing.keys().filter(|it| !self.is_behind_silent_gateway(it));
        let groups: BTreeSet<_> = failing().filter_map(|it| targets.group_of(it)).collect();
        let reasons: [BTreeSet<ProbeTarget>; 6] = [
            used().map(ProbeTarget::gateway).collect(),
            used().collect(),
            suspected().map(ProbeTarget::gateway).collect(),
            suspected().collect(),
            failing().copied().collect(),
            groups.into_iter().flat_map(|it| targets.members(it)).copied().collect(),
        ];
        for wanted in reasons {
            self.due.extend(in_turn(&Vec::from_iter(wanted), round, PROBES_PER_REASON));
        }
    }

    /// Adds the targets that are not in use to the round, because no manager reports their failures.
    pub(super) fn sweep(&mut self) {
        if self.targets.paths.len() > MAX_SWEPT_PATHS {
            return;
        }
        let (tasks, gateways): (Vec<ProbeTarget>, Vec<ProbeTarget>) =
            self.targets.all.keys().copied().partition(|it| it.task.is_some());
        for wanted in [tasks, gateways] {
            self.due.extend(in_turn(&wanted, self.round, PROBES_PER_REASON));
        }
    }

    /// Probes the nodes whose response is overdue in all their networks.
    pub(super) fn hedge(&mut self) {
        let gateways = self.running.keys().filter(|it| it.task.is_none());
        let overdue = gateways.filter(|it| !self.failing.contains_key(it));
        for group in overdue.filter_map(|it| self.targets.group_of(it)) {
            self.due.extend(self.targets.members(group));
        }
    }

    /// Returns the probes to start now. The caller must record the outcome of each.
    pub(super) fn start_due(&mut self, now: Instant) -> Vec<(ProbeTarget, ProbeAddresses)> {
        let (gateways, tasks): (Vec<ProbeTarget>, Vec<ProbeTarget>) =
            std::mem::take(&mut self.due).into_iter().partition(|it| it.task.is_none());
        let mut started = Vec::new();
        for target in gateways.into_iter().chain(tasks) {
            let Some((_, addresses)) = self.targets.all.get(&target) else { continue };
            if self.running.contains_key(&target) || self.is_behind_silent_gateway(&target) {
                continue;
            }
            if self.running.len() < MAX_CONCURRENT_PROBES {
                self.running.insert(target, now);
                started.push((target, *addresses));
            } else {
                self.due.insert(target);
            }
        }
        started
    }

    pub(super) fn record(&mut self, target: ProbeTarget, outcome: ProbeOutcome, now: Instant) {
        let started = self.running.remove(&target);
        let Some(started) = started.filter(|_| self.targets.all.contains_key(&target)) else {
            return;
        };
        match outcome {
            ProbeOutcome::Response => self.record_response(target, now),
            ProbeOutcome::NoResponse if now.since(started) > TIMEOUT + MAX_LATENESS => {
                self.due.insert(target);
            }
            ProbeOutcome::NoResponse => self.record_failure(target, started, now),
            ProbeOutcome::NotSent => {}
        }
    }

    fn record_response(&mut self, target: ProbeTarget, now: Instant) {
        let has_returned = self.failing.remove(&target).is_some();
        if target.task.is_some() {
            return;
        }
        self.last_response = now;
        self.established.insert(target);
        if self.suspects.contains(&target.node) {
            self.confirmed.insert(target);
        }
        if has_returned {
            self.due.extend(self.targets.tasks_behind(target));
        }
    }

    fn record_failure(&mut self, target: ProbeTarget, started: Instant, now: Instant) {
        let first = Silence { since: started, length: Duration::ZERO, is_certain: false };
        let silence = self.failing.entry(target).or_insert(first);
        silence.length = now.since(silence.since);
        if target.task.is_some() {
            return;
        }
        // A node that has several peers and reaches none doubts itself.
        let reaches_others = self.last_response > started
            || self.targets.paths.iter().all(|it| it.node == target.node);
        silence.is_certain |=
            silence.length >= GONE_AFTER && reaches_others && self.established.contains(&target);
        if silence.length < DEAD_AFTER {
            self.due.insert(target);
        }
        // The host may restart without its tasks, so each of them must respond again.
        for task in self.targets.tasks_behind(target) {
            self.failing.entry(task).or_insert(first);
        }
    }

    fn is_behind_silent_gateway(&self, target: &ProbeTarget) -> bool {
        target.task.is_some() && self.failing.contains_key(&target.gateway())
    }

    pub(super) fn liveness(&self) -> ProbeResults {
        let verdict = |target: &ProbeTarget, silence: &Silence| {
            let is_certain = silence.is_certain || self.suspects.contains(&target.node);
            if target.task.is_some() || !is_certain || silence.length < DEAD_AFTER {
                PeerLiveness::Silent
            } else if silence.length < GONE_AFTER {
                PeerLiveness::Dead
            } else {
                PeerLiveness::Gone
            }
        };
        // A node that has just come back may be told that it is suspect itself.
        let own = self.suspects.get(&self.node).into_iter();
        let own = own.flat_map(|node| self.targets.on_node(*node)).map(ProbeTarget::gateway);
        let confirmed = self.confirmed.iter().filter(|it| !self.failing.contains_key(it));
        let alive = confirmed.copied().chain(own).map(|it| (it, PeerLiveness::Alive));
        alive
            .chain(self.failing.iter().map(|(it, silence)| (*it, verdict(it, silence))))
            .collect_map()
    }

    /// The paths that have long been silent in all their networks.
    pub(super) fn failed_paths(&self) -> Vec<OverlayPath> {
        let is_lasting =
            |it: &ProbeTarget| self.failing.get(it).is_some_and(|it| it.length >= REPORTED_AFTER);
        let gateways = self.failing.keys().filter(|it| it.task.is_none());
        let groups: BTreeSet<_> = gateways.filter_map(|it| self.targets.group_of(it)).collect();
        let failed = groups.into_iter().filter_map(|group| match group {
            ProbeGroup::Gateways(path) => {
                self.targets.members(group).iter().all(is_lasting).then_some(path)
            }
            ProbeGroup::Tasks(..) => None,
        });
        failed.take(ConnectivityFailures::MAX_PEERS).collect()
    }
}

/// Returns up to `count` items, which follow those of the previous turn.
fn in_turn<T: Copy>(items: &[T], turn: usize, count: usize) -> impl Iterator<Item = T> {
    let (earlier, later) = items.split_at(turn.wrapping_mul(count) % items.len().max(1));
    later.iter().chain(earlier).copied().take(count)
}

#[cfg(test)]
mod tests;
