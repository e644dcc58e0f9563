//! The bodies of `/x/v1/stacks/{name}/variables`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The variables that the cluster stores for a stack.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct StoredVariablesResponse {
    pub variables: Vec<StoredVariable>,
    /// The variables that deployers have set or removed, each with its value before that. Only admins get them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unconfirmed: BTreeMap<String, Option<String>>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct StoredVariable {
    pub name: String,
    /// The value; `None` unless the caller may deploy the stack.
    pub value: Option<String>,
}

/// Changes some stored variables of a stack, and keeps the others.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct UpdateStoredVariablesRequest {
    pub set: BTreeMap<String, String>,
    pub remove: Vec<String>,
}

/// A change of stored variables that is planned and deployed. Without any variable, it deploys the stack again.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct StoredVariablesEdit {
    pub set: BTreeMap<String, String>,
    pub remove: Vec<String>,
    /// A file with the syntax of `.env`, in base64, whose variables are set too.
    pub env_file: Option<String>,
    /// Whether to leave the services as they are until the next deployment.
    pub store_only: bool,
    /// Whether to use the tags of changed images as they are, without asking their registries for digests.
    pub keep_image_tags: bool,
}

/// The names of the stored variables that a change of a stack affects.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VariablesPlan {
    pub added: Vec<String>,
    pub replaced: Vec<String>,
    pub removed: Vec<String>,
    pub deployment: VariablesDeployment,
}

/// How changed variables reach the tasks of their stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VariablesDeployment {
    Files,
    /// The change makes the leader deploy the branch that the stack follows.
    Git,
    /// The stack's git source is paused or suspended, so nothing is deployed.
    GitPaused,
    /// The cluster does not have the stack's files, so nothing is deployed.
    NoFiles,
    /// The request asks for no deployment, or the stack has no services yet.
    Later,
}
