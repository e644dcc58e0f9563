//! Writes audit events to the audit log.
//!
//! State changes carry their audit records in the same proposal ([`App::propose`]), so they need no second commit. An
//! action that does not change the state, such as a shell in a container, is proposed as a separate record.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::{App, Error, lookup};
use crate::domain::Format;
use crate::domain::access::audit::AuditEvent;
use crate::env::Instant;
use crate::state::{Change, View};

/// How long a request waits for its audit record to be committed before the request is rejected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum interval between two records of the same denied request, and of the same login.
const DENIAL_DEDUP_INTERVAL: Duration = Duration::from_secs(600);
const LOGIN_DEDUP_INTERVAL: Duration = Duration::from_secs(12 * 3_600);
/// The maximum number of recent events kept for deduplication. Beyond it, no further events of these kinds are recorded,
/// so that unauthenticated clients cannot flood the log.
const MAX_RECENT_EVENTS: usize = 500;

/// The originator of a request, as recorded in the audit log. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Actor {
    /// The account name, or the local user on the Unix socket.
    pub(crate) who: String,
    /// The ID of the access key.
    pub(crate) key: String,
    /// The client address, or `socket`.
    pub(crate) from: String,
    /// Whether the request already has an audit record.
    written: Arc<AtomicBool>,
}

impl Actor {
    pub(crate) fn new(who: String, key: String, from: String) -> Self {
        Self { who, key, from, written: Arc::default() }
    }

    /// Returns the actor for a local user on the Unix socket.
    pub(crate) fn at_socket(user: u32) -> Self {
        let who = if user == 0 { "root".to_owned() } else { format!("uid {user}") };
        Self::new(who, String::new(), "socket".to_owned())
    }

    pub(crate) fn is_at_socket(&self) -> bool {
        self.from == "socket"
    }

    /// Whether the request already has an audit record.
    pub(crate) fn is_recorded(&self) -> bool {
        self.written.load(Ordering::Relaxed)
    }

    fn mark_recorded(&self) {
        self.written.store(true, Ordering::Relaxed);
    }
}

/// Recently recorded audit events, each with the time until which duplicates are suppressed. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuditDeduplicationCache(Arc<Mutex<BTreeMap<String, Instant>>>);

impl AuditDeduplicationCache {
    /// Whether the event should be recorded. If so, duplicates are suppressed for `interval`.
    fn should_record(&self, what: String, now: Instant, interval: Duration) -> bool {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, until| *until > now);
        let is_new = known.len() < MAX_RECENT_EVENTS && !known.contains_key(&what);
        if is_new {
            known.insert(what, now.after(interval));
        }
        is_new
    }
}

impl App {
    /// Returns the audit records to propose together with `changes`.
    pub(super) fn audit_records(
        &self,
        view: &View,
        actor: &Actor,
        changes: &[Change],
    ) -> Vec<Change> {
        if !view.format().has(Format::AUDIT) {
            return Vec::new();
        }
        actor.mark_recorded();
        let record = |event| self.audit_record(view, actor, event, "done");
        view.audit_events(changes).into_iter().map(record).collect()
    }

    fn audit_record(
        &self,
        view: &View,
        actor: &Actor,
        mut event: AuditEvent,
        result: &str,
    ) -> Change {
        if event.what == "service"
            && event.stack.is_empty()
            && let Ok(service) = lookup::service(view, &event.name)
        {
            // Clients often refer to services by ID.
            event.name.clone_from(&service.name);
            view.stack_of_service(service.id).clone_into(&mut event.stack);
        }
        let own = self.control.state().node.and_then(|node| view.node(node));
        let whole = AuditEvent {
            who: actor.who.clone(),
            key: actor.key.clone(),
            from: actor.from.clone(),
            manager: own.map(|node| node.title()).unwrap_or_default(),
            result: result.to_owned(),
            ..event
        };
        Change::Note { text: whole.to_text() }
    }

    /// Writes an audit record and waits until it is committed.
    async fn write_audit_record(
        &self,
        actor: &Actor,
        event: AuditEvent,
        result: &str,
    ) -> Result<(), Error> {
        let store = self.store()?;
        let view = store.view();
        if !view.format().has(Format::AUDIT) {
            return Ok(());
        }
        actor.mark_recorded();
        let note = self.audit_record(&view, actor, event, result);
        store.propose(None, vec![note], WRITE_TIMEOUT).await?;
        Ok(())
    }

    /// Writes an audit record in the background, without delaying the request.
    fn write_audit_record_in_background(
        &self,
        actor: &Actor,
        event: AuditEvent,
        result: &'static str,
    ) {
        let (app, actor) = (self.clone(), actor.clone());
        self.scope.spawn("audit", async move {
            if let Err(error) = app.write_audit_record(&actor, event, result).await {
                tracing::debug!(%error, "failed to write an audit record");
            }
        });
    }

    /// Records a completed action.
    pub(crate) fn audit_completed(&self, actor: &Actor, event: AuditEvent) {
        self.write_audit_record_in_background(actor, event, "done");
    }

    /// Records an action in the audit log before the action starts. Without a quorum the record cannot be written, so the
    /// action is rejected. Only local users on the Unix socket proceed anyway, so that they can still administer a
    /// cluster that has no quorum.
    ///
    /// # Errors
    /// Fails if the audit record cannot be written.
    pub(crate) async fn audit_started(
        &self,
        actor: &Actor,
        event: AuditEvent,
    ) -> Result<(), Error> {
        if actor.is_at_socket() {
            actor.mark_recorded();
            self.write_audit_record_in_background(actor, event, "begun");
            return Ok(());
        }
        self.write_audit_record(actor, event, "begun").await
    }

    /// Records a read of sensitive data. Programs repeat such reads, so duplicates are suppressed for a while.
    pub(crate) fn audit_sensitive_read(&self, actor: &Actor, event: AuditEvent) {
        let what = format!("look {} {} {}", actor.who, actor.from, event.what);
        if self.recent_audit_events.should_record(
            what,
            self.env.clock.instant(),
            DENIAL_DEDUP_INTERVAL,
        ) {
            self.write_audit_record_in_background(actor, event, "done");
        }
    }

    /// Records a denied request.
    pub(crate) fn audit_denied(&self, actor: &Actor, event: AuditEvent) {
        actor.mark_recorded();
        // For unauthenticated clients, one record per address is enough.
        let what = match actor.who.as_str() {
            "" => format!("stranger {}", actor.from),
            who => format!("refused {who} {} {} {}", event.action, event.what, event.name),
        };
        if self.recent_audit_events.should_record(
            what,
            self.env.clock.instant(),
            DENIAL_DEDUP_INTERVAL,
        ) {
            self.write_audit_record_in_background(actor, event, "refused");
        }
    }

    /// Records the use of an access key as a login, suppressing duplicates for a while.
    pub(crate) fn audit_key_use(&self, actor: &Actor) {
        let what = format!("login {} {}", actor.key, actor.from);
        if self.recent_audit_events.should_record(
            what,
            self.env.clock.instant(),
            LOGIN_DEDUP_INTERVAL,
        ) {
            self.audit_login(actor);
        }
    }

    /// Records a login.
    pub(crate) fn audit_login(&self, actor: &Actor) {
        let event =
            AuditEvent { action: "login".into(), what: "user".into(), ..AuditEvent::default() };
        let actor = Actor { written: Arc::default(), ..actor.clone() };
        self.write_audit_record_in_background(
            &actor,
            AuditEvent { name: actor.who.clone(), ..event },
            "done",
        );
    }
}
