//! The keys of accounts (client certificates and tokens), and authentication errors.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{AccessSpec, Account};
use crate::Timestamp;

/// The period before a client certificate or token expires during which its user is warned.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 3600);

/// How long a key is still accepted after it expires, to allow for clock skew.
pub(super) const CLOCK_SKEW_TOLERANCE: Duration = Duration::from_secs(60);

/// The kind of credential that a client presents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    Certificate,
    /// A bearer token in the `Authorization` header.
    Token,
}

impl KeyKind {
    /// The kind's name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Token => "token",
        }
    }

    /// The command that issues another key of this kind for an account.
    pub fn renewal_command(self, account: &str) -> String {
        match self {
            Self::Certificate => format!("swarm user renew {account}"),
            Self::Token => format!("swarm token create {account}"),
        }
    }

    /// The warning that a key of this kind expires soon, with the commands that replace it.
    pub fn expiry_warning(self, account: &str, id: &str, until: &str) -> String {
        format!(
            "the {} {id} expires at {until}: replace it with `{}`, then run `swarm token rm {account} {id}`",
            self.as_str(),
            self.renewal_command(account)
        )
    }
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
    pub fn id(&self) -> &str {
        self.digest.get(..12).unwrap_or(&self.digest)
    }

    /// Whether the key is still valid, but expires within 14 days.
    pub fn expires_soon(&self, now: Timestamp) -> bool {
        now <= self.until && self.until.since(now) <= EXPIRY_WARNING_PERIOD
    }

    pub(super) fn is_expired(&self, now: Timestamp) -> bool {
        now > self.until.after(CLOCK_SKEW_TOLERANCE)
    }
}

impl AccessSpec {
    /// Finds the account that owns a key, and checks that the account is enabled and the key has not expired.
    pub fn recognise(
        &self,
        kind: KeyKind,
        digest: &str,
        now: Timestamp,
    ) -> Result<&Account, AuthenticationError> {
        let what = kind.as_str();
        let is_it = |key: &&AccessKey| key.kind == kind && key.digest == digest;
        let found = |it| Account::key(it, is_it).map(|key| (it, key));
        let Some((account, key)) = self.accounts.iter().find_map(found) else {
            return Err(AuthenticationError::Unknown(what));
        };
        let name = &account.name;
        account.check_enabled()?;
        if key.is_expired(now) {
            let renewal = kind.renewal_command(name);
            let next = format!("get a new one with `{renewal}` on a manager, or check the clocks");
            let (account, until) = (name.clone(), key.until);
            return Err(AuthenticationError::Expired { what, account, until, now, next });
        }
        Ok(account)
    }

    /// Whether any account or identity provider needs the remote API. Suspended accounts and providers count too, so that
    /// their clients can connect and get an error that explains the suspension.
    pub fn is_used(&self, now: Timestamp) -> bool {
        let can_come = |it: &Account| {
            (!it.disabled || it.suspended)
                && !it.grants.is_empty()
                && it.keys.iter().any(|key| !key.is_expired(now))
        };
        self.accounts.iter().any(can_come) || self.has_active_provider()
    }
}

impl Account {
    fn key(&self, is_it: impl FnMut(&&AccessKey) -> bool) -> Option<&AccessKey> {
        self.keys.iter().find(is_it)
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
    #[error(
        "no account has this {0}: it was removed or belongs to another swarm; run `swarm user \
         ls` on a manager to list the accounts"
    )]
    Unknown(&'static str),
    #[error(
        "this {what} of {account} expired at {} (the manager's time is {}): {next}",
        until.brief(), now.brief()
    )]
    Expired {
        /// The kind of credential that expired: `certificate`, `token` or `login`.
        what: &'static str,
        account: String,
        until: Timestamp,
        now: Timestamp,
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
    Unmatched { name: String, provider: String },
    #[error("the account {0} is disabled: enable it with `swarm user enable {0}` on a manager")]
    Disabled(String),
    /// The account was suspended automatically when the cluster was restored or recovered.
    #[error(
        "the account {0} is suspended because the swarm was restored or recovered: an admin must \
         review its roles and keys, then run `swarm user enable {0}` on a manager"
    )]
    AccountSuspended(String),
    /// The identity provider was suspended automatically when the cluster was restored or recovered.
    #[error(
        "the identity provider {0} is suspended because the swarm was restored or recovered: an \
         admin must review its grants, then run `swarm provider enable {0}` on a manager"
    )]
    ProviderSuspended(String),
}
