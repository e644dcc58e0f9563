//! Starts stack jobs for the callers of the API, within the limits on their number.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use futures::future::BoxFuture;
use http::StatusCode;
use parking_lot::Mutex;
use swarm_api_types::stacks::stack_jobs::{StackJob, StackJobEvent, StackJobOperation};
use swarm_app::access::audit::{AuditActor, NodeSocketClient};
use swarm_domain::access::audit::CallingContainer;
use swarm_domain::access::{AccessRole, Credential};
use tokio_util::sync::CancellationToken;

use crate::error::Error;

/// The maximum number of stack jobs that a manager runs at a time for all callers.
const MAX_JOBS: usize = 16;
/// The maximum number of stack jobs that a manager runs at a time for one caller.
const MAX_JOBS_PER_CALLER: usize = 6;

/// Runs the command line's code for a caller of the API. Dropping a future ends its job.
pub trait StackJobRunner: Send + Sync {
    /// Runs a job whose API requests count as those of `caller`. Passes its progress to `report`, and returns its last event.
    fn run<'a>(
        &'a self,
        job: StackJob,
        caller: &'a StackJobCaller,
        report: &'a (dyn Fn(StackJobEvent) + Sync),
    ) -> BoxFuture<'a, io::Result<StackJobEvent>>;
}

/// The caller for whom a stack job makes its API requests. The authentication middleware adds it to each request whose
/// caller may start a job.
#[derive(Clone, Debug)]
pub enum StackJobCaller {
    /// A local user on the Unix socket, by user ID.
    Socket(u32),
    Container(AccessRole, Arc<CallingContainer>),
    NodeSocket(Arc<NodeSocketClient>),
    /// A remote caller. The credential is checked again for each request, so a revocation also stops the job.
    Remote {
        credential: Arc<Credential>,
        /// The caller as the audit log names it.
        actor: AuditActor,
    },
}

/// The runner of stack jobs, and the jobs that run on this manager. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct StackJobs {
    /// The reference is weak, because the runner holds the API.
    runner: Arc<OnceLock<Weak<dyn StackJobRunner>>>,
    /// The jobs that have been started. A job counts as running until its permit is dropped.
    started: Arc<Mutex<Vec<Weak<StackJobPermit>>>>,
}

/// The permission to run one stack job, which counts against the limits until it is dropped.
pub(crate) struct StackJobPermit {
    pub(crate) runner: Arc<dyn StackJobRunner>,
    /// The token that is cancelled when a user stops the job.
    pub(crate) cancellation: CancellationToken,
    caller: String,
    /// The stack that the job changes; `None` if the job changes nothing.
    changed_stack: Option<String>,
}

impl StackJobs {
    pub(crate) fn set_runner(&self, runner: Weak<dyn StackJobRunner>) {
        self.runner.get_or_init(|| runner);
    }

    /// Admits a job for the caller with this name. Fails with 429 if the caller or the manager runs too many jobs.
    pub(crate) fn reserve(
        &self,
        job: &StackJob,
        caller: &str,
    ) -> Result<Arc<StackJobPermit>, Error> {
        let runner = self.runner.get().and_then(Weak::upgrade).ok_or_else(|| {
            Error::unavailable("the daemon is starting or stopping: try again in a moment")
        })?;
        let mut started = self.started.lock();
        started.retain(|it| it.strong_count() > 0);
        let own = started.iter().filter_map(Weak::upgrade).filter(|it| it.caller == caller).count();
        if own >= MAX_JOBS_PER_CALLER || started.len() >= MAX_JOBS {
            let text = format!(
                "this manager runs at most {MAX_JOBS} plans and deployments at a time, and {MAX_JOBS_PER_CALLER} for one account: try again when one has finished"
            );
            return Err(Error::new(StatusCode::TOO_MANY_REQUESTS, text));
        }
        let is_change = matches!(job.operation, StackJobOperation::Apply(_));
        let permit = Arc::new(StackJobPermit {
            runner,
            cancellation: CancellationToken::new(),
            caller: caller.to_owned(),
            changed_stack: is_change.then(|| job.stack.clone()),
        });
        started.push(Arc::downgrade(&permit));
        Ok(permit)
    }

    /// Stops the jobs that change a stack, and returns whether there were any.
    pub(crate) fn cancel(&self, stack: &str) -> bool {
        let mut jobs: Vec<_> = self.started.lock().iter().filter_map(Weak::upgrade).collect();
        jobs.retain(|it| it.changed_stack.as_deref() == Some(stack));
        jobs.iter().for_each(|it| it.cancellation.cancel());
        !jobs.is_empty()
    }
}
