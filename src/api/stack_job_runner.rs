//! Starts stack jobs for the callers of the API, within the limits on their number.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use futures::future::BoxFuture;
use http::StatusCode;

use super::error::Error;
use crate::api_types::stack_jobs::{StackJob, StackJobEvent};
use crate::app::audit::AuditActor;
use crate::domain::access::{AccessRole, Credential};

/// The maximum number of stack jobs that a manager runs at a time for all callers.
const MAX_JOBS: usize = 16;
/// The maximum number of stack jobs that a manager runs at a time for one caller.
const MAX_JOBS_PER_CALLER: usize = 6;

/// Runs the command line's code for a caller of the API. Dropping a future ends its job.
pub(crate) trait StackJobRunner: Send + Sync {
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
pub(crate) enum StackJobCaller {
    /// A local user on the Unix socket, by user ID.
    Socket(u32),
    /// A container whose service has this API role.
    Container(AccessRole),
    /// A remote caller. The credential is checked again for each request, so a revocation also stops the job.
    Remote { credential: Arc<Credential>, actor: AuditActor },
}

/// The runner of stack jobs, and the number of jobs that each caller has running. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct StackJobs {
    /// The reference is weak, because the runner holds the API.
    runner: Arc<OnceLock<Weak<dyn StackJobRunner>>>,
    running: Arc<Mutex<BTreeMap<String, usize>>>,
}

/// The permission to run one stack job, which counts against the limits until it is dropped.
pub(super) struct StackJobPermit {
    pub(super) runner: Arc<dyn StackJobRunner>,
    jobs: StackJobs,
    caller: String,
}

impl StackJobs {
    pub(super) fn set_runner(&self, runner: Weak<dyn StackJobRunner>) {
        self.runner.get_or_init(|| runner);
    }

    /// Reserves a job for the caller with this name.
    ///
    /// # Errors
    /// Fails with 429 if the caller or the manager runs too many jobs.
    pub(super) fn reserve(&self, caller: &str) -> Result<StackJobPermit, Error> {
        let runner = self.runner.get().and_then(Weak::upgrade).ok_or_else(|| {
            Error::unavailable("the daemon is starting or stopping: try again in a moment")
        })?;
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let own = running.get(caller).copied().unwrap_or_default();
        if own >= MAX_JOBS_PER_CALLER || running.values().sum::<usize>() >= MAX_JOBS {
            let text = format!(
                "this manager runs at most {MAX_JOBS} plans and deployments at a time, and {MAX_JOBS_PER_CALLER} for one account: try again when one has finished"
            );
            return Err(Error::new(StatusCode::TOO_MANY_REQUESTS, text));
        }
        running.insert(caller.to_owned(), own + 1);
        Ok(StackJobPermit { runner, jobs: self.clone(), caller: caller.to_owned() })
    }
}

impl Drop for StackJobPermit {
    fn drop(&mut self) {
        let mut running = self.jobs.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.entry(self.caller.clone()).and_modify(|count| *count -= 1);
        running.retain(|_, count| *count > 0);
    }
}
