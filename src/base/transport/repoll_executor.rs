//! An executor for HTTP/2 connections that avoids needless wake-ups of a second thread.
//!
//! hyper's task for a stream wakes itself while it runs, once per message. tokio then queues the
//! task for other threads and wakes a sleeping one: half of all wake-ups of an idle manager. This
//! executor polls such a task again at once; if the task wakes itself once more, it yields as
//! usual.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

/// How many times in a row an async task that wakes itself is polled before it yields.
const MAX_POLLS_BEFORE_YIELD: usize = 2;

/// Spawns tasks on the current tokio runtime, and polls a task again at once if it wakes itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct ImmediateRepollExecutor;

impl<F> hyper::rt::Executor<F> for ImmediateRepollExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    #[expect(clippy::disallowed_methods, reason = "in tonic, a connection ends with its channel")]
    fn execute(&self, task: F) {
        drop(tokio::spawn(RepollFuture { task: Box::pin(task), inner_waker: Arc::default() }));
    }
}

/// The state flag that is set while the async task is being polled. Wake-ups during that time need not wake a thread.
const POLLED: u8 = 1;
/// The state flag that is set when the async task was woken.
const WOKEN: u8 = 2;

/// The waker of the wrapped async task. It records wake-ups during a poll, and passes all other wake-ups on to the
/// runtime.
#[derive(Debug, Default)]
struct RepollWaker {
    outer: AtomicWaker,
    state: AtomicU8,
}

impl Wake for RepollWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLED == 0 {
            self.outer.wake();
        }
    }
}

struct RepollFuture<F> {
    task: Pin<Box<F>>,
    inner_waker: Arc<RepollWaker>,
}

impl<F: Future<Output = ()>> Future for RepollFuture<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.inner_waker.outer.register(context.waker());
        let waker = Waker::from(Arc::clone(&self.inner_waker));
        for _ in 0..MAX_POLLS_BEFORE_YIELD {
            self.inner_waker.state.store(POLLED, Ordering::Release);
            let polled = self.task.as_mut().poll(&mut Context::from_waker(&waker));
            // From here on, a wake-up of the inner task wakes the outer one.
            let was_woken = self.inner_waker.state.swap(0, Ordering::AcqRel) & WOKEN != 0;
            if polled.is_ready() || !was_woken {
                return polled;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use hyper::rt::Executor as _;
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_external_wakeup_is_lost() {
        const MESSAGES: usize = 20_000;
        let (sender, mut receiver) = mpsc::channel(1);
        let (done, all) = oneshot::channel();
        ImmediateRepollExecutor.execute(async move {
            let mut count = 0;
            while receiver.recv().await.is_some() {
                count += 1;
            }
            done.send(count).unwrap();
        });
        // The channel is always full or empty, so each message causes a wake-up in both directions.
        for number in 0..MESSAGES {
            sender.send(number).await.unwrap();
        }
        drop(sender);
        assert_eq!(all.await, Ok(MESSAGES));
    }

    #[tokio::test]
    async fn task_that_always_wakes_itself_still_yields() {
        let polls = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&polls);
        ImmediateRepollExecutor.execute(std::future::poll_fn(move |context| {
            counted.fetch_add(1, Ordering::Relaxed);
            context.waker().wake_by_ref();
            Poll::Pending
        }));
        while polls.load(Ordering::Relaxed) < 10 * MAX_POLLS_BEFORE_YIELD {
            tokio::task::yield_now().await;
        }
    }
}
