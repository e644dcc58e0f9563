//! OIDC identity providers, such as GitLab, GitHub or an organisation's own, and the grants that map their claims to
//! roles.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::jwt::Jwt;
use super::key::{AuthenticationError, CLOCK_SKEW_TOLERANCE, KeyKind};
use super::{AccessSpec, Account, AccountOrigin, RoleGrant, check_name, hidden};
use crate::collections::DynSort as _;
use crate::container::null_default;
use crate::secret::Sensitive;
use crate::{Extra, Timestamp};

/// The maximum number of providers per cluster, and of grants per provider. All are stored in one replicated object.
const MAX_PROVIDERS: usize = 20;
const MAX_GRANTS: usize = 100;
const MAX_NAME: usize = 120;
/// Claims that do not identify a project or user, because anyone's token can have the same value.
const NON_IDENTIFYING_CLAIMS: [&str; 32] = [
    "aud",
    "base_ref",
    "ci_config_sha",
    "head_ref",
    "job_workflow_sha",
    "run_attempt",
    "run_number",
    "sha",
    "workflow",
    "workflow_sha",
    "email_verified",
    "environment",
    "environment_action",
    "environment_protected",
    "deployment_tier",
    "event_name",
    "exp",
    "iat",
    "iss",
    "locale",
    "nbf",
    "nonce",
    "pipeline_source",
    "project_visibility",
    "ref",
    "ref_path",
    "ref_protected",
    "ref_type",
    "repository_visibility",
    "runner_environment",
    "user_access_level",
    "xms_edov",
];

#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IdentityProvider {
    /// The provider's name, which is unique among providers and accounts and never changes.
    pub name: String,
    /// The issuer URL, exactly as it appears in the provider's tokens.
    pub issuer: String,
    /// The audience that tokens presented by programs must have; empty if such tokens are not accepted.
    pub audience: String,
    /// The dashboard's OAuth client ID; empty if the provider is not used for dashboard login.
    pub client: String,
    /// The OAuth client secret; empty if there is none.
    #[serde(with = "hidden")]
    pub secret: Sensitive,
    /// The scopes that a dashboard login requests in addition to `openid`; empty for the default ones.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub scopes: Vec<String>,
    /// The grants for this provider's identities. All matching grants apply.
    #[serde(deserialize_with = "null_default")]
    pub grants: Vec<ClaimGrant>,
    /// Whether a restore or recovery has suspended the provider's logins, and no admin has enabled them since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// A grant of a role or account to the identities whose tokens have certain claims.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClaimGrant {
    /// The required claims. All of them must match exactly.
    pub claims: BTreeMap<String, String>,
    /// The role or account that matching identities receive.
    #[serde(flatten)]
    pub to: Entitlement,
}

/// The role or account that a [`ClaimGrant`] gives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entitlement {
    /// Identities with matching token claims receive this role.
    Role(RoleGrant),
    /// Identities with matching token claims receive all role grants of this account.
    Account(String),
}

impl fmt::Display for ClaimGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.to {
            Entitlement::Role(grant) => grant.fmt(f)?,
            Entitlement::Account(name) => write!(f, "account {name}")?,
        }
        self.claims.iter().try_for_each(|(name, value)| write!(f, " --claim {name}={value}"))
    }
}

/// An identity that an OIDC provider has authenticated. It holds only those token claims that a role grant refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FederatedIdentity {
    provider: String,
    issuer: String,
    name: String,
    claims: BTreeSet<String>,
    until: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credential {
    /// A key of an account, by its digest.
    Key(KeyKind, String),
    /// An identity asserted by an OIDC provider.
    Provided(FederatedIdentity),
}

/// Whether a URL is acceptable for a provider: HTTPS, or HTTP on loopback, so that responses cannot be tampered with.
pub fn is_secure_url(url: &str) -> bool {
    let local = ["http://127.0.0.1", "http://[::1]", "http://localhost"];
    let is_local = |it: &&str| {
        url.strip_prefix(*it).is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '/']))
    };
    // The text before an `@` is user information, not the host.
    let is_plain = url.len() <= 1_000 && url.bytes().all(|it| it.is_ascii_graphic() && it != b'@');
    let has_host =
        url.strip_prefix("https://").is_some_and(|it| !it.is_empty() && !it.starts_with('/'));
    is_plain && (has_host || local.iter().any(is_local))
}

/// The values of a claim as strings; numbers and booleans are formatted as in JSON. Nested claims are addressed as
/// `outer.inner`.
fn claim_values(claims: &Map<String, Value>, name: &str) -> Vec<String> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    };
    match claims.get(name) {
        Some(Value::Array(all)) => all.iter().filter_map(text).collect(),
        Some(one) => text(one).into_iter().collect(),
        None => match name.split_once('.') {
            Some((outer, inner)) => {
                let within = claims.get(outer).and_then(Value::as_object);
                within.map(|within| claim_values(within, inner)).unwrap_or_default()
            }
            None => Vec::new(),
        },
    }
}

fn has_claim(claims: &Map<String, Value>, name: &str, value: &str) -> bool {
    // An email address only counts if it is verified, since users can register with any address.
    let counts = name != "email" || is_email_verified(claims);
    counts && claim_values(claims, name).iter().any(|it| it == value)
}

/// Whether the provider vouches for the claim `email`. Microsoft Entra never sends `email_verified`; its claim `xms_edov`
/// means that the user's tenant owns the address's domain.
fn is_email_verified(claims: &Map<String, Value>) -> bool {
    match claim_values(claims, "email_verified").as_slice() {
        [] => matches!(claim_values(claims, "xms_edov").concat().as_str(), "true" | "1"),
        verified => verified == ["true"],
    }
}

/// The name under which the user of an OIDC token appears in the audit log: the verified email address, or else an ID. A
/// name that users choose is not used, because it could impersonate someone else. For Microsoft Entra tokens, which have
/// a tenant (`tid`), the ID is the object ID (`oid`), because Entra shows the `sub` claim nowhere.
fn user_name(claims: &Map<String, Value>) -> String {
    let [email, object, tenant, subject] =
        ["email", "oid", "tid", "sub"].map(|name| claim_values(claims, name).concat());
    if !email.is_empty() && has_claim(claims, "email", &email) {
        return email;
    }
    if object.is_empty() || tenant.is_empty() { subject } else { object }
}

impl ClaimGrant {
    fn is_replaced_by(&self, other: &Self) -> bool {
        let is_same_entitlement = match (&self.to, &other.to) {
            (Entitlement::Role(own), Entitlement::Role(new)) => own.has_same_role_and_scope(new),
            (own, new) => own == new,
        };
        is_same_entitlement && self.claims == other.claims
    }

    fn check(&self, provider: &str) -> Result<(), String> {
        if let Some(name) =
            self.claims.iter().find(|(name, value)| name.is_empty() || value.is_empty())
        {
            return Err(format!("claim: {}={} must have both a name and a value", name.0, name.1));
        }
        let length: usize = self.claims.iter().map(|(name, value)| name.len() + value.len()).sum();
        if length > 1_000 {
            return Err(
                "claim: the names and values of a grant's token claims must be at most 1000 \
                 characters in total"
                    .to_owned(),
            );
        }
        if self.claims.keys().any(|name| !NON_IDENTIFYING_CLAIMS.contains(&name.as_str())) {
            return Ok(());
        }
        let given: Vec<&str> = self.claims.keys().map(String::as_str).collect();
        let only = if given.is_empty() {
            String::new()
        } else {
            format!(" ({} can also match others)", given.join(", "))
        };
        Err(format!(
            "claim: add a claim that identifies a project or user of {provider}{only}: --claim \
             project_id=42 for a GitLab project, repository_id=42 for a GitHub repository, \
             groups=NAME or email=ADDRESS for users"
        ))
    }
}

impl IdentityProvider {
    /// Validates the provider's configuration.
    pub fn check(&self) -> Result<(), String> {
        check_name("name", &self.name)?;
        if !is_secure_url(&self.issuer) {
            return Err(format!(
                "issuer: {:?} is not a valid issuer URL, such as https://gitlab.example.com",
                self.issuer
            ));
        }
        if self.audience.is_empty() && self.client.is_empty() {
            return Err(
                "audience: set the audience that tokens must have, such as swarm-prod, or the \
                 client ID for dashboard login"
                    .to_owned(),
            );
        }
        let is_short = |it: &String| it.len() <= 500 && !it.chars().any(char::is_control);
        if !is_short(&self.audience) || !is_short(&self.client) {
            return Err("audience, client: each must be at most 500 characters, without control \
                 characters"
                .to_owned());
        }
        self.check_scopes()
    }

    /// Adds a grant, or replaces the one with the same claims, role and scope.
    pub fn grant(&mut self, grant: ClaimGrant) -> Result<(), String> {
        grant.check(&self.name)?;
        if let Entitlement::Role(role) = &grant.to {
            role.check()?;
        }
        if let Some(known) = self.grants.iter_mut().find(|it| it.is_replaced_by(&grant)) {
            *known = grant;
            return Ok(());
        }
        if self.grants.len() >= MAX_GRANTS {
            return Err(format!(
                "{} already has the maximum of {MAX_GRANTS} grants: revoke one first",
                self.name
            ));
        }
        self.grants.push(grant);
        Ok(())
    }

    pub fn revoke(&mut self, grant: &ClaimGrant) -> Result<(), String> {
        let before = self.grants.len();
        self.grants.retain(|it| !it.is_replaced_by(grant));
        if self.grants.len() < before {
            return Ok(());
        }
        let has: Vec<_> = self.grants.iter().map(ToString::to_string).collect();
        let has = if has.is_empty() { "nothing".to_owned() } else { has.join("; ") };
        Err(format!("{} has no grant {grant}: it has {has}", self.name))
    }

    /// Builds an identity from a token's claims, keeping only the claims that grants refer to.
    pub fn login(&self, claims: &Map<String, Value>, until: Timestamp) -> FederatedIdentity {
        let asked = self.grants.iter().flat_map(|it| &it.claims);
        let found = asked.filter(|(name, value)| has_claim(claims, name, value));
        let name = user_name(claims);
        let name = name.chars().filter(|it| it.is_ascii_graphic()).take(MAX_NAME);
        FederatedIdentity {
            provider: self.name.clone(),
            issuer: self.issuer.clone(),
            name: format!("{}:{}", self.name, name.collect::<String>()),
            claims: found.map(|(name, value)| format!("{name}={value}")).collect(),
            until,
        }
    }
}

impl FederatedIdentity {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the same identity with another expiry time.
    #[must_use]
    pub fn until(self, until: Timestamp) -> Self {
        Self { until, ..self }
    }

    fn matches_grant(&self, grant: &ClaimGrant) -> bool {
        grant.claims.iter().all(|(name, value)| self.claims.contains(&format!("{name}={value}")))
    }
}

impl AccessSpec {
    pub fn provider(&self, name: &str) -> Result<&IdentityProvider, String> {
        let found = self.providers.iter().find(|it| it.name == name);
        found.ok_or_else(|| {
            format!("there is no provider {name}: list providers with `swarm provider ls`")
        })
    }

    pub fn provider_mut(&mut self, name: &str) -> Result<&mut IdentityProvider, String> {
        self.provider(name)?;
        let found = self.providers.iter_mut().find(|it| it.name == name);
        found.ok_or_else(|| name.to_owned())
    }

    pub fn add_provider(&mut self, provider: IdentityProvider) -> Result<(), String> {
        provider.check()?;
        let name = &provider.name;
        if self.provider(name).is_ok() || self.account(name).is_ok() {
            return Err(format!(
                "name: {name} is already in use: see `swarm provider ls` and `swarm user ls`"
            ));
        }
        if self.providers.len() >= MAX_PROVIDERS {
            return Err(format!(
                "the limit of {MAX_PROVIDERS} providers is reached: remove one first"
            ));
        }
        self.providers.push(provider);
        self.providers.dyn_sort_by(|a, b| a.name.cmp(&b.name));
        Ok(())
    }

    /// Removes an account and the provider grants that refer to it.
    pub fn remove(&mut self, name: &str) -> Result<(), String> {
        self.account(name)?;
        self.accounts.retain(|it| it.name != name);
        let stays = |it: &ClaimGrant| !matches!(&it.to, Entitlement::Account(to) if to == name);
        self.providers.iter_mut().for_each(|it| it.grants.retain(stays));
        Ok(())
    }

    /// Finds the provider that issued a token presented by a program.
    pub fn issuer(&self, token: &Jwt<'_>) -> Result<&IdentityProvider, String> {
        let issuer = token.issuer();
        let is_it = |it: &&IdentityProvider| it.issuer == issuer && !it.audience.is_empty();
        let is_for =
            |it: &&IdentityProvider| claim_values(&token.claims, "aud").contains(&it.audience);
        let all = || self.providers.iter().filter(is_it);
        all().find(is_for).or_else(|| all().next()).ok_or_else(|| {
            format!(
                "its issuer {issuer:?} is not a configured provider: see `swarm provider ls` on \
                 a manager"
            )
        })
    }

    /// Authenticates a credential and returns the caller's effective account.
    pub fn admit(
        &self,
        shown: &Credential,
        now: Timestamp,
    ) -> Result<Account, AuthenticationError> {
        match shown {
            Credential::Key(kind, digest) => self.recognise(*kind, digest, now).cloned(),
            Credential::Provided(login) => self.authenticate_federated(login, now),
        }
    }

    fn authenticate_federated(
        &self,
        login: &FederatedIdentity,
        now: Timestamp,
    ) -> Result<Account, AuthenticationError> {
        let provider = self.providers.iter().find(|it| it.name == login.provider);
        let Some(provider) = provider.filter(|it| it.issuer == login.issuer) else {
            return Err(AuthenticationError::Unknown("login"));
        };
        if provider.suspended {
            return Err(AuthenticationError::ProviderSuspended(provider.name.clone()));
        }
        if now > login.until.after(CLOCK_SKEW_TOLERANCE) {
            let (account, until) = (login.name.clone(), login.until);
            let next = "log in again, or check the clocks".to_owned();
            return Err(AuthenticationError::Expired { what: "login", account, until, now, next });
        }
        let mut account = Account {
            name: login.name.clone(),
            origin: AccountOrigin::Provider(provider.name.clone()),
            ..Account::default()
        };
        let mut fits = false;
        for grant in provider.grants.iter().filter(|grant| login.matches_grant(grant)) {
            let grants = match &grant.to {
                Entitlement::Role(role) => vec![role.clone()],
                Entitlement::Account(name) => {
                    let Ok(known) = self.account(name) else { continue };
                    known.check_enabled()?;
                    (account.name, account.origin) = (name.clone(), AccountOrigin::Stored);
                    known.grants.clone()
                }
            };
            fits = true;
            for grant in grants {
                if !account.grants.contains(&grant) {
                    account.grants.push(grant);
                }
            }
        }
        let (name, provider) = (login.name.clone(), provider.name.clone());
        if fits { Ok(account) } else { Err(AuthenticationError::Unmatched { name, provider }) }
    }

    /// Whether any provider has a grant that gives access.
    pub(super) fn has_active_provider(&self) -> bool {
        let leads = |grant: &ClaimGrant| match &grant.to {
            Entitlement::Role(_) => true,
            Entitlement::Account(name) => {
                self.account(name).is_ok_and(|it| !it.disabled && !it.grants.is_empty())
            }
        };
        self.providers.iter().any(|it| it.grants.iter().any(leads))
    }
}
