//! Runs work only while this manager is the leader.

use tokio::sync::watch;

use crate::{Leadership, Store};

/// Runs the given leader-only async function once in each Raft term in which this manager leads, and passes it the term.
/// Returns when the store has shut down.
///
/// The controller's future is dropped as soon as the leadership ends, so it must be cancel-safe. A controller that returns
/// earlier is not started again before the next time that this manager becomes the leader.
pub async fn while_leading<F: Future<Output = ()>>(
    store: &Store,
    controller: impl FnMut(u64) -> F,
) {
    store.offload(std::pin::pin!(run_in_each_term(store.leadership(), controller))).await;
}

async fn run_in_each_term<F: Future<Output = ()>>(
    mut leadership: watch::Receiver<Leadership>,
    mut controller: impl FnMut(u64) -> F,
) {
    loop {
        let Ok(term) = leadership.wait_for(|now| now.is_self).await.map(|now| now.term) else {
            return;
        };
        let has_ended = |now: &Leadership| !now.is_self || now.term != term;
        let work = async {
            controller(term).await;
            std::future::pending().await
        };
        let is_store_open = tokio::select! {
            biased;
            is_open = async { leadership.wait_for(has_ended).await.is_ok() } => is_open,
            never = work => never,
        };
        if !is_store_open {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    #[expect(clippy::fn_params_excessive_bools, reason = "a field of the result")]
    fn leadership(term: u64, is_self: bool) -> Leadership {
        Leadership { term, leader: None, is_self }
    }

    /// Records the cancellation of a controller.
    struct Running<'a>(u64, &'a Mutex<Vec<String>>);

    impl Drop for Running<'_> {
        fn drop(&mut self) {
            self.1.lock().push(format!("cancel {}", self.0));
        }
    }

    #[test]
    fn a_duty_starts_with_each_term_as_leader_and_is_cancelled_at_its_end() {
        let (sender, receiver) = watch::channel(leadership(1, false));
        let events = &Mutex::new(Vec::new());
        let mut runner = pin!(run_in_each_term(receiver, |term| async move {
            events.lock().push(format!("start {term}"));
            let _running = Running(term, events);
            std::future::pending::<()>().await;
        }));
        let mut events_after = |term, is_self| {
            sender.send_replace(leadership(term, is_self));
            assert_eq!(runner.as_mut().now_or_never(), None);
            std::mem::take(&mut *events.lock()).join(", ")
        };
        assert_eq!(events_after(1, false), "");
        assert_eq!(events_after(2, true), "start 2");
        assert_eq!(events_after(2, true), "");
        assert_eq!(events_after(2, false), "cancel 2");
        assert_eq!(events_after(2, true), "start 2", "the quorum has returned in the same term");
        assert_eq!(events_after(4, true), "cancel 2, start 4");
        drop(sender);
        assert_eq!(runner.now_or_never(), Some(()));
        assert_eq!(*events.lock(), ["cancel 4"]);
    }

    #[test]
    fn a_duty_that_returns_waits_for_the_next_term() {
        let (sender, receiver) = watch::channel(leadership(1, true));
        let terms = &Mutex::new(Vec::new());
        let record = |term| async move { terms.lock().push(term) };
        let mut runner = pin!(run_in_each_term(receiver, record));
        for term in [1, 1, 3] {
            sender.send_replace(leadership(term, true));
            assert_eq!(runner.as_mut().now_or_never(), None);
        }
        assert_eq!(*terms.lock(), [1, 3]);
    }
}
