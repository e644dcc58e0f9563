//! Decides when an agent connects, and to which manager. The simulated nodes of the load test use the same code.
//!
//! Every manager can serve every agent. An agent that lost its manager tries the others in turn, the next one when the
//! previous one has declined or has not responded for a while: if a cluster loses two hosts at once, the leases of their
//! agents must not expire. The agent backs off only after a whole round of managers has failed. An attempt at a manager that
//! hangs goes on beside the later rounds, and delays none of them.

mod order;
mod slow_sessions;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use swarm_env::{Env, ExponentialBackoff, Instant};

pub use self::order::in_order;
pub use self::slow_sessions::SlowSessions;

/// If a manager has not responded after this time, the next one is tried in parallel (the Connection Attempt Delay of RFC
/// 8305, section 5).
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Timeout for the manager's response to the Hello message that opens an agent's session. It includes up to 5 s in which
/// a lagging manager catches up with the Raft log position of this node's assignments.
pub const WELCOME_TIMEOUT: Duration = Duration::from_secs(7);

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

/// Why a session has ended, or could not be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionFailure {
    /// The manager has declined or closed the session, or the connection has failed.
    Closed,
    /// The manager has stopped responding in an open session.
    Slow,
    /// A manager responded that this node is not in the cluster.
    Removed,
    /// A manager responded that another host is connected as this node.
    Duplicate,
}

/// The node for which a [`Reconnector`] opens sessions.
pub trait SessionClient: Sync {
    type Session<'a>: Send
    where
        Self: 'a;

    /// Completes when the node can describe itself to a manager.
    fn prepare(&self) -> BoxFuture<'_, ()>;

    /// The managers in the order of [`in_order`].
    fn managers_in_order(&self, lost: Option<SocketAddr>) -> Vec<SocketAddr>;

    /// Opens a session, and waits until the manager accepts it.
    fn open(&self, addr: SocketAddr) -> BoxFuture<'_, Result<Self::Session<'_>, SessionFailure>>;

    /// The cluster's `Timing::reconnect_delay`, or zero if this node cannot wait.
    fn reconnect_delay(&self) -> Duration;

    fn slow_sessions(&self) -> &SlowSessions;
}

type AttemptOutcome<'a, C> = Result<<C as SessionClient>::Session<'a>, SessionFailure>;

/// Opens one session after another.
#[derive(Debug)]
pub struct Reconnector<'a, C: SessionClient> {
    client: &'a C,
    env: &'a Env,
    /// The connection attempts in progress, one for each of the `attempted` managers.
    attempts: FuturesUnordered<BoxFuture<'a, (SocketAddr, AttemptOutcome<'a, C>)>>,
    attempted: BTreeSet<SocketAddr>,
    back_off: ExponentialBackoff,
    /// The manager of the last session.
    lost: Option<SocketAddr>,
    /// The time before the next round.
    pause: Duration,
    round_started_at: Instant,
    connected_at: Instant,
}

impl<'a, C: SessionClient> Reconnector<'a, C> {
    /// Creates a reconnector whose first round starts without a pause.
    pub fn new(client: &'a C, env: &'a Env) -> Self {
        Self {
            client,
            env,
            attempts: FuturesUnordered::new(),
            attempted: BTreeSet::new(),
            back_off: BACK_OFF,
            lost: None,
            pause: Duration::ZERO,
            round_started_at: Instant::default(),
            connected_at: Instant::default(),
        }
    }

    /// Runs one round of attempts after a pause, and returns the session with the first manager that accepts the node.
    pub async fn connect(&mut self) -> AttemptOutcome<'a, C> {
        self.round_started_at = self.env.clock.instant().after(self.pause);
        let outcome = self.run_round().await;
        match outcome {
            Ok(_) => {
                self.cancel_attempts();
                self.connected_at = self.env.clock.instant();
            }
            Err(failure) => self.back_off(failure),
        }
        outcome
    }

    /// Records the end of the session, and returns whether it has lasted long enough to count as a success.
    pub fn session_ended(&mut self, addr: SocketAddr, failure: SessionFailure) -> bool {
        let now = self.env.clock.instant();
        self.lost = Some(addr);
        let mut delay = RECONNECT_DELAY;
        if failure == SessionFailure::Slow {
            // Most of the node's lease has passed by now.
            self.client.slow_sessions().record(now);
        } else {
            delay = delay.max(self.client.reconnect_delay());
        }
        let has_lasted = now.since(self.connected_at) > MIN_SESSION_DURATION;
        if has_lasted && failure != SessionFailure::Removed {
            self.back_off.reset();
            self.pause = self.env.entropy.jitter(delay);
        } else {
            self.back_off(failure);
        }
        has_lasted
    }

    fn back_off(&mut self, failure: SessionFailure) {
        let delay = if failure == SessionFailure::Removed {
            self.cancel_attempts();
            REMOVED_RETRY_DELAY
        } else {
            let passed = self.env.clock.instant().since(self.round_started_at);
            let interval = self.back_off.advance().max(self.client.reconnect_delay());
            interval.saturating_sub(passed).max(RECONNECT_DELAY)
        };
        self.pause = self.env.entropy.jitter(delay);
    }

    fn cancel_attempts(&mut self) {
        self.attempts.clear();
        self.attempted.clear();
    }

    async fn run_round(&mut self) -> AttemptOutcome<'a, C> {
        let Self { client, env, pause, .. } = *self;
        let prepared = async {
            env.clock.sleep(pause).await;
            client.prepare().await;
        };
        tokio::select! {
            biased;
            Some(outcome) = self.await_attempts(None) => return outcome,
            () = prepared => {}
        }
        for addr in client.managers_in_order(self.lost) {
            if !self.attempted.insert(addr) {
                continue;
            }
            let attempt = client.open(addr);
            self.attempts.push(Box::pin(async move { (addr, attempt.await) }));
            let ended = env.clock.timeout(self.attempt_delay(), self.await_attempts(Some(addr)));
            if let Ok(Some(outcome)) = ended.await {
                return outcome;
            }
        }
        Err(SessionFailure::Closed)
    }

    /// How long the agent waits for a manager before it also tries the next one. Managers that are slow, or have many agents
    /// to accept, are not helped by being asked all at once.
    fn attempt_delay(&self) -> Duration {
        let multiplier = self.client.slow_sessions().multiplier(self.env.clock.instant());
        (CONNECTION_ATTEMPT_DELAY * multiplier).max(self.client.reconnect_delay())
    }

    /// Waits until an attempt opens a session or finds that no manager will accept this node. Returns `None` once all attempts
    /// have failed, or the one at `awaited`.
    async fn await_attempts(
        &mut self,
        awaited: Option<SocketAddr>,
    ) -> Option<AttemptOutcome<'a, C>> {
        loop {
            let (addr, outcome) = self.attempts.next().await?;
            self.attempted.remove(&addr);
            if !matches!(outcome, Err(SessionFailure::Closed | SessionFailure::Slow)) {
                return Some(outcome);
            }
            if awaited == Some(addr) {
                return None;
            }
        }
    }
}
