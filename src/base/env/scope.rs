//! Structured concurrency: every async task has an owner that cancels it and waits for it to end.

use std::any::Any;
use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// An owner of async tasks. Child scopes end with their parents. A panic in an async task ends the process (the panic
/// hook of `daemon` aborts), since a manager with missing tasks is worse than none.
#[derive(Clone, Debug)]
pub struct AsyncTaskScope {
    name: Arc<str>,
    cancel: CancellationToken,
    tasks: TaskTracker,
    latency: Option<Arc<dyn SimulatedLatency>>,
}

type AnyResult = Box<dyn Any + Send>;

/// Supplies the simulated duration of blocking work. In a simulation, the caller sleeps for that time and then does the
/// work itself, since real threads would make the order of events nondeterministic.
pub trait SimulatedLatency: Send + Sync + Debug {
    fn next(&self) -> Duration;
}

impl AsyncTaskScope {
    /// Creates the root cancellation scope, which owns async tasks and has no parent scope.
    pub fn root(name: &str) -> Self {
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        Self { name: name.into(), cancel, tasks, latency: None }
    }

    /// Creates the root cancellation scope for the async tasks of a process in a single-threaded simulation test.
    pub fn simulated(name: &str, latency: Arc<dyn SimulatedLatency>) -> Self {
        Self { latency: Some(latency), ..Self::root(name) }
    }

    /// Creates a child cancellation scope, which is cancelled together with this scope and can also be cancelled on its
    /// own.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        Self {
            name: format!("{}/{name}", self.name).into(),
            cancel: self.cancel.child_token(),
            tasks: TaskTracker::new(),
            latency: self.latency.clone(),
        }
    }

    /// Spawns an async task that ends by itself or with the scope. The scope drops the future at an await point, so
    /// everything that it holds must be safe to drop.
    pub fn spawn<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed(name, Box::pin(future));
    }

    /// Not generic, so that tokio's task code is compiled once instead of for each of a hundred futures.
    fn spawn_boxed(&self, name: &'static str, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let cancel = self.cancel.clone();
        let scope = Arc::clone(&self.name);
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = cancel.cancelled() => tracing::trace!(%scope, routine = name, "cancelled"),
                () = future => tracing::trace!(%scope, routine = name, "ended"),
            }
        });
    }

    /// Runs blocking work on a thread for such work and awaits the result; `None` if the work
    /// panicked.
    pub async fn blocking<T, F>(&self, work: F) -> Option<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let Some(latency) = &self.latency else {
            let result = self.spawn_blocking(Box::new(|| Box::new(work()))).await.ok()?;
            return result.downcast().ok().map(|it| *it);
        };
        tokio::time::sleep(latency.next()).await;
        Some(work())
    }

    /// Not generic, for the same reason as [`Self::spawn_boxed`].
    fn spawn_blocking(&self, work: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
        self.tasks.spawn_blocking(work)
    }

    /// The duration of blocking work in a simulation; `None` on a real machine.
    pub fn latency(&self) -> Option<Arc<dyn SimulatedLatency>> {
        self.latency.clone()
    }

    pub async fn cancelled(&self) {
        self.cancel.cancelled().await;
    }

    pub fn is_cancelled(&self) -> bool {
        self.cancel.is_cancelled()
    }

    /// Cancels the scope and its children, without waiting.
    pub fn cancel(&self) {
        self.cancel.cancel();
    }

    /// Cancels the scope and its children, and waits at most `limit` for the async tasks of this scope. Returns whether
    /// all of them ended.
    pub async fn shutdown(&self, limit: Duration) -> bool {
        self.cancel.cancel();
        self.tasks.close();
        tokio::time::timeout(limit, self.tasks.wait()).await.is_ok()
    }
}
