//! The keys of accounts (client certificates and tokens), and authentication errors.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::domain::Timestamp;

/// How long a key is still accepted after it expires, to allow for clock skew.
pub(super) const CLOCK_SKEW_TOLERANCE: Duration = Duration::from_secs(60);

/// The kind of credential that a client presents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    /// A TLS client certificate.
    Certificate,
    /// A bearer token in the `Authorization` header.
    Token,
}

/// A client certificate or token of an account. Only its digest is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AccessKey {
    /// Whether the key is a client certificate or a token.
    pub kind: KeyKind,
    /// The SHA-256 digest of the certificate or token, in hexadecimal digits.
    pub digest: String,
    /// When the key was created.
    pub from: Timestamp,
    /// When the key expires.
    pub until: Timestamp,
}

impl AccessKey {
    /// The short ID with which users refer to the key, for example to remove it.
    #[must_use]
    pub fn id(&self) -> &str {
        self.digest.get(..12).unwrap_or(&self.digest)
    }

    pub(super) fn is_expired(&self, now: Timestamp) -> bool {
        now > self.until.after(CLOCK_SKEW_TOLERANCE)
    }
}

/// The reason why a caller could not be authenticated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthenticationError {
    /// The caller presented neither a certificate nor a token.
    #[error(
        "authentication required: use a client certificate (`swarm user add NAME` on a manager \
         creates a context with one), or a token in the Authorization header (`swarm token \
         create NAME`)"
    )]
    Nobody,
    /// The key belongs to no account.
    #[error(
        "no account has this {0}: it was removed or belongs to another swarm; run `swarm user \
         ls` on a manager to list the accounts"
    )]
    Unknown(&'static str),
    /// The key has expired.
    #[error(
        "this {what} of {account} expired at {} (the manager's time is {}): {next}",
        until.brief(), now.brief()
    )]
    Expired {
        /// The kind of credential that expired: `certificate`, `token` or `login`.
        what: &'static str,
        /// The account's name.
        account: String,
        /// The expiry time.
        until: Timestamp,
        /// The time of the check.
        now: Timestamp,
        /// Advice on how to get a new key.
        next: String,
    },
    /// An identity provider's token failed validation.
    #[error("the identity token is invalid: {0}")]
    Untrusted(String),
    /// An identity provider authenticated the caller, but no grant matches the caller's claims.
    #[error(
        "{provider} authenticated {name}, but no grant matches: add one with `swarm grant \
         {provider} viewer --claim NAME=VALUE` on a manager"
    )]
    Unmatched {
        /// The display name of the identity.
        name: String,
        /// The provider.
        provider: String,
    },
    /// An admin has disabled the account.
    #[error("the account {0} is disabled: enable it with `swarm user enable {0}` on a manager")]
    Disabled(String),
}
