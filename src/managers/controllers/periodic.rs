//! Runs a controller while its node is the leader.

use std::time::Duration;

use swarm_app::App;
use swarm_raft::{Store, while_leading};

/// Runs a periodic job (`round`) once per `interval` while this node is the Raft leader. A running job is cancelled
/// when the leadership ends. The intervals count from this call, not from the election, so frequent elections do not
/// postpone the work.
pub(crate) async fn repeat_while_leading<F: Future<Output = ()>>(
    app: &App,
    interval: Duration,
    round: impl Fn(Store) -> F,
) {
    let (clock, round) = (&app.env.clock, &round);
    let started = clock.instant();
    let repeat = |store: Store| async move {
        clock.sleep(time_to_next_round(clock.instant().since(started), interval)).await;
        loop {
            round(store.clone()).await;
            clock.sleep(interval).await;
        }
    };
    run_while_leading(app, repeat).await;
}

/// Starts `controller` whenever this node becomes the Raft leader, and cancels it when the leadership ends. It runs only
/// while the state is current.
pub(crate) async fn run_while_leading<F: Future<Output = ()>>(
    app: &App,
    controller: impl Fn(Store) -> F,
) {
    let mut stores = app.store.clone();
    loop {
        let store = stores.borrow_and_update().clone();
        let as_manager = async {
            if let Some(store) = &store {
                let controller = &controller;
                let in_term = |_| async move {
                    store.freshness().while_current(|| controller(store.clone())).await;
                };
                while_leading(store, in_term).await;
            }
        };
        tokio::select! {
            biased;
            Ok(()) = stores.changed() => continue,
            () = as_manager => {}
        }
        if stores.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the time from `elapsed` to the next multiple of `interval`.
fn time_to_next_round(elapsed: Duration, interval: Duration) -> Duration {
    let passed = elapsed.as_nanos().checked_rem(interval.as_nanos()).unwrap_or_default();
    interval.saturating_sub(Duration::from_nanos(u64::try_from(passed).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_does_not_postpone_the_next_round() {
        let wait =
            |elapsed| time_to_next_round(Duration::from_secs(elapsed), Duration::from_secs(30));
        assert_eq!([0, 1, 29, 30, 70].map(|elapsed| wait(elapsed).as_secs()), [30, 29, 1, 30, 20]);
    }
}
