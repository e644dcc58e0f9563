//! Decides the automatic failover of volumes: where their standby copy is, when it is updated, and whether and when it
//! takes the place of the copy on a lost node.
//!
//! The volumes of a [`VolumeGroup`] have their standby copies on one node and of one point in time, and fail over together.
//! The decision moves only the data. The planner's fence (`planner/fence`) also holds back the next task of each slot.

mod attempts;
mod fencing;
mod lost_engine;
mod obstacle;
mod standby_node;
mod withdrawal;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use self::attempts::{StandbyAttempts, StandbyUpdate};
pub use self::obstacle::FailoverObstacle;
use swarm_domain::node::{Reachability, UnreachableReason};
use swarm_domain::task::Slot;
use swarm_domain::volume::claim::{StandbyCopy, VolumeExistenceCertainty};
use swarm_domain::volume::failover::{FailoverPolicy, seconds_rounded_up};
use swarm_domain::volume::mount::NodeBoundVolume;
use swarm_domain::{Format, Node, NodeId, ServiceSpec, Timestamp, VolumeClaim};

use super::copies::CurrentVolumeCopy;
use super::group::{VolumeGroup, VolumeGroupMember};
use super::lineage::ClaimUncertainty;
use crate::State;

/// How long a volume waits for a host that was shut down before its standby copy had the last writes.
const REBOOT_GRACE: Duration = Duration::from_secs(300);

/// How long a volume whose writers have ended waits for the engine of its node.
const ENGINE_GRACE: Duration = Duration::from_secs(30);

/// The volumes of one node that fail over together.
#[derive(Clone, Debug)]
pub struct FailoverGroup<'a> {
    state: &'a State,
    group: VolumeGroup,
    /// The node that has the current copies.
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
    /// When the node with the current copies was found to be down, or last reached the standby node; the present time if
    /// it is up or was removed.
    pub lost_at: Timestamp,
    /// The time by which all writers on the lost node have certainly stopped.
    pub fenced_at: Timestamp,
    /// For how long the lost node must have been absent while the leader and the standby node were there.
    pub delay: Duration,
    /// The earliest time of the failover.
    pub not_before: Timestamp,
}

impl FailoverPlan {
    /// The length of the period that includes all writes that the failover would lose, in seconds and rounded up.
    #[must_use]
    pub fn missing_seconds(&self) -> u64 {
        seconds_rounded_up(self.fenced_at.since(self.copied))
    }
}

fn labelled_policy(spec: &ServiceSpec) -> Option<FailoverPolicy> {
    FailoverPolicy::of(spec).ok().flatten()
}

impl<'a> FailoverGroup<'a> {
    /// Returns the groups for which failover is requested, or whose standby copies are left from such a request.
    #[must_use]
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
    #[must_use]
    pub fn of(state: &'a State, node: NodeId, volume: &str) -> Option<Self> {
        let copy = state.data().claimed_copy(node, volume)?;
        Some(Self { state, group: VolumeGroup::of(state.data(), vec![copy]), node })
    }

    /// The current copies of the group's volumes; there is at least one.
    #[must_use]
    pub fn copies(&self) -> &[CurrentVolumeCopy] {
        &self.group.copies
    }

    /// The service replicas that use the group's volumes.
    #[must_use]
    pub fn members(&self) -> &[VolumeGroupMember] {
        &self.group.members
    }

    /// The volume claims of all volumes of the group.
    pub fn claims(&self) -> impl Iterator<Item = &Arc<VolumeClaim>> {
        self.copies().iter().flat_map(CurrentVolumeCopy::claims)
    }

    /// The names of the group's volumes.
    #[must_use]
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
    #[must_use]
    pub fn policy(&self) -> Option<FailoverPolicy> {
        let of_labels = self.writers().filter_map(|it| labelled_policy(&it.spec));
        let of_command = self.claims().find_map(|it| it.failover);
        of_command.or_else(|| of_labels.reduce(FailoverPolicy::strictest))
    }

    /// The name of a service whose labels request failover for the group.
    #[must_use]
    pub fn labelled_service(&self) -> Option<&str> {
        let labelled = self.writers().find(|it| labelled_policy(&it.spec).is_some());
        labelled.map(|it| it.service.name.as_str())
    }

    /// The standby copy of one of the group's volumes, if it is kept for failover.
    #[must_use]
    pub fn standby(&self) -> Option<&StandbyCopy> {
        self.claims().filter_map(|it| it.standby.as_ref()).find(|it| it.is_for_failover)
    }

    /// The point in time of the standby copies; `None` unless all volumes have one of the same time on the same node.
    #[must_use]
    pub fn copied(&self) -> Option<Timestamp> {
        let first = self.standby().filter(|it| it.copied > Timestamp::default())?;
        let is_same = |it: &StandbyCopy| (it.node, it.copied) == (first.node, first.copied);
        self.claims().all(|it| it.standby.as_ref().is_some_and(is_same)).then_some(first.copied)
    }

    /// Whether the node with the current copies is down or was removed, or cannot restart their writers for lack of an engine.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.state.node(self.node).is_none_or(|it| down_since(it).is_some())
            || self.waits_for_engine_since().is_some()
    }

    /// Whether the volumes are not ready for standby copies: they are yet to be created, or are being moved or restored.
    #[must_use]
    pub fn is_in_transition(&self) -> bool {
        let is_new = |it: &CurrentVolumeCopy| it.presence() == VolumeExistenceCertainty::Reserved;
        self.copies().iter().any(|it| is_new(it) || it.is_in_maintenance())
    }

    /// Returns why one of the volumes may have a newer copy than the group's, after a restore of the cluster.
    #[must_use]
    pub fn uncertainty(&self) -> Option<ClaimUncertainty> {
        self.copies().iter().find_map(|copy| self.state.data().uncertainty(copy))
    }

    /// Decides what the leader does next.
    #[must_use]
    pub fn next_step(&self, attempts: &StandbyAttempts, now: Timestamp) -> FailoverStep {
        if self.is_in_transition() || !self.state.format().has(Format::VOLUME_FAILOVER) {
            return FailoverStep::Wait;
        }
        if self.uncertainty().is_some() {
            return FailoverStep::Wait;
        }
        if self.is_lost() {
            let plan = self.plan(now).ok().filter(|it| it.not_before <= now);
            let last_update = || self.last_update().map(FailoverStep::UpdateStandby);
            return plan
                .map(FailoverStep::FailOver)
                .or_else(last_update)
                .unwrap_or(FailoverStep::Wait);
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
        // A copy from the future is due too: the leader's clock was set back.
        let is_old =
            self.copied().is_none_or(|at| now.since(at).max(at.since(now)) >= policy.every);
        let is_due = self.writers_stopped_at().map_or(is_old, |_| !self.has_last_writes());
        if is_due && node.status.reachability == Reachability::Reachable {
            return FailoverStep::UpdateStandby(attempts.update_of(node.id, now));
        }
        FailoverStep::Wait
    }

    /// Plans the failover of the group. While its node is up, the result tells what a loss at this moment would lead to.
    ///
    /// # Errors
    /// Returns the reason why the volumes do not fail over automatically.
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
        let age = plan.lost_at.since(copied);
        if age > policy.max_age {
            return Err(FailoverObstacle::TooOld {
                host: to.title(),
                age,
                max_age: policy.max_age,
            });
        }
        if standby.is_withdrawn
            && self.writing_tasks().next().is_some()
            && self.state.node(self.node).is_some()
        {
            return Err(FailoverObstacle::Withdrawn(to.title()));
        }
        Ok(plan)
    }

    /// Determines the times of a failover to the node `to`.
    fn schedule(
        &self,
        to: &Node,
        copied: Timestamp,
        now: Timestamp,
    ) -> Result<FailoverPlan, FailoverObstacle> {
        let at_once = |at| FailoverPlan {
            to: to.id,
            copied,
            lost_at: at,
            fenced_at: at,
            delay: Duration::ZERO,
            not_before: Timestamp::default(),
        };
        // Removing a node is the user's statement that it is switched off.
        let Some(source) = self.state.node(self.node) else { return Ok(at_once(now)) };
        if self.has_last_writes() {
            return Ok(at_once(copied));
        }
        if let Some(lost_at) = self.waits_for_engine_since() {
            let not_before = lost_at.max(source.status.since).after(ENGINE_GRACE);
            return Ok(FailoverPlan { lost_at, not_before, ..at_once(now) });
        }
        let down_since = down_since(source).unwrap_or(now);
        let fencing = self.fencing(source, to)?;
        let lost_at = down_since.max(fencing.renewed_at.min(now));
        let is_rebooting = source.status.reason() == Some(UnreachableReason::Left)
            && self.writers_stopped_at().is_some();
        let delay = if is_rebooting { fencing.delay.max(REBOOT_GRACE) } else { fencing.delay };
        // While the standby node was away too, the fault may have been the managers' own.
        let not_before = lost_at.max(to.status.since).after(delay);
        Ok(FailoverPlan {
            to: to.id,
            copied,
            lost_at,
            fenced_at: lost_at.after(fencing.delay),
            delay,
            not_before,
        })
    }

    /// When the group's node stopped its writers for a shutdown, provided that no task can have written since.
    #[must_use]
    pub fn writers_stopped_at(&self) -> Option<Timestamp> {
        let stopped_at = self.state.node(self.node)?.writers_stopped_at()?;
        self.writing_tasks().next().is_none().then_some(stopped_at)
    }

    fn has_last_writes(&self) -> bool {
        let standby = self.standby();
        let source = self.state.node(self.node);
        self.writers_stopped_at().is_some()
            && standby.zip(source).is_some_and(|(it, source)| it.has_last_writes_of(source))
    }

    /// Checks that the group's services can leave their node, and that a disconnected node would stop those that write.
    ///
    /// # Errors
    /// Names the first service that prevents a failover.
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

/// Returns a claim's standby copy once it is kept on the given node. An earlier copy counts only if it is on that node.
#[must_use]
pub fn standby_on(claim: &VolumeClaim, node: &Node, policy: FailoverPolicy) -> StandbyCopy {
    let known = claim.standby.clone().filter(|it| it.is_for_failover && it.node == node.id);
    let every = policy.every.as_secs();
    let rate = policy.rate;
    StandbyCopy { every, rate, is_for_failover: true, ..known.unwrap_or_default() }.on_node(node)
}

fn down_since(node: &Node) -> Option<Timestamp> {
    (node.status.reachability == Reachability::Unreachable).then_some(node.status.since)
}

#[cfg(test)]
mod tests;
