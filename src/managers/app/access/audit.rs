//! Writes audit events to the audit log.
//!
//! State changes carry their audit records in the same proposal ([`App::propose`]), so they need no second commit. An
//! action that does not change the state, such as a shell in a container, is proposed as a separate record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_domain::access::audit::{AuditEvent, CallingContainer};
use swarm_env::Instant;
use swarm_state::{Change, View};
use tokio::sync::mpsc;

use crate::{App, Error, lookup};

/// How long a request waits for its audit record to be committed before the request is rejected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum interval between two audit records for the same denied request, or for the same login.
const DENIAL_DEDUP_INTERVAL: Duration = Duration::from_secs(600);
const LOGIN_DEDUP_INTERVAL: Duration = Duration::from_secs(12 * 3_600);
/// The maximum number of recent denials kept for deduplication. Beyond it, no further denials are recorded, so that
/// unauthenticated clients cannot flood the log.
const MAX_RECENT_DENIALS: usize = 500;
/// The maximum number of recent logins and sensitive reads kept for deduplication. Beyond it, duplicates are recorded.
const MAX_RECENT_ACCESSES: usize = 10_000;

/// A container that has the node's socket in place of the engine's.
#[derive(Debug)]
pub struct NodeSocketClient {
    pub container: CallingContainer,
    /// The queue from which a worker sends audit events to a manager.
    pub audit_queue: mpsc::Sender<(CallingContainer, AuditEvent)>,
}

/// The originator of a request, as recorded in the audit log. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AuditActor {
    /// The account name, or the local user on the Unix socket.
    pub who: String,
    /// The ID of the access key (API token or client certificate) with which the audited request was authenticated.
    pub key: String,
    /// The client address of the audited request, or `socket` if it arrived on the Unix socket.
    pub from: String,
    node_socket: Option<Arc<NodeSocketClient>>,
    /// Whether the request already has an audit record.
    written: Arc<AtomicBool>,
}

impl AuditActor {
    pub fn new(who: String, key: String, from: String) -> Self {
        Self { who, key, from, ..Self::default() }
    }

    /// Returns the actor for a local user on the Unix socket.
    pub fn at_socket(user: u32) -> Self {
        let who = if user == 0 { "root".to_owned() } else { format!("uid {user}") };
        Self::new(who, String::new(), "socket".to_owned())
    }

    /// Returns the actor for a container that has the node's socket in place of the engine's.
    pub fn at_node_socket(view: Option<&View>, client: Arc<NodeSocketClient>) -> Self {
        // A worker needs the name only to suppress duplicates.
        let on_worker = || (client.container.id.clone(), String::new());
        let (who, from) = view.map_or_else(on_worker, |view| view.audit_names(&client.container));
        Self { who, from, node_socket: Some(client), ..Self::default() }
    }

    /// Returns the same originator for another request, which has no audit record yet.
    pub fn for_next_request(&self) -> Self {
        Self { written: Arc::default(), ..self.clone() }
    }

    pub fn is_at_socket(&self) -> bool {
        self.from == "socket" || self.node_socket.is_some()
    }

    pub fn is_recorded(&self) -> bool {
        self.written.load(Ordering::Relaxed)
    }

    /// Queues the event of a container on a worker.
    fn send_to_manager(&self, event: AuditEvent) {
        let Some(client) = &self.node_socket else { return };
        if let Err(error) = client.audit_queue.try_send((client.container.clone(), event)) {
            let (container, event) = error.into_inner();
            tracing::warn!(
                container = container.name,
                record = event.to_text(),
                "cannot send an audit record to a manager"
            );
        }
    }

    fn mark_recorded(&self) {
        self.written.store(true, Ordering::Relaxed);
    }
}

/// A cache of recently recorded audit events, used to suppress duplicates. Denied requests are cached separately, so that
/// a flood of them cannot suppress other events. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AuditDeduplicationCache {
    denials: RecentAuditEvents,
    accesses: RecentAuditEvents,
}

impl AuditDeduplicationCache {
    fn should_record_denial(&self, what: String, now: Instant) -> bool {
        self.denials.insert(what, now, DENIAL_DEDUP_INTERVAL, MAX_RECENT_DENIALS)
            == DeduplicationOutcome::New
    }

    fn should_record_access(&self, what: String, now: Instant, interval: Duration) -> bool {
        self.accesses.insert(what, now, interval, MAX_RECENT_ACCESSES)
            != DeduplicationOutcome::Duplicate
    }
}

/// Audit events, each with the time until which duplicates are suppressed.
#[derive(Clone, Debug, Default)]
struct RecentAuditEvents(Arc<Mutex<BTreeMap<String, Instant>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DeduplicationOutcome {
    New,
    Duplicate,
    Full,
}

impl RecentAuditEvents {
    fn insert(
        &self,
        what: String,
        now: Instant,
        interval: Duration,
        capacity: usize,
    ) -> DeduplicationOutcome {
        let mut known = self.0.lock();
        if known.get(&what).is_some_and(|until| *until > now) {
            return DeduplicationOutcome::Duplicate;
        }
        known.retain(|_, until| *until > now);
        if known.len() >= capacity {
            return DeduplicationOutcome::Full;
        }
        known.insert(what, now.after(interval));
        DeduplicationOutcome::New
    }
}

impl App {
    /// Returns the audit records that describe changes to the cluster state, to be proposed through Raft together with
    /// those changes.
    pub(crate) fn audit_records(
        &self,
        view: &View,
        actor: &AuditActor,
        changes: &[Change],
    ) -> Vec<Change> {
        actor.mark_recorded();
        self.records_of_events(view, actor, view.audit_events(changes))
    }

    /// Returns the audit records of events that take effect with the proposal that contains the records.
    pub fn records_of_events(
        &self,
        view: &View,
        actor: &AuditActor,
        events: Vec<AuditEvent>,
    ) -> Vec<Change> {
        let record = |event| Change::Note {
            text: self.complete_event(view, actor, event, "done").to_text(),
        };
        events.into_iter().map(record).collect()
    }

    /// Completes an audit event with who made the request, which manager handled it, and its result.
    fn complete_event(
        &self,
        view: &View,
        actor: &AuditActor,
        mut event: AuditEvent,
        result: &str,
    ) -> AuditEvent {
        if event.what == "service"
            && event.stack.is_empty()
            && let Ok(service) = lookup::service(view, &event.name)
        {
            // Clients often refer to services by ID.
            event.name.clone_from(&service.name);
            view.stack_of_service(service.id).clone_into(&mut event.stack);
        }
        let own = self.control.state().node.and_then(|node| view.node(node));
        AuditEvent {
            who: actor.who.clone(),
            key: actor.key.clone(),
            from: actor.from.clone(),
            manager: own.map(|node| node.title()).unwrap_or_default(),
            result: result.to_owned(),
            ..event
        }
    }

    /// Writes an audit record in the background, without delaying the request. A record that cannot be committed through
    /// Raft now is queued on this manager to be written later.
    fn write_audit_record_in_background(
        &self,
        actor: &AuditActor,
        event: AuditEvent,
        result: &str,
    ) {
        let Ok(store) = self.store() else {
            return actor.send_to_manager(AuditEvent { result: result.to_owned(), ..event });
        };
        let view = store.view();
        let event = self.complete_event(&view, actor, event, result);
        let (app, at) = (self.clone(), self.env.clock.now());
        self.scope.spawn("audit", async move {
            let record = Change::Note { text: event.to_text() };
            let Err(error) = store.propose(None, vec![record], WRITE_TIMEOUT).await else { return };
            match app.dispatcher() {
                Ok(dispatcher) => dispatcher.audit().defer(event, at),
                Err(_) => {
                    tracing::warn!(%error, record = event.to_text(), "cannot write an audit record")
                }
            }
        });
    }

    /// Records a completed action in the audit log.
    pub fn audit_completed(&self, actor: &AuditActor, event: AuditEvent) {
        self.write_audit_record_in_background(actor, event, "done");
    }

    /// Records the failure of an action whose start is recorded.
    pub fn audit_failed(&self, actor: &AuditActor, event: AuditEvent) {
        self.write_audit_record_in_background(actor, event, "failed");
    }

    /// Records the refusal of an action whose start is recorded. It is never suppressed, or the action would seem to go on.
    pub fn audit_refused_after_start(&self, actor: &AuditActor, event: AuditEvent) {
        self.write_audit_record_in_background(actor, event, "refused");
    }

    /// Records an action in the audit log before the action starts. Without a quorum the record cannot be written, so the
    /// action is rejected. Only local users on the Unix socket proceed anyway, so that they can still administer a
    /// cluster that has no quorum.
    pub async fn audit_started(&self, actor: &AuditActor, event: AuditEvent) -> Result<(), Error> {
        if actor.is_at_socket() {
            self.write_audit_record_in_background(actor, event, "begun");
            return Ok(());
        }
        let store = self.store()?;
        let view = store.view();
        let text = self.complete_event(&view, actor, event, "begun").to_text();
        store.propose(None, vec![Change::Note { text }], WRITE_TIMEOUT).await?;
        Ok(())
    }

    /// Records a read of sensitive data. Programs repeat such reads, so duplicates are suppressed for a while.
    pub fn audit_sensitive_read(&self, actor: &AuditActor, event: AuditEvent) {
        let what = format!("look {} {} {} {}", actor.who, actor.from, event.what, event.name);
        if self.recent_audit_events.should_record_access(
            what,
            self.env.clock.instant(),
            DENIAL_DEDUP_INTERVAL,
        ) {
            self.write_audit_record_in_background(actor, event, "done");
        }
    }

    pub fn audit_denied(&self, actor: &AuditActor, event: AuditEvent) {
        actor.mark_recorded();
        // For unauthenticated clients, one record per address is enough.
        let what = match actor.who.as_str() {
            "" => format!("stranger {}", actor.from),
            who => format!("refused {who} {} {} {}", event.action, event.what, event.name),
        };
        if self.recent_audit_events.should_record_denial(what, self.env.clock.instant()) {
            self.write_audit_record_in_background(actor, event, "refused");
        }
    }

    /// Records that an admission webhook has refused a spec, or that its failure has. Only a repetition with the same
    /// reason is suppressed.
    pub(crate) fn audit_webhook_refusal(&self, actor: &AuditActor, event: AuditEvent) {
        actor.mark_recorded();
        let what = format!("webhook {} {} {:?}", actor.who, event.name, event.values);
        let now = self.env.clock.instant();
        if self.recent_audit_events.should_record_access(what, now, DENIAL_DEDUP_INTERVAL) {
            self.write_audit_record_in_background(actor, event, "refused");
        }
    }

    /// Records the use of an access key as a login, suppressing duplicates for a while.
    pub fn audit_key_use(&self, actor: &AuditActor) {
        let what = format!("login {} {}", actor.key, actor.from);
        if self.recent_audit_events.should_record_access(
            what,
            self.env.clock.instant(),
            LOGIN_DEDUP_INTERVAL,
        ) {
            self.audit_login(actor);
        }
    }

    pub(crate) fn audit_login(&self, actor: &AuditActor) {
        let event =
            AuditEvent { action: "login".into(), what: "user".into(), ..AuditEvent::default() };
        self.write_audit_record_in_background(
            actor,
            AuditEvent { name: actor.who.clone(), ..event },
            "done",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_denials_hides_no_login() {
        let (cache, now) = (AuditDeduplicationCache::default(), Instant::default());
        let recorded = (0..1_000).filter(|it| cache.should_record_denial(it.to_string(), now));
        assert_eq!(recorded.count(), MAX_RECENT_DENIALS);
        let login = |now| cache.should_record_access("login".to_owned(), now, LOGIN_DEDUP_INTERVAL);
        assert_eq!(
            [login(now), login(now), login(now.after(LOGIN_DEDUP_INTERVAL))],
            [true, false, true]
        );
    }
}
