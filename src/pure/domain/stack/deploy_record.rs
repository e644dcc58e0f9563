//! The record of one deployment in the history of a stack.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{StackContentId, Timestamp};

/// The number of a deployment in the history of its stack: 1, 2, 3, …
pub type DeployNumber = u64;

/// How long a deployment's client counts as alive after its last report.
pub const DEPLOY_LEASE: Duration = Duration::from_secs(20);

/// One deployment in the history of a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployRecord {
    pub number: DeployNumber,
    /// The authenticated account or local user who deployed. For changes without a deployment, all who made them, with commas.
    pub author: String,
    /// The user who has asked the author, a git source, for this deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requester: Option<String>,
    /// When the deployment began.
    pub started_at: Timestamp,
    /// When the deployment's outcome became known.
    pub finished_at: Option<Timestamp>,
    /// What started the deployment.
    pub source: DeploySource,
    pub files: RecordedFiles,
    /// The stack's services as the deployment specified them.
    pub snapshot: RecordedSnapshot,
    /// The services that the deployment created, updated and removed.
    pub changes: ServiceChanges,
    /// How the deployment ended.
    pub outcome: DeployOutcome,
    /// Why the deployment did not succeed, or what limits its success, such as that no request has tested it.
    pub reason: String,
    /// The time until which the deployment's client counts as alive. Without a lease, the leader decides the outcome.
    pub lease_expires_at: Option<Timestamp>,
    /// The stored variables that were removed after the deployment began. Only format 8 has any.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed_variables: BTreeSet<String>,
}

impl DeployRecord {
    /// Creates the record of a deployment that begins now and has not changed anything yet.
    pub fn new(number: DeployNumber, source: DeploySource, now: Timestamp) -> Self {
        Self {
            number,
            author: String::new(),
            requester: None,
            started_at: now,
            finished_at: None,
            source,
            files: RecordedFiles::Absent,
            snapshot: RecordedSnapshot::Pending,
            changes: ServiceChanges::default(),
            outcome: DeployOutcome::Running,
            reason: String::new(),
            lease_expires_at: None,
            removed_variables: BTreeSet::new(),
        }
    }

    /// Returns who or what has made the change, as users read it.
    pub fn made_by(&self) -> &str {
        self.requester.as_deref().unwrap_or(&self.author)
    }

    /// Whether the deployment's client has not made all its changes yet.
    pub fn is_applying(&self) -> bool {
        self.snapshot == RecordedSnapshot::Pending
    }

    /// Whether the deployment is running and its client is alive.
    pub fn has_live_client(&self, now: Timestamp) -> bool {
        self.lease_expires_at.is_some_and(|expiry| now < expiry)
    }
}

/// What started a deployment of a stack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Kind", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum DeploySource {
    /// A user deployed files, with `swarm stack deploy` or a client library.
    #[default]
    CommandLine,
    /// A user deployed files that a manager received from a browser.
    Dashboard,
    /// The stack follows a git repository, and a commit of it was deployed.
    Git {
        /// The repository's URL, without credentials.
        url: String,
        /// The full hash of the commit.
        commit: String,
    },
    /// A user rolled the stack back.
    Rollback {
        /// The deployment that was restored; `None` for a rollback of the last deployment, without `--to`.
        to: Option<DeployNumber>,
    },
    /// The stack existed before its history began.
    TakenOver,
    /// The stack's services were changed without a recorded deployment, such as by `docker stack deploy` or `service
    /// update`.
    External,
}

impl DeploySource {
    /// Whether a client has made the deployment, as opposed to a state of the stack that the managers have found.
    pub const fn is_from_client(&self) -> bool {
        match self {
            Self::CommandLine | Self::Dashboard | Self::Git { .. } | Self::Rollback { .. } => true,
            Self::TakenOver | Self::External => false,
        }
    }
}

impl fmt::Display for DeploySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CommandLine => f.write_str("command line"),
            Self::Dashboard => f.write_str("dashboard"),
            Self::Git { commit, .. } => write!(f, "git {commit:.12}"),
            Self::Rollback { to: Some(number) } => write!(f, "rollback to {number}"),
            Self::Rollback { to: None } => f.write_str("rollback"),
            Self::TakenOver => f.write_str("taken over"),
            Self::External => f.write_str("external change"),
        }
    }
}

/// How a deployment of a stack ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeployOutcome {
    /// The deployment is still changing the stack, or its services have not converged yet.
    Running,
    /// All services have converged.
    Succeeded,
    /// A change was rejected, or a service did not converge.
    Failed,
    /// The deployment failed, and the services are as they were before it.
    RolledBack,
    /// The deployment's client was lost before it had made all changes, or the next deployment or a change that
    /// supersedes it came before the services had converged.
    Interrupted,
    /// The record describes a state that the managers have found, so no deployment was observed.
    Unknown,
}

impl DeployOutcome {
    /// Returns the outcome as users read it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::RolledBack => "rolled back",
            Self::Interrupted => "interrupted",
            Self::Unknown => "unknown",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordedFiles {
    /// The deployment was made without files.
    Absent,
    /// The files exceeded the size limit, and were not stored.
    TooLarge,
    Stored(StackContentId),
}

/// The services of a stack in the record of a deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordedSnapshot {
    /// The deployment has not made all its changes yet.
    Pending,
    /// The stack exceeded the size limit, and its services were not stored.
    TooLarge,
    /// The index of the services is stored in the content object with this ID.
    Stored(StackContentId),
}

/// The services that a deployment created, updated and removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceChanges {
    pub created: Vec<String>,
    pub updated: Vec<String>,
    pub removed: Vec<String>,
    /// The number of further changed services, whose names are left out to limit the record's size.
    pub omitted: usize,
}

/// What the client of a running deployment reports to the managers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Event", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum DeployProgress {
    /// The client is alive, and renews its lease.
    Heartbeat,
    /// The client has made all changes that it is going to make, so the managers can record the stack's services.
    Applied,
    /// The client exits without waiting for the services to converge.
    Detached,
    /// The client has stopped waiting for the services, and has seen no failure.
    Finished,
    /// The user has cancelled the deployment before it had made all changes, or another change has superseded it.
    Interrupted {
        /// The client's error message.
        reason: String,
    },
    Failed {
        /// The client's error message.
        reason: String,
    },
    /// The deployment has failed, and the client has rolled it back.
    RolledBack {
        /// The client's error message.
        reason: String,
    },
}
