//! A stack as an object of the cluster: its variables, its paused host names and the history of its deployments.
//!
//! The [`Stack`] itself is small. The files and service specs of its deployments are [`StackContent`] objects, which are
//! addressed by their digest, so that deployments share what has not changed.
//!
//! Each field has one writer:
//!
//! | field | writer |
//! |---|---|
//! | `variables`, `unconfirmed_variables`, `DeployRecord.removed_variables` | `app/stacks/stack_variables` |
//! | `paused_hosts` | `app/routes/pauses` |
//! | `retentions` | `state/access/retention`, for each proposal |
//! | `deploys`, `StackContent` | `app/stacks/stack_history`, which also removes the secrets and configs of expired deployments |

mod content;
mod deploy_record;
pub mod labels;
mod snapshot;
pub mod variables;

use std::collections::BTreeMap;

pub use content::{DeployFile, MAX_DEPLOY_FILES_BYTES, StackContent, StackContentBody};
pub use deploy_record::{
    DEPLOY_LEASE, DeployNumber, DeployOutcome, DeployProgress, DeployRecord, DeploySource,
    RecordedFiles, RecordedSnapshot, ServiceChanges,
};
pub use snapshot::{RecordedNetwork, RecordedService, SnapshotIndex, StackSnapshot};

use serde::{Deserialize, Serialize};

use self::variables::{StoredVariables, UnconfirmedVariables};
use super::access::ChangeAuthorRole;
use super::backup::retention::RetentionOwner;
use super::route::pause::PausedHosts;
use super::{Meta, StackId};

/// The number of deployments that the history of a stack keeps.
pub const MAX_RECORDED_DEPLOYS: usize = 10;
/// The maximum total size of the names of removed variables in the record of a deployment.
const MAX_REMOVED_NAMES_BYTES: usize = 16 << 10;

/// A part of a stack's definition, which each deployment applies to its services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StackSetting {
    Image,
    Variables,
    Domains,
    /// Anything else in the stack's files.
    File,
}

/// A stack with the history of its deployments. The stack's services, networks, secrets and configs belong to it by their
/// label, and may exist without this object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stack {
    /// The stack's ID, which is derived from its name.
    pub id: StackId,
    /// The timestamps and revisions of the stack's creation and last change.
    pub meta: Meta,
    /// The stack's name, as in the label of its objects. The empty name stands for the services outside all stacks.
    pub name: String,
    /// The stack's last deployments, oldest first.
    pub deploys: Vec<DeployRecord>,
    pub variables: StoredVariables,
    pub unconfirmed_variables: UnconfirmedVariables,
    pub paused_hosts: PausedHosts,
    /// Who has set the retention of each volume's backups, by the volume's name, with `*` for a slot. An admin's retention
    /// outlives the service and the volume, as the backups do.
    pub retentions: BTreeMap<String, RetentionOwner>,
}

impl Stack {
    /// Creates a stack without any recorded deployment.
    pub fn new(name: &str) -> Self {
        let (id, name) = (Self::id_of(name), name.to_owned());
        let (variables, paused_hosts) = (StoredVariables::default(), PausedHosts::new());
        Self {
            id,
            meta: Meta::default(),
            name,
            deploys: Vec::new(),
            variables,
            paused_hosts,
            retentions: BTreeMap::new(),
            unconfirmed_variables: UnconfirmedVariables::default(),
        }
    }

    /// Whether the stack has nothing that the cluster state must store.
    pub fn is_empty(&self) -> bool {
        self.deploys.is_empty()
            && self.variables.0.is_empty()
            && self.paused_hosts.is_empty()
            && self.retentions.is_empty()
            && self.unconfirmed_variables.0.is_empty()
    }

    /// Removes and sets stored variables, and notes in the recorded deployments which ones are gone.
    pub fn edit_variables(
        &mut self,
        author: ChangeAuthorRole,
        set: &BTreeMap<String, String>,
        remove: &[String],
    ) {
        let unconfirmed = &mut self.unconfirmed_variables.0;
        for name in set.keys().chain(remove) {
            let confirmed =
                unconfirmed.remove(name).unwrap_or_else(|| self.variables.0.get(name).cloned());
            if author == ChangeAuthorRole::Deployer {
                unconfirmed.insert(name.clone(), confirmed);
            }
        }
        self.variables.0.retain(|name, _| !remove.contains(name));
        self.variables.0.extend(set.clone());
        unconfirmed.retain(|name, confirmed| self.variables.0.get(name) != confirmed.as_ref());
        for record in &mut self.deploys {
            let mut bytes = 0;
            record.removed_variables.extend(remove.iter().cloned());
            record.removed_variables.retain(|name| {
                bytes += name.len();
                !set.contains_key(name) && bytes <= MAX_REMOVED_NAMES_BYTES
            });
        }
    }

    /// Checks that a stack's name is valid as a prefix of service names.
    pub fn check_name(name: &str) -> Result<(), String> {
        let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_part) {
            return Ok(());
        }
        Err(format!("invalid stack name {name:?}: use letters, digits, - and _, such as shop"))
    }

    pub fn id_of(name: &str) -> StackId {
        StackId::from_bytes(content::short_digest(name.as_bytes()))
    }

    pub fn deploy(&self, number: DeployNumber) -> Option<&DeployRecord> {
        self.deploys.iter().find(|it| it.number == number)
    }

    pub fn next_number(&self) -> DeployNumber {
        self.deploys.last().map_or(1, |last| last.number + 1)
    }
}
