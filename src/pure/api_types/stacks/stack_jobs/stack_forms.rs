//! The bodies of `POST /x/v1/stacks/{name}/edit`, which turns a form's values into edited stack files and their plan.
//!
//! Settings are given as the files have them, before interpolation. In a new value, `$` is a dollar sign, except in the
//! references to variables that the old value has.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_domain::stack::{DeployFile, DeployNumber};

use crate::stacks::stack_jobs::StackPlanResponse;

/// The body of `POST /x/v1/stacks/{name}/edit`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct StackFormRequest {
    /// Without an edit, the response has only the present settings.
    pub edit: Option<StackFormEdit>,
    /// The deployment whose settings the form has shown. The edit is refused if the stack has other files by now.
    pub files_of: Option<DeployNumber>,
    /// The variables for the plan, as in a deployment. If there are any, the planned change stores them.
    #[serde(default)]
    pub variables: BTreeMap<String, Option<String>>,
    /// Whether the plan uses new image tags without asking their registries.
    #[serde(default)]
    pub keep_image_tags: bool,
}

/// A change of a stack's files. Services and volumes have their names in the files.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "Kind", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub enum StackFormEdit {
    /// Sets the routes of a service. An empty port or redirect is removed.
    Domains {
        service: String,
        domains: String,
        port: String,
        redirect: String,
        password: RoutePasswordEdit,
    },
    /// Removes the routes of a service with their options.
    RemoveDomains { service: String },
    /// Sets backup labels, given without their prefix. One with an empty value is removed.
    Backup { volume: String, settings: Vec<(String, String)> },
    /// Adds a database that only the services `clients` may reach.
    Database { engine: DatabaseEngine, name: String, clients: Vec<String> },
    /// Sets the image of a service, or with `everywhere`, of all that have the same one.
    Image { service: String, image: String, everywhere: bool },
}

/// A change of the basic authentication of a service's routes.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "Kind", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub enum RoutePasswordEdit {
    Keep,
    Remove,
    /// Replaces all users with this one. The files get only a hash of the password.
    Set {
        user: String,
        password: String,
    },
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DatabaseEngine {
    Postgres,
    Redis,
}

/// The response to `POST /x/v1/stacks/{name}/edit`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackFormResponse {
    /// The deployment whose files were read.
    pub files_of: DeployNumber,
    /// Whether the stack follows a git repository, so that the edit must be committed there.
    pub is_followed: bool,
    /// Whether the stored files are formatted differently from the originals, so that a patch would not fit those.
    pub is_reformatted: bool,
    /// The running services, before the edit.
    pub services: Vec<StackFormService>,
    /// The named volumes that they mount, before the edit.
    pub volumes: Vec<StackFormVolume>,
    pub files_before: Vec<DeployFile>,
    pub files: Vec<DeployFile>,
    /// What the user needs to know about the edit, such as how to reach a new database.
    pub notes: Vec<String>,
    /// The plan of the change `deploy` with `files`, and with the request's variables and treatment of tags.
    pub plan: Option<StackPlanResponse>,
}

/// The settings of a service that forms change. One that the files do not have is empty.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackFormService {
    pub name: String,
    pub image: String,
    pub is_database: bool,
    pub domains: String,
    pub port: String,
    pub redirect: String,
    /// The users of the routes' basic authentication.
    pub users: Vec<String>,
}

/// A volume with its backup settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackFormVolume {
    pub name: String,
    /// The volume's name in the cluster.
    pub full_name: String,
    /// The backup labels, without their prefix.
    pub backup: BTreeMap<String, String>,
    pub preset: Option<String>,
}
