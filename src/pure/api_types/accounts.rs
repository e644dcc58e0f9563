//! The bodies of the routes below `/x/v1/users` and `/x/v1/providers`. Times are in RFC 3339 format.

pub mod browser;
pub mod login;

use serde::{Deserialize, Serialize};
use swarm_domain::access::{ClaimGrant, KeyKind, RoleGrant};

/// An account in the response to `GET /x/v1/users`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AccountResponse {
    pub name: String,
    /// Whether this is a service account rather than a person's.
    pub program: bool,
    pub disabled: bool,
    /// Whether the account was disabled when the cluster was restored from a backup or recovered from a loss of quorum,
    /// and no admin has reviewed the account since.
    #[serde(default)]
    pub suspended: bool,
    pub grants: Vec<RoleGrant>,
    pub keys: Vec<AccountKeyResponse>,
}

/// An account's token or client certificate, without its secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AccountKeyResponse {
    #[serde(rename = "ID")]
    pub id: String,
    pub kind: KeyKind,
    pub from: String,
    pub until: String,
    /// Whether the token or client certificate has expired.
    pub ended: bool,
    /// Whether the token or client certificate is still valid, but expires soon and should be replaced.
    #[serde(default)]
    pub expires_soon: bool,
    /// Whether the request for this list was authenticated with the token or client certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub current: bool,
}

/// The body of `POST /x/v1/users`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct CreateAccountRequest {
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub program: bool,
}

/// The response to `POST /x/v1/users`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CreatedAccount {
    pub name: String,
}

/// The body of `POST /x/v1/users/{name}/update`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct UpdateAccountRequest {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disabled: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<RoleGrant>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoke: Option<RoleGrant>,
}

/// The body of `POST /x/v1/users/{name}/keys`, which issues a token or client certificate for an account.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct IssueKeyRequest {
    pub kind: KeyKind,
    /// The lifetime of the token or client certificate, in seconds; `None` for the default.
    pub seconds: Option<u64>,
    /// A host name or address that clients will use to connect to the managers.
    pub address: Option<String>,
}

/// The response to `POST /x/v1/users/{name}/keys`. It is the only response that contains the key's secret.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct IssuedCredential {
    #[serde(rename = "ID")]
    pub id: String,
    /// The newly issued API token; empty if a client certificate was issued instead.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token: String,
    /// The newly issued client certificate in PEM format; empty if an API token was issued instead.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub certificate: String,
    /// The private key of the newly issued client certificate in PEM format; empty if an API token was issued instead.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    pub until: String,
    #[serde(flatten)]
    pub connection: RemoteApiAccessDetails,
}

/// The settings that a client needs to connect to the remote API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemoteApiAccessDetails {
    /// The CA certificate that clients must trust, in PEM format.
    pub root: String,
    pub managers: Vec<String>,
    /// The port of the remote API; 0 if it is disabled.
    pub port: u16,
    /// The host name at which the dashboard is published, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dashboard_host: Option<String>,
    #[serde(flatten)]
    pub status: RemoteApiPortStatus,
}

/// The state of the serving manager's remote API port after a change that may let a client sign in. It is also the response
/// to the update of an account or identity provider.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemoteApiPortStatus {
    /// A message that says why the manager cannot open the port, and what to do. The change itself was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_error: Option<String>,
}

/// The response to `GET /x/v1/users/{name}/may`: whether the account is authorized to make a given API request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuthorizationResponse {
    pub may: bool,
    /// Why the request would be denied; empty if it is allowed.
    pub reason: String,
}

/// An identity provider in the response to `GET /x/v1/providers`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct IdentityProviderResponse {
    pub name: String,
    pub issuer: String,
    pub audience: String,
    pub client: String,
    /// The OIDC scopes that a dashboard login requests in addition to `openid`; empty for the default scopes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    pub grants: Vec<ClaimGrant>,
    /// Whether logins through the identity provider were suspended when the cluster was restored from a backup or
    /// recovered from a loss of quorum.
    #[serde(default)]
    pub suspended: bool,
}

/// The body of `POST /x/v1/providers`, which adds an OIDC identity provider.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct CreateIdentityProviderRequest {
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub issuer: String,
    #[serde(default)]
    pub audience: String,
    #[serde(default)]
    pub client: String,
    /// The OIDC scopes that a dashboard login requests in addition to `openid`; empty for the default scopes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    #[serde(default)]
    pub secret: String,
    /// A host name or address that clients will use to connect to the managers.
    pub address: Option<String>,
}

/// The response to `POST /x/v1/providers`, which adds an OIDC identity provider.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CreatedIdentityProvider {
    pub name: String,
    #[serde(flatten)]
    pub connection: RemoteApiAccessDetails,
}

/// The body of `POST /x/v1/providers/{name}/update`, which changes an OIDC identity provider.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct UpdateIdentityProviderRequest {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The new OIDC scopes that a dashboard login requests; an empty list restores the default scopes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scopes: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<ClaimGrant>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoke: Option<ClaimGrant>,
    /// Whether to allow logins through a suspended identity provider again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enable: bool,
}
