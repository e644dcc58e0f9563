//! A handover is a failover from a node that is up. It needs no lease to expire, because the node reports the end of the writers.
//!
//! | cause | the writers are stopped by | the standby copies take over |
//! |---|---|---|
//! | shutdown | the node | with the last writes |
//! | drain | the planner | with the last writes |
//! | full disk | the node, at the leader's request | with the last writes, or without them after a grace period |
//! | other fault | the same | at once |
//! | lost engine | nobody: they have ended | after a grace period, with the last writes if the node could send them |
//!
//! In each case the planner gives the node no new writer meanwhile.

use std::time::Duration;

use swarm_domain::node::Availability;
use swarm_domain::volume::fault::VolumeFault;
use swarm_domain::{Node, NodeId, Task, TaskState, Timestamp};

use super::{FailoverGroup, down_since};
use crate::State;
use crate::volumes::group::VolumeGroupMember;

/// How long volumes whose writers have ended wait for their engine, or for their last writes to leave a full disk.
const REPAIR_GRACE: Duration = Duration::from_secs(30);

/// Why volumes leave a node that is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverCause {
    Shutdown,
    Drain,
    Fault(VolumeFault),
    LostEngine,
}

impl HandoverCause {
    /// Whether the standby copies may still be updated from the node.
    pub const fn allows_updates(self) -> bool {
        match self {
            Self::Fault(fault) => fault.has_all_writes(),
            Self::Shutdown | Self::Drain | Self::LostEngine => true,
        }
    }
}

impl FailoverGroup<'_> {
    /// Why the volumes are to leave their node although it is up.
    pub fn handover_cause(&self) -> Option<HandoverCause> {
        let source = self.state.node(self.node).filter(|it| down_since(it).is_none())?;
        let faults = self.copies().iter().filter_map(|it| self.state.data().fault(it));
        if let Some(fault) = faults.min_by_key(|it| it.has_all_writes()) {
            Some(HandoverCause::Fault(fault))
        } else if source.writers_stopped_at().is_some() {
            Some(HandoverCause::Shutdown)
        } else if source.spec.availability == Availability::Drain {
            Some(HandoverCause::Drain)
        } else {
            let is_lost = source.has_lost_engine() && self.successor_waits_since().is_some();
            is_lost.then_some(HandoverCause::LostEngine)
        }
    }

    /// The earliest time of a handover; `None` while it waits for an event.
    pub(super) fn handover_time(&self, source: &Node, cause: HandoverCause) -> Option<Timestamp> {
        let ended_at = self.writers_ended_at()?;
        let after_grace = |since: Timestamp| since.max(source.status.since).after(REPAIR_GRACE);
        match cause {
            HandoverCause::LostEngine => self.successor_waits_since().map(after_grace),
            _ if self.has_last_writes() || !cause.allows_updates() => Some(Timestamp::default()),
            HandoverCause::Fault(_) => Some(after_grace(ended_at)),
            HandoverCause::Shutdown | HandoverCause::Drain => None,
        }
    }

    /// Identifies the stop of the writers for a handover, which the next update then records with the standby copies.
    pub fn handover_stop(&self) -> Option<Timestamp> {
        self.handover_cause().and_then(|_| self.writers_stop())
    }

    /// A time that stays the same only for as long as no task writes.
    fn writers_stop(&self) -> Option<Timestamp> {
        let ended_at = self.writers_ended_at()?;
        // A node that shuts down waits until its own time is confirmed.
        Some(self.state.node(self.node)?.writers_stopped_at().unwrap_or(ended_at))
    }

    pub(super) fn has_last_writes(&self) -> bool {
        let stop = self.writers_stop();
        stop.is_some() && self.standby().is_some_and(|it| it.after_stop == stop)
    }

    pub(super) fn awaits_last_writes(&self) -> bool {
        self.handover_stop().is_some() && !self.has_last_writes()
    }

    /// A time by which all tasks that have written to the volumes had ended; `None` while one may run.
    pub(super) fn writers_ended_at(&self) -> Option<Timestamp> {
        if self.has_writing_task() {
            return None;
        }
        let of_member = |member: &VolumeGroupMember| {
            let changed_at = |it: &Task| it.meta.updated_at;
            let here = self.tasks_of(member).filter(|it| it.node == Some(self.node));
            // Without a task history, the successor tells; and without that, the change that has removed the replica.
            let known = here.map(changed_at).max();
            let known = known.or_else(|| self.tasks_of(member).map(changed_at).max());
            known.unwrap_or_else(|| member.service.meta.updated_at.after(member.spec.stop_time()))
        };
        self.writers().map(of_member).chain(self.claims().map(|it| it.since)).max()
    }

    /// Since when a task has been waiting to succeed the writers, provided that all of them have ended.
    fn successor_waits_since(&self) -> Option<Timestamp> {
        let tasks = self.writers().flat_map(|member| self.tasks_of(member));
        let waiting = tasks.filter(|it| it.is_live() && it.node.is_none());
        waiting.map(|it| it.meta.created_at).max().filter(|_| !self.has_writing_task())
    }

    pub(super) fn tasks_of(&self, member: &VolumeGroupMember) -> impl Iterator<Item = &Task> {
        let slot = member.slot;
        self.state.tasks_of(member.service.id).map(AsRef::as_ref).filter(move |it| it.slot == slot)
    }
}

impl State {
    /// Whether a manager whose host is shutting down should keep its vote a little longer. Without a leader, a writer that
    /// depends on this host for its lease would be paused, and one that has just been handed over would not start.
    pub fn is_needed_for_failover(&self, node: NodeId) -> bool {
        let Some(own) = self.node(node) else { return false };
        let is_standby = |source: &Node| {
            let mut modes = source.volume_leases().into_iter().flat_map(|it| it.held.values());
            down_since(source).is_none() && modes.any(|it| it.standby() == Some(node))
        };
        let is_handing_over = |group: &FailoverGroup<'_>| {
            if group.node == node {
                return group.has_last_writes();
            }
            let mut failovers = group.claims().filter_map(|it| it.last_failover.as_ref());
            let mut tasks = group.writers().flat_map(|member| group.tasks_of(member));
            failovers.any(|it| it.from_host == own.title())
                && tasks.any(|it| it.is_live() && it.status.state < TaskState::Running)
        };
        self.nodes.values().any(|it| is_standby(it))
            || own.writers_stopped_at().is_some()
                && FailoverGroup::all(self).iter().any(is_handing_over)
    }
}
