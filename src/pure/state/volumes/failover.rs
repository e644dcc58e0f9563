//! Decides the automatic failover of volumes: where their standby copy is, when it is updated, and whether and when it
//! takes the place of the copy on a lost node. A node that is up gives its volumes away in a `handover`.
//!
//! The volumes of a [`VolumeGroup`] have their standby copies on one node and of one point in time, and fail over together.
//! The decision moves only the data. The planner's fence (`planner/nodes/fence`) also holds back the next task of each slot.
//!
//! A copy does not age while the service is stopped, while its disk accepts no writes, or during a power failure of the whole
//! cluster from which its host does not return. A program that confirms writes before it flushes them goes on doing so while its
//! disk hangs, so the reported loss lasts until the service was stopped. `volume inspect` shows the bound of a loss as
//! `Failover.MaxMissingSeconds`.

mod attempts;
mod fencing;
mod first_copy;
mod handover;
mod obstacle;
mod readiness;
mod standby_node;
mod withdrawal;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use self::attempts::{StandbyAttempts, StandbyUpdate};
pub use self::handover::HandoverCause;
pub use self::obstacle::FailoverObstacle;
use swarm_domain::node::{Reachability, UnreachableReason};
use swarm_domain::task::Slot;
use swarm_domain::volume::claim::{StandbyCopy, VolumeExistenceCertainty};
use swarm_domain::volume::failover::{FailoverPolicy, seconds_rounded_up};
use swarm_domain::volume::fault::VolumeFault;
use swarm_domain::volume::mount::NodeBoundVolume;
use swarm_domain::{Format, Node, NodeId, ServiceSpec, Timestamp, VolumeClaim};

use super::copies::CurrentVolumeCopy;
use super::group::{VolumeGroup, VolumeGroupMember};
use super::lineage::ClaimUncertainty;
use crate::State;

/// How long a volume waits for a host that was shut down before its standby copy had the last writes.
const REBOOT_GRACE: Duration = Duration::from_secs(300);

/// The volumes of one node that fail over together.
#[derive(Clone, Debug)]
pub struct FailoverGroup<'a> {
    state: &'a State,
    group: VolumeGroup,
    pub node: NodeId,
}

/// What the leader does next for a group of volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverStep {
    /// Nothing is to be done now.
    Wait,
    /// Keep the standby copies on this node from now on.
    SetStandby(NodeId),
    /// Stop updating the standby copies, because nobody asks for failover any more.
    RemoveStandby,
    /// Let the writers run without a lease, because the standby copies could not take over.
    WithdrawStandby,
    /// Let the standby node take part in the lease again.
    ReinstateStandby,
    /// Send the changes to the standby node, or to a node that is to replace it.
    UpdateStandby(StandbyUpdate),
    /// Have the node stop the writers, so that the standby copies can take over.
    StopWriters(VolumeFault),
    /// Make the standby copies the current ones.
    FailOver(FailoverPlan),
}

/// A failover that is possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverPlan {
    /// The node that has the standby copies.
    pub to: NodeId,
    /// The point in time whose data the standby copies have.
    pub copied: Timestamp,
    /// When the writers ended or their disk failed, if that is known. Otherwise, when their node was found to be down or last
    /// reached the standby node; the present time if it is up or was removed.
    pub lost_at: Timestamp,
    /// The time by which all writers on the lost node have certainly stopped.
    pub fenced_at: Timestamp,
    /// For how long the lost node must have been absent while the leader and the standby node were there.
    pub delay: Duration,
    /// The earliest time of the failover; `None` while a handover waits for the writers to stop, or for their last writes.
    pub not_before: Option<Timestamp>,
    /// Whether the standby copies have every write.
    pub is_lossless: bool,
}

impl FailoverPlan {
    /// The length of the period that includes all writes that the failover would lose, in seconds and rounded up.
    pub fn missing_seconds(&self) -> u64 {
        seconds_rounded_up(self.fenced_at.since(self.copied))
    }

    fn is_due(&self, now: Timestamp) -> bool {
        self.not_before.is_some_and(|at| at <= now)
    }
}

fn labelled_policy(spec: &ServiceSpec) -> Option<FailoverPolicy> {
    FailoverPolicy::of(spec).ok().flatten()
}

impl<'a> FailoverGroup<'a> {
    /// Returns the groups for which failover is requested, or whose standby copies are left from such a request.
    pub fn all(state: &'a State) -> Vec<Self> {
        let is_candidate = |claim: &&Arc<VolumeClaim>| {
            let spec = state.service_named(&claim.service).and_then(|it| state.current_spec(it));
            claim.failover.is_some()
                || claim.standby.as_ref().is_some_and(|it| it.is_for_failover)
                || spec.is_some_and(|it| labelled_policy(it).is_some())
        };
        let mut groups: Vec<Self> = Vec::new();
        for claim in state.claims.values().filter(is_candidate) {
            if !groups.iter().any(|it| it.node == claim.node && it.has(&claim.volume)) {
                groups.extend(Self::of(state, claim.node, &claim.volume));
            }
        }
        groups
    }

    /// Returns the group of a node's volume; `None` if no service has its data there.
    pub fn of(state: &'a State, node: NodeId, volume: &str) -> Option<Self> {
        let copy = state.data().claimed_copy(node, volume)?;
        Some(Self { state, group: VolumeGroup::of(state.data(), vec![copy]), node })
    }

    /// The current copies of the group's volumes; there is at least one.
    pub fn copies(&self) -> &[CurrentVolumeCopy] {
        &self.group.copies
    }

    /// The service replicas that use the group's volumes.
    pub fn members(&self) -> &[VolumeGroupMember] {
        &self.group.members
    }

    pub fn claims(&self) -> impl Iterator<Item = &Arc<VolumeClaim>> {
        self.copies().iter().flat_map(CurrentVolumeCopy::claims)
    }

    pub fn volumes(&self) -> BTreeSet<&str> {
        self.copies().iter().map(CurrentVolumeCopy::volume).collect()
    }

    fn has(&self, volume: &str) -> bool {
        self.copies().iter().any(|it| it.volume() == volume)
    }

    fn is_written_through(&self, volumes: &[NodeBoundVolume]) -> bool {
        volumes.iter().any(|it| it.tie.is_writer() && self.has(&it.name))
    }

    fn writers(&self) -> impl Iterator<Item = &VolumeGroupMember> {
        self.members().iter().filter(|it| self.is_written_through(&it.volumes))
    }

    /// The group's policy: that of `volume copy --failover`, or else the strictest one in its writers' labels.
    pub fn policy(&self) -> Option<FailoverPolicy> {
        let of_labels = self.writers().filter_map(|it| labelled_policy(&it.spec));
        let of_command = self.claims().find_map(|it| it.failover);
        of_command.or_else(|| of_labels.reduce(FailoverPolicy::strictest))
    }

    /// The name of a service whose labels request failover for the group.
    pub fn labelled_service(&self) -> Option<&str> {
        let labelled = self.writers().find(|it| labelled_policy(&it.spec).is_some());
        labelled.map(|it| it.service.name.as_str())
    }

    /// The standby copy of one of the group's volumes, if it is kept for failover.
    pub fn standby(&self) -> Option<&StandbyCopy> {
        self.claims().filter_map(|it| it.standby.as_ref()).find(|it| it.is_for_failover)
    }

    /// The point in time of the standby copies; `None` unless all volumes have one of the same time on the same node.
    pub fn copied(&self) -> Option<Timestamp> {
        let first = self.standby().filter(|it| it.copied > Timestamp::default())?;
        let is_same = |it: &StandbyCopy| (it.node, it.copied) == (first.node, first.copied);
        self.claims().all(|it| it.standby.as_ref().is_some_and(is_same)).then_some(first.copied)
    }

    /// Whether the node with the current copies is down or was removed.
    pub fn is_lost(&self) -> bool {
        self.state.node(self.node).is_none_or(|it| down_since(it).is_some())
    }

    /// Whether the volumes are not ready for standby copies: they are yet to be created, or are being moved or restored.
    pub fn is_in_transition(&self) -> bool {
        let is_new = |it: &CurrentVolumeCopy| it.presence() == VolumeExistenceCertainty::Reserved;
        self.copies().iter().any(|it| is_new(it) || it.is_in_maintenance())
    }

    /// Returns why one of the volumes may have a newer copy than the group's, after a restore of the cluster.
    pub fn uncertainty(&self) -> Option<ClaimUncertainty> {
        self.copies().iter().find_map(|copy| self.state.data().uncertainty(copy))
    }

    /// Decides what the leader does next.
    pub fn next_step(&self, attempts: &StandbyAttempts, now: Timestamp) -> FailoverStep {
        if self.is_in_transition() {
            return FailoverStep::Wait;
        }
        if self.uncertainty().is_some() {
            return FailoverStep::Wait;
        }
        if let Some(step) = self.failover_step(now) {
            return step;
        }
        let Some(policy) = self.policy() else {
            return self.standby().map_or(FailoverStep::Wait, |_| FailoverStep::RemoveStandby);
        };
        let Some(node) = self.choose_standby_node(policy, attempts, now) else {
            return FailoverStep::Wait;
        };
        if self.claims().any(|it| it.standby != Some(standby_on(it, node, policy))) {
            return FailoverStep::SetStandby(node.id);
        }
        if let Some(step) = self.withdrawal_step(node, policy, now) {
            return step;
        }
        if attempts.is_unfit(node.id)
            && let Some(other) = self.best_standby_node(attempts, Some(node.id))
        {
            let update =
                StandbyUpdate { to: other.id, pulls_images: true, replaces: Some(node.id) };
            return FailoverStep::UpdateStandby(update);
        }
        if node.status.reachability != Reachability::Reachable
            || node.is_shutting_down()
            || self.awaits_superseded_marker(node)
        {
            return FailoverStep::Wait;
        }
        let update = attempts.update_of(node.id, now);
        if self.awaits_last_writes() {
            // The service is down meanwhile. Its task will pull what is missing.
            return FailoverStep::UpdateStandby(StandbyUpdate { pulls_images: false, ..update });
        }
        // A copy from the future is due too: the leader's clock was set back.
        let is_due = self.copied().map_or_else(
            || !self.is_initializing(now),
            |at| now.since(at).max(at.since(now)) >= policy.every,
        );
        if is_due && !self.has_last_writes() {
            return FailoverStep::UpdateStandby(update);
        }
        FailoverStep::Wait
    }

    /// Returns the step for volumes that must leave their node; `None` if their standby copies are kept up as usual.
    fn failover_step(&self, now: Timestamp) -> Option<FailoverStep> {
        let cause = self.handover_cause();
        if !self.is_lost() && cause.is_none() {
            return None;
        }
        match (self.plan(now), cause) {
            (Ok(plan), _) if plan.is_due(now) => Some(FailoverStep::FailOver(plan)),
            (Ok(_), Some(HandoverCause::Fault(fault))) if self.has_writing_task() => {
                Some(FailoverStep::StopWriters(fault))
            }
            (_, Some(cause)) if cause.allows_updates() => None,
            (_, Some(_) | None) => Some(FailoverStep::Wait),
        }
    }

    /// Whether a node has an earlier copy of the same data that it is about to mark as superseded. Until then, an update would
    /// keep that copy under another name.
    fn awaits_superseded_marker(&self, node: &Node) -> bool {
        let data = self.state.data();
        self.copies().iter().any(|copy| {
            let earlier = data.superseded(node.id, copy.volume());
            let reported = data.reported(node.id, copy.volume());
            earlier.is_some_and(|it| it.data_set.is_some() && it.data_set == copy.data_set())
                && reported.is_some_and(|it| it.marker.is_none() && !it.empty)
        })
    }

    /// Plans the failover of the group. While its node is up, the result tells what a loss at this moment would lead to.
    pub fn plan(&self, now: Timestamp) -> Result<FailoverPlan, FailoverObstacle> {
        let policy = self.policy().filter(|_| !self.members().is_empty());
        let policy = policy.ok_or(FailoverObstacle::NotRequested)?;
        self.check_services()?;
        if let Some(uncertainty) = self.uncertainty() {
            return Err(FailoverObstacle::Uncertain(uncertainty.text(self.state)));
        }
        let standby = self.standby().ok_or_else(|| self.why_no_standby_node())?;
        let to = self.state.node(standby.node).filter(|it| down_since(it).is_none());
        let to = to.ok_or_else(|| FailoverObstacle::StandbyLost(standby.host.clone()))?;
        self.check_standby_node(to).map_err(FailoverObstacle::UnsuitableStandby)?;
        let copied = self.copied().filter(|_| self.has_copies_on(to.id));
        let copied = copied.ok_or_else(|| FailoverObstacle::NoCopy(to.title()))?;
        let plan = self.schedule(to, copied, now)?;
        let age = self.copy_age(copied, plan.lost_at);
        if age > policy.max_age {
            return Err(FailoverObstacle::TooOld {
                host: to.title(),
                age,
                max_age: policy.max_age,
            });
        }
        // A node that is up stops its writers on request, without a lease.
        let needs_lease = self.has_writing_task() && self.handover_cause().is_none();
        if standby.is_withdrawn && needs_lease && self.state.node(self.node).is_some() {
            return Err(FailoverObstacle::Withdrawn(to.title()));
        }
        Ok(plan)
    }

    /// The age of the standby copies at a time. They do not age while nobody can write.
    fn copy_age(&self, copied: Timestamp, at: Timestamp) -> Duration {
        let ends = self.disks_dead_since().into_iter().chain(self.writers_ended_at());
        ends.fold(at, Timestamp::min).since(copied)
    }

    /// Since when no disk of the volumes has completed a write, according to the last report of their node.
    fn disks_dead_since(&self) -> Option<Timestamp> {
        let probes = self.copies().iter().map(|it| self.state.data().dead_disk(it));
        probes.collect::<Option<Vec<_>>>()?.into_iter().map(|it| it.since).max()
    }

    /// Determines the times of a failover to the node `to`.
    fn schedule(
        &self,
        to: &Node,
        copied: Timestamp,
        now: Timestamp,
    ) -> Result<FailoverPlan, FailoverObstacle> {
        let is_lossless = self.has_last_writes();
        let ended_at = if is_lossless { Some(copied) } else { self.writers_ended_at() };
        // Without the last writes, the loss is never stated as none.
        let least = if is_lossless { copied } else { copied.after(Duration::from_secs(1)) };
        let last_write = |bound: Timestamp| ended_at.map_or(bound, |at| at.min(bound)).max(least);
        let at_once = FailoverPlan {
            to: to.id,
            copied,
            lost_at: last_write(now),
            fenced_at: last_write(now),
            delay: Duration::ZERO,
            not_before: Some(Timestamp::default()),
            is_lossless,
        };
        // Removing a node is the user's statement that it is switched off.
        let Some(source) = self.state.node(self.node) else { return Ok(at_once) };
        if let Some(cause) = self.handover_cause() {
            // A program that confirms writes before it flushes them goes on doing so until it is stopped.
            let lost_at = last_write(self.disks_dead_since().unwrap_or(now));
            let not_before = self.handover_time(source, cause);
            return Ok(FailoverPlan { lost_at, not_before, ..at_once });
        }
        if is_lossless {
            return Ok(at_once);
        }
        let down_since = down_since(source).unwrap_or(now);
        let fencing = self.fencing(source, to)?;
        let renewed_at = fencing.renewed_at.min(now);
        // An earlier release forgets its renewals when its host reboots.
        let unheard_since =
            source.status.unheard_since.filter(|_| to.agent_supports(Format::OUTAGE_TIMES));
        let lost_at = unheard_since.unwrap_or(down_since).max(renewed_at);
        let is_rebooting = source.status.reason() == Some(UnreachableReason::Left)
            && source.writers_stopped_at().is_some()
            && !self.has_writing_task();
        let delay = if is_rebooting { fencing.delay.max(REBOOT_GRACE) } else { fencing.delay };
        Ok(FailoverPlan {
            lost_at: last_write(lost_at),
            fenced_at: last_write(lost_at.after(fencing.delay)),
            delay,
            // While the standby node was away too, the fault may have been the managers' own.
            not_before: Some(down_since.max(renewed_at).max(to.status.since).after(delay)),
            ..at_once
        })
    }

    /// Checks that the group's services can leave their node, and that a disconnected node would stop those that write.
    pub fn check_services(&self) -> Result<(), FailoverObstacle> {
        if let Some(claim) = self.claims().find(|it| matches!(it.slot, Slot::Node(_))) {
            return Err(FailoverObstacle::GlobalService(claim.service.clone()));
        }
        // A job cannot run at most once. It prevents a failover only while it has a task on the lost node.
        let unfenced = self.writers().find(|it| !it.spec.is_once() && !it.spec.mode.is_job());
        unfenced.map_or(Ok(()), |it| Err(FailoverObstacle::NotAtMostOnce(it.service.name.clone())))
    }

    /// Whether a node reports copies of all volumes, none of which is known to be of other data.
    fn has_copies_on(&self, node: NodeId) -> bool {
        self.copies().iter().all(|copy| {
            let reported = self.state.data().reported(node, copy.volume());
            let marker = reported.and_then(|it| it.marker);
            marker.is_some_and(|it| it.data_set.is_none() || it.data_set == copy.data_set())
        })
    }
}

/// Returns a claim's standby copy once it is kept on the given node. An earlier copy counts only if it is on that node. The
/// serial stays in any case: it must keep growing, or a former standby node that returns would seem to be ahead of the source.
pub fn standby_on(claim: &VolumeClaim, node: &Node, policy: FailoverPolicy) -> StandbyCopy {
    let known = claim.standby.clone().filter(|it| it.is_for_failover && it.node == node.id);
    let every = policy.every.as_secs();
    let rate = policy.rate;
    let serial = claim.standby.as_ref().map_or(0, |it| it.serial);
    StandbyCopy { every, rate, serial, is_for_failover: true, ..known.unwrap_or_default() }
        .on_node(node)
}

fn down_since(node: &Node) -> Option<Timestamp> {
    (node.status.reachability == Reachability::Unreachable).then_some(node.status.since)
}

#[cfg(test)]
mod tests;
