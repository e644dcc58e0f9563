//! Applies the assignments that a session receives.

use std::sync::Arc;

use swarm_domain::{AssignmentSet, Position};
use swarm_env::{Env, Failpoint};
use swarm_wire::node::AssignmentSlice;
use swarm_wire::{DecodeError, types};

use super::{ManagerSession, SessionEndReason, ToManager};
use crate::journal::JournalEntry;

impl From<DecodeError> for SessionEndReason {
    fn from(error: DecodeError) -> Self {
        Self::InvalidMessage(error.to_string())
    }
}

impl ManagerSession<'_> {
    /// Collects the slices of a diff. After the last one, the manager is told that it can serve the next agent.
    pub(super) async fn receive_slice(
        &mut self,
        slice: &AssignmentSlice,
    ) -> Result<(), SessionEndReason> {
        let Some(diff) = self.slices.push(slice)? else { return Ok(()) };
        self.send(ToManager::Received(diff.to.unwrap_or_default())).await?;
        self.assign(diff).await
    }

    /// Writes new assignments to the journal, and then publishes them to the rest of the agent. Changes to service
    /// endpoints are published before the write, so that clients are not routed to tasks that have ended. After a
    /// restart, the managers resend whatever the journal lacks.
    pub(super) async fn assign(
        &mut self,
        diff: types::AssignmentDiff,
    ) -> Result<(), SessionEndReason> {
        let channels = &self.connector.channels;
        let diff = std::mem::take(&mut self.known_shards).complete(diff)?;
        let complete = diff.from.is_none();
        let known = Arc::clone(&channels.assignments.set.borrow());
        let (next, news) = if complete {
            // A complete set replaces all known assignments but keeps the known position, so that
            // an older set is refused.
            let position =
                if self.accepts_stale_assignments() { Position::default() } else { known.position };
            let next = AssignmentSet::at(position).after(diff)?;
            let news = known.diff(&next);
            (next, news)
        } else {
            let next = AssignmentSet::clone(&known).after(diff.clone())?;
            if !next.endpoints.differences(&known.endpoints).is_empty() {
                let (endpoints, known) = (next.endpoints.clone(), AssignmentSet::clone(&known));
                channels.assignments.publish(Arc::new(AssignmentSet { endpoints, ..known }));
            }
            (next, diff)
        };
        if !news.is_empty() || news.to != known.position {
            if !self.write(JournalEntry::Diff(news)).await {
                // The next session compares with what is in the journal.
                self.connector.channels.assignments.publish(known);
                return Ok(());
            }
            let Env { faults, clock, .. } = &self.connector.env;
            faults.hit_async(Failpoint::AgentAfterLedger, &**clock).await;
            channels.assignments.publish(Arc::new(next));
        }
        if complete {
            channels
                .assignments
                .confirmed
                .send_if_modified(|known| !std::mem::replace(known, true));
            channels.assignments.are_certificates_pending.send_if_modified(std::mem::take);
        }
        Ok(())
    }
}
