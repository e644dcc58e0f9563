//! Finds the volumes whose node is up, but cannot restart their writers because its engine does not respond.

use swarm_domain::Timestamp;

use super::{FailoverGroup, StandbyUpdate, down_since};

impl FailoverGroup<'_> {
    /// Since when a task has been waiting to succeed the group's writers, provided that all of them have ended.
    pub(super) fn waits_for_engine_since(&self) -> Option<Timestamp> {
        self.state.node(self.node).filter(|it| it.has_lost_engine() && down_since(it).is_none())?;
        if self.writing_tasks().next().is_some() {
            return None;
        }
        let tasks = self.writers().flat_map(|member| {
            self.state.tasks_of(member.service.id).filter(move |it| it.slot == member.slot)
        });
        tasks.filter(|it| it.is_live() && it.node.is_none()).map(|it| it.meta.created_at).max()
    }

    /// The update that gives the standby copies the writes up to the end of the writers, if they lack those.
    pub(super) fn last_update(&self) -> Option<StandbyUpdate> {
        let ended_at = self.waits_for_engine_since()?;
        let to = self.state.node(self.standby()?.node).filter(|it| down_since(it).is_none())?.id;
        (self.copied() < Some(ended_at)).then_some(StandbyUpdate {
            to,
            pulls_images: false,
            replaces: None,
        })
    }
}
