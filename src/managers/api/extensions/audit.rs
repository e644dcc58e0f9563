//! Audit records for API requests, and queries of the audit log.
//!
//! State changes carry their own audit records. An action that does not change the state, such as a shell in a container,
//! is recorded from its request (`calls`).

mod calls;
pub(crate) mod key_usage;
pub(crate) mod search;

use http::StatusCode;
use swarm_app::access::audit::AuditActor;
use swarm_state::View;

use crate::context::HandlerContext;
use crate::error::Error;

pub(crate) use calls::AuditedRequest;

/// Whether a request got an audit record before it was handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuditRecordState {
    /// An audit record with the result `begun` was written before the API request was handled.
    Begun,
    /// The API request has no audit record yet.
    Unrecorded,
}

impl HandlerContext {
    pub(crate) fn local_view(&self) -> Option<View> {
        self.deps.store.borrow().as_ref().map(swarm_raft::Store::view)
    }

    /// Writes the audit record of an API request before the request is handled, if this kind of request requires that. Fails if
    /// the record cannot be written; the request must then be rejected.
    pub(crate) async fn audit_before(
        &self,
        actor: &AuditActor,
        call: &AuditedRequest,
    ) -> Result<AuditRecordState, Error> {
        let Some(event) = call.event_before_handling(self.local_view().as_ref()) else {
            return Ok(AuditRecordState::Unrecorded);
        };
        self.app.audit_started(actor, event).await?;
        Ok(AuditRecordState::Begun)
    }

    /// Writes the audit record of an API request after it was handled, unless its outcome already has an audit record.
    pub(crate) fn audit_after(
        &self,
        actor: &AuditActor,
        call: &AuditedRequest,
        progress: AuditRecordState,
        status: StatusCode,
    ) {
        if actor.is_recorded() {
            return;
        }
        if status == StatusCode::FORBIDDEN && !actor.is_at_socket() {
            let event = call.event_before_handling(self.local_view().as_ref());
            let event = event.unwrap_or_else(|| call.to_event());
            return match progress {
                AuditRecordState::Begun => self.app.audit_refused_after_start(actor, event),
                AuditRecordState::Unrecorded => self.app.audit_denied(actor, event),
            };
        }
        if !status.is_success() && call.is_volume_operation() {
            return self.app.audit_failed(actor, call.to_event());
        }
        if !status.is_success() || progress == AuditRecordState::Begun {
            return;
        }
        if call.has_side_effects() {
            self.app.audit_completed(actor, call.to_event());
        } else if let Some(event) = call.sensitive_read_event(self.local_view().as_ref()) {
            self.app.audit_sensitive_read(actor, event);
        }
    }
}
