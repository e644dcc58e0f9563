//! The mode of a service: how many tasks it has, and whether they run indefinitely or to completion.

use serde::{Deserialize, Serialize};

/// How many tasks a service has (Docker: `ServiceMode`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// A fixed number of tasks.
    #[serde(rename = "Replicated", alias = "replicated")]
    Replicated {
        /// Number of tasks; 1 if absent.
        #[serde(rename = "Replicas", default, skip_serializing_if = "Option::is_none")]
        replicas: Option<u64>,
    },
    /// One task on each node that qualifies.
    #[serde(rename = "Global", alias = "global")]
    Global {},
    /// A fixed number of tasks that run to completion.
    #[serde(rename = "ReplicatedJob")]
    ReplicatedJob {
        /// Highest number of tasks that run at a time; 1 if absent.
        #[serde(rename = "MaxConcurrent", default, skip_serializing_if = "Option::is_none")]
        max_concurrent: Option<u64>,
        /// Number of tasks that must end without error; the same as `max_concurrent` if absent.
        #[serde(rename = "TotalCompletions", default, skip_serializing_if = "Option::is_none")]
        total_completions: Option<u64>,
    },
    /// One task that runs to completion on each node that is eligible when the job begins.
    #[serde(rename = "GlobalJob")]
    GlobalJob {},
}

impl Default for Mode {
    fn default() -> Self {
        Self::Replicated { replicas: Some(1) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobConcurrencyAndCompletions {
    /// Highest number of tasks that run at a time.
    pub at_once: u64,
    /// Number of tasks that must end without error.
    pub total: u64,
}

#[doc(hidden)]
impl Mode {
    /// Docker's word for the mode.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Replicated { .. } => "replicated",
            Self::Global {} => "global",
            Self::ReplicatedJob { .. } => "replicated-job",
            Self::GlobalJob {} => "global-job",
        }
    }

    /// Whether the service's tasks run to completion.
    pub const fn is_job(&self) -> bool {
        match self {
            Self::Replicated { .. } | Self::Global {} => false,
            Self::ReplicatedJob { .. } | Self::GlobalJob {} => true,
        }
    }

    /// Whether the service has one task per node.
    pub const fn is_per_node(&self) -> bool {
        match self {
            Self::Replicated { .. } | Self::ReplicatedJob { .. } => false,
            Self::Global {} | Self::GlobalJob {} => true,
        }
    }

    /// The number of replicas to keep running; `None` for jobs and global services.
    pub const fn replicas(&self) -> Option<u64> {
        match self {
            Self::Replicated { replicas: Some(replicas) } => Some(*replicas),
            Self::Replicated { replicas: None } => Some(1),
            Self::Global {} | Self::ReplicatedJob { .. } | Self::GlobalJob {} => None,
        }
    }

    /// The number of numbered task slots: the replicas of a service, or the total completions of a replicated job; `None`
    /// for global services and global jobs.
    pub fn slots(&self) -> Option<u64> {
        self.replicas().or_else(|| self.extent().map(|it| it.total))
    }

    /// The size of a replicated job; `None` for all other modes.
    pub const fn extent(&self) -> Option<JobConcurrencyAndCompletions> {
        let Self::ReplicatedJob { max_concurrent, total_completions } = self else { return None };
        let at_once = match max_concurrent {
            Some(at_once) => *at_once,
            None => 1,
        };
        let total = match total_completions {
            Some(total) => *total,
            None => at_once,
        };
        Some(JobConcurrencyAndCompletions { at_once, total })
    }

    /// Fills in the defaults that clients omit but expect to read.
    pub(super) fn fill_defaults(&mut self) {
        let extent = self.extent();
        match self {
            Self::Replicated { replicas } => {
                replicas.get_or_insert(1);
            }
            Self::ReplicatedJob { max_concurrent, total_completions } => {
                *max_concurrent = extent.map(|it| it.at_once);
                *total_completions = extent.map(|it| it.total);
            }
            Self::Global {} | Self::GlobalJob {} => {}
        }
    }

    /// Returns the mode with a different number of replicas or, for a replicated job, of total completions; `None` for
    /// global services and global jobs.
    pub fn scaled(&self, count: u64) -> Option<Self> {
        match self {
            Self::Replicated { .. } => Some(Self::Replicated { replicas: Some(count) }),
            Self::ReplicatedJob { max_concurrent, .. } => Some(Self::ReplicatedJob {
                max_concurrent: *max_concurrent,
                total_completions: Some(count),
            }),
            Self::Global {} | Self::GlobalJob {} => None,
        }
    }
}

/// An earlier name of [`JobConcurrencyAndCompletions`].
#[deprecated(note = "use `JobSize`")]
pub type Extent = JobConcurrencyAndCompletions;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn omitted_job_settings_get_defaults() {
        let mode = |value| serde_json::from_value::<Mode>(value).unwrap();
        let mut job = mode(json!({"ReplicatedJob": {"MaxConcurrent": 3}}));
        assert_eq!(job.extent(), Some(JobConcurrencyAndCompletions { at_once: 3, total: 3 }));
        job.fill_defaults();
        let whole = json!({"ReplicatedJob": {"MaxConcurrent": 3, "TotalCompletions": 3}});
        assert_eq!(serde_json::to_value(&job).unwrap(), whole);
        assert_eq!(
            mode(json!({"ReplicatedJob": {}})).extent(),
            Some(JobConcurrencyAndCompletions { at_once: 1, total: 1 })
        );
        assert_eq!(
            job.scaled(9).unwrap().extent(),
            Some(JobConcurrencyAndCompletions { at_once: 3, total: 9 })
        );
        assert!(mode(json!({"GlobalJob": {}})).is_job());
    }
}
