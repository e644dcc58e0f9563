//! The bodies of the routes below `/x/v1/users` and `/x/v1/providers`. Times are in RFC 3339 format.

use serde::{Deserialize, Serialize};

use crate::domain::access::{ClaimGrant, KeyKind, RoleGrant};

/// An account in the response to `GET /x/v1/users`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AccountResponse {
    pub(crate) name: String,
    /// Whether this is a service account rather than a person's.
    pub(crate) program: bool,
    pub(crate) disabled: bool,
    /// Whether the account was disabled when the cluster was restored from a backup or recovered from a loss of quorum,
    /// and no admin has reviewed the account since.
    #[serde(default)]
    pub(crate) suspended: bool,
    pub(crate) grants: Vec<RoleGrant>,
    pub(crate) keys: Vec<AccountKeyResponse>,
}

/// An account's token or client certificate, without its secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AccountKeyResponse {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) kind: KeyKind,
    pub(crate) from: String,
    pub(crate) until: String,
    /// Whether the token or client certificate has expired.
    pub(crate) ended: bool,
    /// Whether the token or client certificate is still valid, but expires soon and should be replaced.
    #[serde(default)]
    pub(crate) expires_soon: bool,
    /// Whether the request for this list was authenticated with the token or client certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) current: bool,
}

/// The body of `POST /x/v1/users`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct CreateAccountRequest {
    #[serde(default)]
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) program: bool,
}

/// The response to `POST /x/v1/users`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CreatedAccount {
    pub(crate) name: String,
}

/// The body of `POST /x/v1/users/{name}/update`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct UpdateAccountRequest {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disabled: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) grant: Option<RoleGrant>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) revoke: Option<RoleGrant>,
}

/// The body of `POST /x/v1/users/{name}/keys`, which issues a token or client certificate for an account.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct IssueKeyRequest {
    pub(crate) kind: KeyKind,
    /// The lifetime of the token or client certificate, in seconds; `None` for the default.
    pub(crate) seconds: Option<u64>,
    /// A host name or address that clients will use to connect to the managers.
    pub(crate) address: Option<String>,
}

/// The response to `POST /x/v1/users/{name}/keys`. It is the only response that contains the key's secret.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct IssuedCredential {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    /// The newly issued API token; empty if a client certificate was issued instead.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) token: String,
    /// The newly issued client certificate in PEM format; empty if an API token was issued instead.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) certificate: String,
    /// The private key of the newly issued client certificate in PEM format; empty if an API token was issued instead.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) key: String,
    pub(crate) until: String,
    #[serde(flatten)]
    pub(crate) connection: RemoteApiAccessDetails,
}

/// The settings that a client needs to connect to the remote API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RemoteApiAccessDetails {
    /// The CA certificate that clients must trust, in PEM format.
    pub(crate) root: String,
    /// The IP addresses of the managers.
    pub(crate) managers: Vec<String>,
    /// The port of the remote API; 0 if it is disabled.
    pub(crate) port: u16,
    /// The host name at which the dashboard is published, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dashboard_host: Option<String>,
    #[serde(flatten)]
    pub(crate) status: RemoteApiPortStatus,
}

/// The state of the serving manager's remote API port after a change that may let a client sign in. It is also the response
/// to the update of an account or identity provider.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RemoteApiPortStatus {
    /// A message that says why the manager cannot open the port, and what to do. The change itself was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) port_error: Option<String>,
}

/// The response to `GET /x/v1/users/{name}/may`: whether the account is authorized to make a given API request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AuthorizationResponse {
    pub(crate) may: bool,
    /// Why the request would be denied; empty if it is allowed.
    pub(crate) reason: String,
}

/// An identity provider in the response to `GET /x/v1/providers`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct IdentityProviderResponse {
    pub(crate) name: String,
    pub(crate) issuer: String,
    pub(crate) audience: String,
    /// The OIDC client ID.
    pub(crate) client: String,
    /// The OIDC scopes that a dashboard login requests in addition to `openid`; empty for the default scopes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) scopes: Vec<String>,
    pub(crate) grants: Vec<ClaimGrant>,
    /// Whether logins through the identity provider were suspended when the cluster was restored from a backup or
    /// recovered from a loss of quorum.
    #[serde(default)]
    pub(crate) suspended: bool,
}

/// The body of `POST /x/v1/providers`, which adds an OIDC identity provider.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct CreateIdentityProviderRequest {
    #[serde(default)]
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) issuer: String,
    #[serde(default)]
    pub(crate) audience: String,
    /// The OIDC client ID.
    #[serde(default)]
    pub(crate) client: String,
    /// The OIDC scopes that a dashboard login requests in addition to `openid`; empty for the default scopes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) scopes: Vec<String>,
    /// The OIDC client secret.
    #[serde(default)]
    pub(crate) secret: String,
    /// A host name or address that clients will use to connect to the managers.
    pub(crate) address: Option<String>,
}

/// The response to `POST /x/v1/providers`, which adds an OIDC identity provider.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CreatedIdentityProvider {
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) connection: RemoteApiAccessDetails,
}

/// The body of `POST /x/v1/providers/{name}/update`, which changes an OIDC identity provider.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct UpdateIdentityProviderRequest {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) audience: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) client: Option<String>,
    /// The new OIDC scopes that a dashboard login requests; an empty list restores the default scopes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) scopes: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) grant: Option<ClaimGrant>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) revoke: Option<ClaimGrant>,
    /// Whether to allow logins through a suspended identity provider again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) enable: bool,
}
