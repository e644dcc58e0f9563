//! Keeps work on a large state off the threads that send and answer Raft's heartbeats.
//!
//! Request handlers and controllers read the state without awaiting, which takes up to seconds in a large cluster. Tokio may
//! meanwhile read from no socket, even if another of its threads is idle.

use std::future::poll_fn;
use std::pin::Pin;

use tokio::runtime::{Handle, RuntimeFlavor};

use super::Store;

/// With fewer tasks, switching threads would cost most requests more than their work.
const MIN_TASKS: usize = 5_000;

impl Store {
    /// Runs a future that may compute for long. While it does, another thread takes over the other async tasks.
    pub async fn offload<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        let views = self.watch();
        poll_fn(|cx| {
            let is_large = views.borrow().tasks.len() >= MIN_TASKS;
            if is_large && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
                tokio::task::block_in_place(|| work.as_mut().poll(cx))
            } else {
                work.as_mut().poll(cx)
            }
        })
        .await
    }
}
