//! The bodies of `/x/v1/login`, `/x/v1/me` and `/x/v1/token`. The dashboard and CI pipelines call these routes; the client
//! library does not.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swarm_domain::access::RoleGrant;

/// The response header with the highest role that the caller's account has in any scope. It is empty if the account has no
/// role, and may be absent for root and admins.
pub const ROLE_HEADER: &str = "x-swarm-role";

/// An identity provider in the response to `GET /x/v1/login`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LoginProvider {
    pub name: String,
}

/// The body of `POST /x/v1/login`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct LoginRequest {
    pub token: String,
}

/// The response to `POST /x/v1/login`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct LoginResponse {
    pub name: String,
    /// The secret that the dashboard's web page must send in addition to its session cookie.
    pub page: String,
}

/// The response to `POST /x/v1/token`: an API token and its expiry time.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct ExchangedToken {
    pub token: String,
    /// When the token expires, in RFC 3339 format.
    pub until: String,
}

/// The response to `GET /x/v1/me`: the name, role grants and permissions of the authenticated caller.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CallerResponse {
    pub name: String,
    pub grants: Vec<RoleGrant>,
    /// The permissions that the caller has for the whole cluster. Only the dashboard reads this field.
    #[serde(skip_deserializing)]
    pub allowed: Vec<ClusterPermission>,
    /// The stacks that the caller's grants name and that the caller may deploy.
    #[serde(default)]
    pub deployable_stacks: BTreeSet<String>,
    /// Whether the caller is a browser that has logged in at a manager, and can therefore log out.
    #[serde(default)]
    pub has_session: bool,
}

/// A permission for the whole cluster, in the response to `GET /x/v1/me`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterPermission {
    /// The caller may see the objects of all stacks.
    SeeAll,
    /// The caller may deploy every stack.
    DeployAll,
    /// The caller may change nodes.
    Operate,
    /// The caller is an admin.
    Administer,
}
