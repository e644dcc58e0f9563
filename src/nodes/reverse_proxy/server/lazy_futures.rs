//! Helpers that wait for rare events, such as timeouts, without adding cost to each request.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use swarm_env::{Clock, Instant};

/// A timer that is reused for consecutive deadlines. It is reset only after it has expired, or for an earlier deadline.
#[derive(Default, derive_more::Debug)]
#[debug("LazyTimer")]
pub(super) struct LazyTimer(Option<(Instant, Sleep)>);

type Sleep = Pin<Box<dyn Future<Output = ()> + Send>>;

impl LazyTimer {
    /// Completes when the deadline has passed.
    pub(super) async fn sleep_until(&mut self, clock: &dyn Clock, deadline: impl Fn() -> Instant) {
        // The timeout may have been shortened since the timer was set.
        self.0.take_if(|(expiry, _)| *expiry > deadline());
        loop {
            if let Some((_, sleep)) = &mut self.0 {
                sleep.await;
                self.0 = None;
            }
            let expiry = deadline();
            let remaining = expiry.since(clock.instant());
            if remaining.is_zero() {
                return;
            }
            self.0 = Some((expiry, clock.sleep(remaining)));
        }
    }
}

/// A waker that records that it was woken, and then wakes the async task.
struct TaskWakeFlag {
    is_woken: AtomicBool,
    task_waker: Waker,
}

impl Wake for TaskWakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task_waker.wake_by_ref();
    }
}

/// Awaits a future that runs in the same async task as another, frequently woken future. The given future is polled only
/// after its own waker has fired, not on every wakeup of the async task.
pub(super) async fn poll_when_woken<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let mut flag: Option<Arc<TaskWakeFlag>> = None;
    poll_fn(|cx| {
        let is_quiet = |it: &TaskWakeFlag| !it.is_woken.load(Ordering::Acquire);
        if flag.as_ref().is_some_and(|it| is_quiet(it) && it.task_waker.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        let fresh =
            TaskWakeFlag { is_woken: AtomicBool::new(false), task_waker: cx.waker().clone() };
        let waker = Waker::from(Arc::clone(flag.insert(Arc::new(fresh))));
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_env::Env;
    use tokio::sync::oneshot;

    use super::super::worker::spawn;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_timer_of_an_earlier_wait_ends_no_later_one() {
        let (clock, mut timer) = (Env::system().clock, LazyTimer::default());
        let second = |count: u64| Instant(Duration::from_secs(count));
        let first = clock.timeout(second(4).0, timer.sleep_until(&*clock, || second(5))).await;
        assert!(first.is_err());
        timer.sleep_until(&*clock, || second(9)).await;
        assert_eq!(clock.instant().0.as_secs(), 9);
        let long = clock.timeout(second(1).0, timer.sleep_until(&*clock, || second(300))).await;
        assert!(long.is_err());
        timer.sleep_until(&*clock, || second(12)).await;
        assert_eq!(clock.instant().0.as_secs(), 12, "nor does it delay an earlier deadline");
    }

    #[tokio::test]
    async fn what_is_seldom_is_polled_when_it_asks() {
        let ((tell, mut told), (report, polled)) = (oneshot::channel(), oneshot::channel());
        // Runs as a spawned task, whose waker stays the same; the waker of a test may change.
        spawn(async move {
            let mut polls = 0;
            let counted = poll_fn(|cx| {
                polls += 1;
                Pin::new(&mut told).poll(cx)
            });
            let busy = async {
                for _ in 0..10 {
                    tokio::task::yield_now().await;
                }
                tell.send("now").unwrap();
            };
            let heard = tokio::join!(poll_when_woken(counted), busy).0;
            report.send((heard, polls)).unwrap();
        });
        assert_eq!(polled.await, Ok((Ok("now"), 2)));
    }
}
