//! Limits the bytes of large assignment diffs that a manager has in flight.
//!
//! When thousands of agents need their assignments at once, they are served in turn. Otherwise all transfers would be slow
//! together, heartbeats would wait behind them, and the sessions that time out would ask for everything again.
//!
//! A diff above 32 KiB waits for its share of 16 MiB. It is sent in slices, because a gRPC stream keeps a buffer of the size of
//! its largest message. An agent applies a diff only when it is complete, so names resolve throughout.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::Position;
use swarm_env::{Clock, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::PollSemaphore;

/// The bytes that agents may not have received yet: an eighth of a second on a gigabit link.
const BUDGET_BYTES: u32 = 16 << 20;
/// A diff counts as at most this large, so that one agent does not hold up all others.
const MAX_SHARE_BYTES: u32 = BUDGET_BYTES / 4;
/// And as at least this large, since a heartbeat may wait behind a slice of each transfer.
const MIN_SHARE_BYTES: u32 = BUDGET_BYTES / 64;
/// After this time, the transfer to a slow agent goes on without counting against the budget. A manager that sends
/// less than its budget in this time would start transfers faster than it finishes them.
const MAX_TURN: Duration = Duration::from_secs(8);

/// The bytes that all sessions of a manager may have in flight. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct TransferBudget(Arc<Semaphore>);

impl Default for TransferBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET_BYTES as usize)))
    }
}

/// One session's share of the [`TransferBudget`].
#[derive(Debug)]
pub(super) struct BudgetShare {
    budget: PollSemaphore,
    state: ShareState,
}

#[derive(Debug)]
enum ShareState {
    Idle,
    Waiting {
        bytes: u32,
    },
    Admitted {
        _share: OwnedSemaphorePermit,
        until: Instant,
        /// The position to which the diff leads, once it is being sent.
        sent: Option<Position>,
    },
}

impl BudgetShare {
    pub(super) fn new(budget: &TransferBudget) -> Self {
        Self { budget: PollSemaphore::new(Arc::clone(&budget.0)), state: ShareState::Idle }
    }

    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self.state, ShareState::Waiting { .. })
    }

    /// Returns whether a diff may be sent now. If not, the session waits until [`Self::changed`] completes, and computes
    /// the diff again from the newest state.
    pub(super) fn admit(&mut self, bytes: usize, to: Position, now: Instant) -> bool {
        if let ShareState::Admitted { sent: sent @ None, .. } = &mut self.state {
            *sent = Some(to);
            return true;
        }
        let bytes =
            u32::try_from(bytes).unwrap_or(u32::MAX).clamp(MIN_SHARE_BYTES, MAX_SHARE_BYTES);
        self.state = match self.budget.clone_inner().try_acquire_many_owned(bytes) {
            Ok(share) => ShareState::admitted(share, now, Some(to)),
            Err(_) => ShareState::Waiting { bytes },
        };
        !self.is_waiting()
    }

    /// Returns the share of a session that has waited for it, and no longer has a large diff to send.
    pub(super) fn release_unused(&mut self) {
        if matches!(self.state, ShareState::Admitted { sent: None, .. }) {
            self.state = ShareState::Idle;
        }
    }

    /// Returns the share if the agent has received the diff for which it was taken.
    pub(super) fn record_received(&mut self, position: Position) {
        if matches!(self.state, ShareState::Admitted { sent: Some(to), .. } if to <= position) {
            self.state = ShareState::Idle;
        }
    }

    /// Completes when the session's turn begins or has run out. Cancel safe.
    pub(super) async fn changed(&mut self, clock: &dyn Clock) {
        self.state = match self.state {
            ShareState::Idle => std::future::pending().await,
            ShareState::Waiting { bytes } => {
                let share = std::future::poll_fn(|cx| self.budget.poll_acquire_many(cx, bytes));
                let admitted = |share| ShareState::admitted(share, clock.instant(), None);
                share.await.map_or(ShareState::Idle, admitted)
            }
            ShareState::Admitted { until, .. } => {
                clock.sleep(until.since(clock.instant())).await;
                ShareState::Idle
            }
        };
    }
}

impl ShareState {
    const fn admitted(share: OwnedSemaphorePermit, now: Instant, sent: Option<Position>) -> Self {
        Self::Admitted { _share: share, until: now.after(MAX_TURN), sent }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use swarm_env::Env;

    use super::*;

    const TO: Position = Position { term: 1, index: 9 };

    #[tokio::test(start_paused = true)]
    async fn sessions_are_admitted_in_order_when_an_agent_has_its_diff_or_is_slow() {
        let (clock, budget) = (Env::system().clock, TransferBudget::default());
        let mut sessions: Vec<_> = (0..6).map(|_| BudgetShare::new(&budget)).collect();
        let admitted = sessions.iter_mut().map(|it| it.admit(usize::MAX, TO, clock.instant()));
        assert_eq!(admitted.collect::<Vec<_>>(), [true, true, true, true, false, false]);
        let has_turn = |it: &mut BudgetShare| it.changed(&*clock).now_or_never().is_some();
        assert!(!has_turn(&mut sessions[4]) && !has_turn(&mut sessions[5]));

        sessions[0].record_received(Position { index: 8, ..TO });
        assert!(!has_turn(&mut sessions[4]), "that was an earlier diff");
        sessions[0].record_received(TO);
        assert!(!sessions[0].admit(1, TO, clock.instant()), "others have waited longer");
        assert!(!has_turn(&mut sessions[5]) && has_turn(&mut sessions[4]));
        assert!(sessions[4].admit(usize::MAX, TO, clock.instant()));

        sessions[1].changed(&*clock).await;
        assert!(has_turn(&mut sessions[5]));
        sessions[5].release_unused();
        assert!(has_turn(&mut sessions[0]));
    }
}
