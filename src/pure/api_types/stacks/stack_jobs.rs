//! The bodies of the routes with which a manager plans and applies changes of a stack for a browser, and the messages of
//! the stack job that does this work.

pub mod stack_forms;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_domain::service::changes::FieldChange;
use swarm_domain::stack::{DeployFile, DeployNumber, StackSnapshot};

use self::stack_forms::{StackFormRequest, StackFormResponse};
use crate::stacks::stack_variables::{StoredVariablesEdit, VariablesPlan};

/// The maximum size of the body of a request that plans or applies a change of a stack, in bytes.
pub const MAX_STACK_CHANGE_BYTES: usize = 1 << 20;

/// A change of a stack, and the body of `POST /x/v1/stacks/{name}/plan`. It has no `Debug`, because variables may be secret.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "Kind", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub enum StackChange {
    /// Deploys stack files without the folder that they came from.
    Deploy {
        files: Vec<DeployFile>,
        /// The variables that the user has set. A variable that the user has chosen to leave unset is `None`.
        #[serde(default)]
        variables: BTreeMap<String, Option<String>>,
        #[serde(default)]
        store_variables: bool,
        /// Whether to remove the services that are not in the files.
        #[serde(default)]
        prune: bool,
        /// Whether to use the tags of changed images as they are, without asking their registries for digests.
        #[serde(default)]
        keep_image_tags: bool,
        /// Whether to ask the registries about unchanged images too, so that a tag that was pushed again is deployed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        refresh_images: bool,
    },
    /// Returns the stack's services to a recorded deployment, or else to their state before the last deployment.
    Rollback { to: Option<DeployNumber> },
    /// Changes the stack's stored variables, and deploys it with them.
    Variables {
        #[serde(default)]
        edit: StoredVariablesEdit,
    },
    /// Removes the stack, and keeps its volumes.
    Remove,
}

/// The body of `POST /x/v1/stacks/{name}/apply`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct ApplyStackChangeRequest {
    pub change: StackChange,
    /// The fingerprint of the plan that the user has seen. The change is refused if its plan has another one by now.
    pub fingerprint: String,
    /// Whether to roll back the whole deployment if a service fails to converge.
    #[serde(default)]
    pub atomic: bool,
    /// Whether to finish without waiting for the services to converge.
    #[serde(default)]
    pub detach: bool,
}

/// The response to `POST /x/v1/stacks/{name}/plan`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackPlanResponse {
    /// The digest of the plan and of the stack's state. It is absent if the change has errors.
    pub fingerprint: Option<String>,
    /// The objects that the change affects, or has a note about.
    pub objects: Vec<StackObjectChange>,
    pub stores_files: bool,
    /// The services of the stack that are not in the files.
    pub orphans: Vec<String>,
    /// The volumes that the stack mounts now and no longer mounts afterwards. Their data is not removed.
    pub unmounted_volumes: Vec<String>,
    /// The things that came from the stack's folder, and that stay as they are deployed.
    pub kept: Vec<KeptStackInput>,
    pub variables: Vec<StackVariable>,
    pub stored_variables: Option<VariablesPlan>,
    /// The reasons why the change may not last, or not have the expected effect.
    pub cautions: Vec<String>,
    /// The external secrets that need a value, by their names within the stack.
    pub missing_secrets: Vec<String>,
    /// The external configs that need a value, by their names within the stack.
    pub missing_configs: Vec<String>,
    /// Whether a service needs an `env_file` that the cluster does not have.
    #[serde(default)]
    pub lacks_env_file: bool,
    pub warnings: Vec<StackFileMessage>,
    /// The reasons why the change cannot be applied.
    pub errors: Vec<StackFileMessage>,
}

/// The change of one network, secret, config or service of a stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackObjectChange {
    /// The kind of the object: `network`, `secret`, `config` or `service`.
    pub kind: String,
    pub name: String,
    /// What happens to the object: `create`, `update`, `restart`, `remove` or `keep`.
    pub action: String,
    pub changes: Vec<FieldChange>,
    pub notes: Vec<String>,
}

/// Something that came from the folder of a stack, and that a deployment without the folder keeps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeptStackInput {
    pub kind: KeptStackInputKind,
    /// The name of the service, secret or config, or the relative path.
    pub name: String,
}

/// The kinds of things that a deployment without the stack's folder keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeptStackInputKind {
    /// The built image of a service.
    Build,
    /// The upload, volume or host path that stands for a relative path.
    Path,
    Secret,
    Config,
    /// The variables that a service got from its `env_file`.
    EnvFile,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackVariable {
    pub name: String,
    pub source: StackVariableSource,
    /// The stored or deployed value, unless the variable's name suggests a credential.
    pub value: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StackVariableSource {
    /// The request sets the variable, or leaves it unset on purpose.
    Request,
    Stored,
    /// The value was read from the running services.
    Deployed,
    /// The variable stays unset, which loses no value that the services run with.
    Unset,
    /// The value is not known, so the user must give it.
    Missing,
}

/// An error or a warning about a change of a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackFileMessage {
    pub text: String,
    /// The name of the file that the message is about, if it is about one.
    pub file: Option<String>,
    /// The line in that file, counted from 1.
    pub line: Option<usize>,
}

impl StackFileMessage {
    /// Creates a message that is about no particular line.
    pub const fn without_position(text: String) -> Self {
        Self { text, file: None, line: None }
    }
}

/// The response to `GET /x/v1/stacks/{name}/history/{number}/changes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployChangesResponse {
    /// The deployment with which this one is compared; `None` if there is no earlier one.
    pub from: Option<DeployNumber>,
    pub objects: Vec<StackObjectChange>,
}

/// A line that a stack job writes. The response to `POST /x/v1/stacks/{name}/apply` is a stream of these, which ends with
/// `succeeded`, `failed` or `outdated`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "Event", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum StackJobEvent {
    /// A change was made, such as the creation of a service.
    Output {
        text: String,
    },
    /// The job has a warning or other information.
    Note {
        text: String,
    },
    /// The job waits for these services, given as pairs of name and status.
    Progress {
        services: Vec<(String, String)>,
    },
    /// The job has computed a plan or a difference.
    Planned {
        plan: Box<StackPlanResponse>,
    },
    /// The job has read the stack's files for a form, and has made its edit.
    Edited {
        form: Box<StackFormResponse>,
    },
    /// A form's edit is not possible.
    Refused {
        reason: String,
    },
    /// The change was applied.
    Succeeded,
    /// The stack has changed since the plan was made, so nothing was changed.
    Outdated,
    Failed {
        error: String,
    },
}

impl StackJobEvent {
    /// Whether this event is the last one of its job.
    pub const fn is_final(&self) -> bool {
        match self {
            Self::Output { .. } | Self::Note { .. } | Self::Progress { .. } => false,
            Self::Planned { .. }
            | Self::Edited { .. }
            | Self::Refused { .. }
            | Self::Succeeded
            | Self::Outdated
            | Self::Failed { .. } => true,
        }
    }
}

/// The work on a stack that a manager hands to a sandboxed process, which runs the command line's code.
#[derive(Clone, Serialize, Deserialize, derive_more::Debug)]
#[debug("StackJob({stack:?})")]
pub struct StackJob {
    pub stack: String,
    pub operation: StackJobOperation,
}

#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub enum StackJobOperation {
    Plan(StackChange),
    Apply(ApplyStackChangeRequest),
    /// Edits the stored files for a form. The random `salt` is for the hash of a password.
    Edit {
        request: StackFormRequest,
        salt: [u8; 16],
    },
    /// Computes the differences between two snapshots of the stack.
    Compare {
        from: StackSnapshot,
        to: StackSnapshot,
    },
}
