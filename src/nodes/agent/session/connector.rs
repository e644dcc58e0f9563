//! The connector keeps a session with a manager open.

pub(crate) mod migration;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_domain::NodeId;
use swarm_domain::cluster::timing::Timing;
use swarm_env::{AsyncTaskScope, Env, LogThrottle};
use swarm_runtime::Runtime;
use swarm_transport::{LinkError, ManagerLink};
use tokio::sync::mpsc;

use self::migration::SessionMigrationBackoff;
use super::{ManagerSession, SessionEndReason};
use crate::channels::{LogInputs, SessionInputs, publish_if_changed};
use crate::fencing;
use crate::reconnect::{Reconnector, SessionClient, SessionFailure, SlowSessions, in_order};
use crate::tunnels::TunnelServer;
use crate::usage::PendingUsageQuery;

/// How long the agent waits for the engine's node description before it sends the Hello message that opens a session.
const DESCRIPTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects the agent to a manager, and reconnects when the session ends.
#[derive(Debug)]
pub(crate) struct ManagerConnector {
    pub(crate) env: Env,
    pub(crate) channels: Arc<SessionInputs>,
    pub(crate) log_inputs: Arc<LogInputs>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) link: Arc<dyn ManagerLink>,
    pub(crate) tunnels: TunnelServer,
    pub(crate) node: NodeId,
    pub(crate) timing: Timing,
    pub(crate) scope: AsyncTaskScope,
    /// The failed connection attempts to each manager, tracked to rate-limit the log messages about them.
    pub(crate) failures: Mutex<BTreeMap<SocketAddr, LogThrottle>>,
    pub(crate) slow_sessions: SlowSessions,
    /// The value in the last Welcome message.
    pub(crate) reconnect_ms: AtomicU32,
    /// Whether the last acknowledgement has named a cluster version that this release does not support.
    pub(crate) is_cluster_old: AtomicBool,
    /// A random number that tells this process from the agent of a cloned host.
    pub(crate) instance: u64,
    /// Queue for the managers' queries about resource usage on this node.
    pub(crate) usage: mpsc::Sender<PendingUsageQuery>,
}

impl ManagerConnector {
    /// Keeps a session open until the node leaves the cluster, or turns out to be a clone.
    pub(crate) async fn run(self) {
        let mut reconnector = Reconnector::new(&self, &self.env);
        let mut migration = SessionMigrationBackoff::new(self.timing.restart_grace / 2);
        loop {
            let failure = match reconnector.connect().await {
                Ok(session) => {
                    let (addr, ended) = self.run_sessions(session, &mut migration).await;
                    self.channels.session.connected.send_replace(None);
                    if matches!(ended, SessionEndReason::Leaving) {
                        return;
                    }
                    self.env.metrics.agent_sessions_lost.inc();
                    if reconnector.session_ended(addr, failure_of(&ended)) {
                        self.failures.lock().clear();
                    }
                    self.log_failure(addr, &ended)
                }
                // Another attempt could succeed while the other host reconnects.
                Err(SessionFailure::Duplicate) => {
                    self.channels.session.is_duplicate.send_replace(true);
                    return;
                }
                Err(failure) => failure,
            };
            publish_if_changed(&self.channels.session.removed, failure == SessionFailure::Removed);
        }
    }

    /// Runs the agent's session with a manager, and any later sessions if the agent switches to another manager. Returns
    /// the last manager and why its session ended.
    async fn run_sessions<'a>(
        &'a self,
        mut session: ManagerSession<'a>,
        migration: &mut SessionMigrationBackoff,
    ) -> (SocketAddr, SessionEndReason) {
        loop {
            let addr = session.addr();
            let begun = self.env.clock.instant();
            let ended = session.run(migration).await;
            if !self.is_own(addr) {
                migration.record_session_duration(self.env.clock.instant().since(begun));
            }
            session = match ended {
                Ok(next) => next,
                Err(ended) => return (addr, ended),
            };
            tracing::info!(from = %addr, to = %session.addr(), "moving the session to a manager on another node");
            self.channels.session.connected.send_replace(None);
        }
    }

    fn log_failure(&self, addr: SocketAddr, ended: &SessionEndReason) -> SessionFailure {
        let now = self.env.clock.instant();
        let mut failures = self.failures.lock();
        let times = failures.entry(addr).or_default().record(now);
        drop(failures);
        let failure = failure_of(ended);
        let is_final = matches!(failure, SessionFailure::Removed | SessionFailure::Duplicate);
        match times {
            Some(_) if is_final => tracing::error!("{ended}"),
            Some(times) => {
                tracing::info!(manager = %addr, reason = %ended, times, "no session with this manager");
            }
            None => {}
        }
        failure
    }

    /// Whether a manager runs on this node, in the same process as this agent.
    pub(crate) fn is_own(&self, manager: SocketAddr) -> bool {
        manager.ip() == *self.channels.address.advertised.borrow()
    }
}

impl SessionClient for ManagerConnector {
    type Session<'a> = ManagerSession<'a>;

    fn prepare(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let mut descriptions = self.channels.reports.description.subscribe();
            let described = descriptions.wait_for(Option::is_some);
            // If the engine's description is late, the Hello message has the description that is known by then.
            drop(self.env.clock.timeout(DESCRIPTION_TIMEOUT, described).await);
        })
    }

    fn managers_in_order(&self, lost: Option<SocketAddr>) -> Vec<SocketAddr> {
        let known = self.channels.session.managers.borrow().iter().map(|(_, addr)| *addr).collect();
        let own = *self.channels.address.advertised.borrow();
        in_order(known, own, lost, self.env.entropy.number())
    }

    fn open(&self, addr: SocketAddr) -> BoxFuture<'_, Result<ManagerSession<'_>, SessionFailure>> {
        Box::pin(async move {
            ManagerSession::open(self, addr).await.map_err(|ended| self.log_failure(addr, &ended))
        })
    }

    fn reconnect_delay(&self) -> Duration {
        // Such a task is fenced unless heartbeats are acknowledged in time.
        if fencing::has_at_most_once_task(&self.channels.assignments.set.borrow()) {
            return Duration::ZERO;
        }
        Duration::from_millis(self.reconnect_ms.load(Ordering::Relaxed).into())
    }

    fn slow_sessions(&self) -> &SlowSessions {
        &self.slow_sessions
    }
}

const fn failure_of(ended: &SessionEndReason) -> SessionFailure {
    match ended {
        SessionEndReason::Link(LinkError::Removed) => SessionFailure::Removed,
        SessionEndReason::Link(LinkError::Duplicate) => SessionFailure::Duplicate,
        SessionEndReason::EchoTimeout | SessionEndReason::SendTimeout => SessionFailure::Slow,
        _ => SessionFailure::Closed,
    }
}
