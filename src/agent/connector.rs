//! The connector chooses the manager for the agent's session, and keeps a session open.
//!
//! Every manager can serve every agent. An agent that lost its manager tries the others in turn, the next one when the
//! previous one has declined or has not responded for a while: if a cluster loses two hosts at once, the leases of their
//! agents must not expire. The agent backs off only after a whole round of managers has failed. An attempt at a manager that
//! hangs goes on beside the later rounds, and delays none of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use swarm_domain::NodeId;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::collections::DynSort as _;
use swarm_env::{AsyncTaskScope, Env, ExponentialBackoff, LogThrottle};
use swarm_runtime::Runtime;
use swarm_transport::{LinkError, ManagerLink};
use tokio::sync::mpsc;

use super::session::{ManagerSession, SessionEndReason};
use super::session_migration::SessionMigrationBackoff;
use super::shared_state::{SharedState, publish_if_changed};
use super::slow_sessions::SlowSessions;
use super::tunnels::TunnelServer;
use super::usage::PendingUsageQuery;

/// If a manager has not responded after this time, the next one is tried in parallel (the Connection Attempt Delay of RFC
/// 8305, section 5).
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// How long the agent waits for the engine's node description before it sends the Hello message that opens a session.
const DESCRIPTION_TIMEOUT: Duration = Duration::from_secs(1);
/// An agent's session with a manager that ends sooner than this counts as a failed connection attempt.
const MIN_SESSION_DURATION: Duration = Duration::from_secs(1);
/// Delay before the agent reconnects after a successful session has ended. The delay is short because the node's lease is
/// running out. Jitter keeps the many agents of one manager from reconnecting at the same time.
const RECONNECT_DELAY: Duration = Duration::from_millis(25);
/// Backoff between rounds of connection attempts, measured from the start of a round in which all managers failed. The
/// maximum is short enough that an agent still reaches a newly elected leader in time (`Timing::new_leader_grace`).
const BACK_OFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// Delay between connection attempts of a node that was removed from the cluster.
const REMOVED_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Connects the agent to a manager, and reconnects when the session ends.
#[derive(Debug)]
pub(super) struct ManagerConnector {
    pub(super) env: Env,
    pub(super) shared: Arc<SharedState>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) link: Arc<dyn ManagerLink>,
    /// Serves the managers' tunnel requests.
    pub(super) tunnels: TunnelServer,
    pub(super) node: NodeId,
    pub(super) timing: Timing,
    pub(super) scope: AsyncTaskScope,
    /// The failed connection attempts to each manager, tracked to rate-limit the log messages about them.
    pub(super) failures: Mutex<BTreeMap<SocketAddr, LogThrottle>>,
    pub(super) slow_sessions: SlowSessions,
    /// Queue for the managers' queries about resource usage on this node.
    pub(super) usage: mpsc::Sender<PendingUsageQuery>,
}

/// Why the agent has no session after trying the managers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ManagerConnectFailure {
    /// Every manager declined the agent's session or could not be connected to.
    Declined,
    /// A manager responded that this node is not in the cluster.
    Removed,
    /// A manager responded that another host is connected as this node.
    Duplicate,
}

/// The connection attempts in progress, at most one for each manager.
#[derive(Default)]
struct Attempts<'a> {
    running:
        FuturesUnordered<BoxFuture<'a, (SocketAddr, Result<ManagerSession<'a>, SessionEndReason>)>>,
    managers: BTreeSet<SocketAddr>,
}

impl ManagerConnector {
    /// Keeps a session open until the node leaves the cluster, or turns out to be a clone.
    pub(super) async fn run(self) {
        let (mut back_off, mut lost, mut pause) = (BACK_OFF, None, Duration::ZERO);
        let mut migration = SessionMigrationBackoff::new(self.timing.restart_grace / 2);
        let mut attempts = Attempts::default();
        loop {
            let round = self.env.clock.instant().after(pause);
            let (worked, removed) = match self.connect(&mut attempts, pause, lost).await {
                Ok(session) => {
                    attempts = Attempts::default();
                    let begun = self.env.clock.instant();
                    let (addr, ended) = self.run_sessions(session, &mut migration).await;
                    lost = Some(addr);
                    self.shared.connected.send_replace(None);
                    if matches!(ended, SessionEndReason::Leaving) {
                        return;
                    }
                    self.env.metrics.agent_sessions_lost.inc();
                    let worked = self.env.clock.instant().since(begun) > MIN_SESSION_DURATION;
                    if worked {
                        self.failures.lock().unwrap_or_else(PoisonError::into_inner).clear();
                    }
                    (worked, self.log_failure(addr, &ended) == ManagerConnectFailure::Removed)
                }
                // Another attempt could succeed while the other host reconnects.
                Err(ManagerConnectFailure::Duplicate) => {
                    self.shared.is_duplicate.send_replace(true);
                    return;
                }
                Err(fruitless) => (false, fruitless == ManagerConnectFailure::Removed),
            };
            publish_if_changed(&self.shared.removed, removed);
            if worked {
                back_off.reset();
            }
            if removed {
                attempts = Attempts::default();
            }
            pause = self.env.entropy.jitter(match (removed, worked) {
                (true, _) => REMOVED_RETRY_DELAY,
                (_, true) => RECONNECT_DELAY,
                (_, false) => {
                    let passed = self.env.clock.instant().since(round);
                    back_off.advance().saturating_sub(passed).max(RECONNECT_DELAY)
                }
            });
        }
    }

    /// Runs one round of attempts after a pause, and returns the session with the first manager that accepts this agent.
    async fn connect<'a>(
        &'a self,
        attempts: &mut Attempts<'a>,
        pause: Duration,
        lost: Option<SocketAddr>,
    ) -> Result<ManagerSession<'a>, ManagerConnectFailure> {
        let mut descriptions = self.shared.description.subscribe();
        let prepared = async {
            self.env.clock.sleep(pause).await;
            // If the engine's description is late, the Hello message has the description that is known by then.
            drop(
                self.env
                    .clock
                    .timeout(DESCRIPTION_TIMEOUT, descriptions.wait_for(Option::is_some))
                    .await,
            );
        };
        tokio::select! {
            biased;
            Some(outcome) = self.await_attempts(attempts, None) => return outcome,
            () = prepared => {}
        }
        for addr in self.managers_in_order(lost) {
            if !attempts.managers.insert(addr) {
                continue;
            }
            attempts
                .running
                .push(Box::pin(async move { (addr, ManagerSession::open(self, addr).await) }));
            let ended = self.await_attempts(attempts, Some(addr));
            if let Ok(Some(outcome)) = self.env.clock.timeout(self.attempt_delay(), ended).await {
                return outcome;
            }
        }
        Err(ManagerConnectFailure::Declined)
    }

    /// How long the agent waits for a manager before it also tries the next one. Managers that are slow are not helped by
    /// being asked all at once.
    fn attempt_delay(&self) -> Duration {
        CONNECTION_ATTEMPT_DELAY * self.slow_sessions.multiplier(self.env.clock.instant())
    }

    /// Waits until an attempt opens a session or finds that this node was removed. Returns `None` once all attempts have
    /// failed, or the one at `awaited`.
    async fn await_attempts<'a>(
        &self,
        attempts: &mut Attempts<'a>,
        awaited: Option<SocketAddr>,
    ) -> Option<Result<ManagerSession<'a>, ManagerConnectFailure>> {
        loop {
            let (addr, outcome) = attempts.running.next().await?;
            attempts.managers.remove(&addr);
            match outcome.map_err(|ended| self.log_failure(addr, &ended)) {
                Err(ManagerConnectFailure::Declined) if awaited == Some(addr) => return None,
                Err(ManagerConnectFailure::Declined) => {}
                outcome => return Some(outcome),
            }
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
            self.shared.connected.send_replace(None);
        }
    }

    /// Logs why there is no session with a manager.
    fn log_failure(&self, addr: SocketAddr, ended: &SessionEndReason) -> ManagerConnectFailure {
        let now = self.env.clock.instant();
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let times = failures.entry(addr).or_default().record(now);
        drop(failures);
        if matches!(ended, SessionEndReason::EchoTimeout | SessionEndReason::SendTimeout) {
            self.slow_sessions.record(now);
        }
        let failure = match ended {
            SessionEndReason::Link(LinkError::Removed) => ManagerConnectFailure::Removed,
            SessionEndReason::Link(LinkError::Duplicate) => ManagerConnectFailure::Duplicate,
            _ => ManagerConnectFailure::Declined,
        };
        match times {
            Some(_) if failure != ManagerConnectFailure::Declined => tracing::error!("{ended}"),
            Some(times) => {
                tracing::info!(manager = %addr, reason = %ended, times, "no session with this manager");
            }
            None => {}
        }
        failure
    }

    /// Whether a manager runs on this node, in the same process as this agent.
    pub(super) fn is_own(&self, manager: SocketAddr) -> bool {
        manager.ip() == *self.shared.addr.borrow()
    }

    /// The managers in the order in which the agent tries them.
    pub(super) fn managers_in_order(&self, lost: Option<SocketAddr>) -> Vec<SocketAddr> {
        let known = self.shared.managers.borrow().iter().map(|(_, addr)| *addr).collect();
        let own = *self.shared.addr.borrow();
        in_order(known, own, lost, self.env.entropy.number())
    }
}

/// Orders the managers for connection attempts, differently for each node and each round. The manager on this node
/// (`own`) is tried late: it shares the agent's process, so if that process dies, no other process sees the session close
/// and the host would count as unreachable (docs/contributing/decisions.md#own-manager-last). The manager whose session was just
/// lost (`lost`) is tried last: if its host is down, another attempt would use up the rest of the node's lease.
///
/// A lost manager on this node is tried even if it is not in the list: after an address change, it may have sent the
/// manager list before it had its own new address.
fn in_order(
    mut known: Vec<SocketAddr>,
    own: IpAddr,
    lost: Option<SocketAddr>,
    number: u64,
) -> Vec<SocketAddr> {
    if let Ok(count @ 1..) = u64::try_from(known.len()) {
        known.rotate_left(usize::try_from(number % count).unwrap_or_default());
    }
    known.extend(lost.filter(|lost| lost.ip() == own));
    known.dyn_sort_by_key(|addr| (Some(*addr) == lost, addr.ip() == own));
    known.dedup();
    known
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manager_in_the_same_process_is_the_last_one_to_try() {
        let addr = |number: u8| SocketAddr::from(([10, 0, 0, number], 2377));
        let managers_in_order = |known: &[u8], number| {
            let known = known.iter().map(|it| addr(*it)).collect();
            in_order(known, addr(1).ip(), None, number)
        };
        let mut firsts = std::collections::BTreeSet::new();
        for number in 0..12 {
            let managers_in_order = managers_in_order(&[1, 2, 3], number);
            assert_eq!(
                (managers_in_order.len(), managers_in_order[2]),
                (3, addr(1)),
                "{managers_in_order:?}"
            );
            firsts.insert(managers_in_order[0]);
        }
        assert_eq!(firsts, [addr(2), addr(3)].into(), "the others share the agents");
        assert_eq!(managers_in_order(&[1], 7), [addr(1)], "where it is the only one, it is it");
        assert_eq!(managers_in_order(&[], 7), []);
    }

    #[test]
    fn a_manager_that_was_lost_is_tried_after_all_others() {
        let addr = |number: u8| SocketAddr::from(([10, 0, 0, number], 2377));
        for number in 0..8 {
            let known = (1..=4).map(addr).collect();
            let managers_in_order = in_order(known, addr(1).ip(), Some(addr(2)), number);
            assert_eq!(
                (managers_in_order.len(), &managers_in_order[2..]),
                (4, &[addr(1), addr(2)][..])
            );
        }
    }

    #[test]
    fn the_manager_on_this_node_is_not_forgotten_when_its_address_changes() {
        let addr = |number: u8| SocketAddr::from(([10, 0, 0, number], 2377));
        let managers_in_order =
            |known: u8, lost: u8| in_order(vec![addr(known)], addr(102).ip(), Some(addr(lost)), 0);
        assert_eq!(managers_in_order(101, 102), [addr(101), addr(102)]);
        assert_eq!(managers_in_order(102, 102), [addr(102)]);
        assert_eq!(managers_in_order(101, 7), [addr(101)], "another one is gone");
    }
}
