//! The body of `POST /x/v1/stacks/{name}/limits`.

use serde::{Deserialize, Serialize};
use swarm_domain::git_source::GitUrl;

/// A change of what a stack may use. Each list replaces the stored one; an absent field and the quotas keep their values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct UpdateStackLimitsRequest {
    pub domains: Option<Vec<String>>,
    pub backup_locations: Option<Vec<String>>,
    pub backup_labels: Option<Vec<String>>,
    pub git_repositories: Option<Vec<GitUrl>>,
    #[serde(rename = "BuildKit")]
    pub buildkit: Option<bool>,
}
