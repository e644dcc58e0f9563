//! A cache of the discovery documents and signing keys of OIDC issuers, fetched on demand, and token verification with
//! them.
//!
//! A token's issuer and audience must match exactly. New signing keys of an issuer take up to a minute to be accepted.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_domain::Timestamp;
use swarm_domain::access::{
    AccessSpec, AuthenticationError, DiscoveryDocument, FederatedIdentity, IdentityProvider,
    IssuerKey, Jwt, JwtClaims, JwtValidation, PendingLogin, issuer_keys,
};
use swarm_env::{Instant, crypto};

use crate::App;

/// The minimum interval between two fetches of an OIDC issuer's discovery document and signing keys, no matter how many
/// tokens need verification.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// How long an issuer's keys are used before they are fetched again.
const KEYS_TTL: Duration = Duration::from_secs(3_600);
/// How long cached keys remain in use while the issuer does not respond.
const STALE_KEYS_TTL: Duration = Duration::from_secs(24 * 3_600);

/// An HTTP client for OIDC identity providers. Errors are messages for users.
pub trait OidcClient: Send + Sync + Debug {
    fn discover<'a>(&'a self, issuer: &'a str) -> BoxFuture<'a, Result<DiscoveryDocument, String>>;

    /// Fetches the JSON Web Key Set at `url`.
    fn keys<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Bytes, String>>;

    /// Exchanges an authorization code for tokens.
    fn redeem<'a>(
        &'a self,
        document: &'a DiscoveryDocument,
        provider: &'a IdentityProvider,
        begun: &'a PendingLogin,
        code: &'a str,
    ) -> BoxFuture<'a, Result<TokenResponse, String>>;

    /// Fetches the claims about the owner of an access token from the UserInfo endpoint at `url`.
    fn claims<'a>(
        &'a self,
        url: &'a str,
        token: &'a str,
    ) -> BoxFuture<'a, Result<JwtClaims, String>>;
}

/// The tokens that an identity provider returns for an authorization code.
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct TokenResponse {
    /// The ID token, not yet verified.
    pub id_token: String,
    /// The access token; empty if there is none.
    pub access_token: String,
}

/// The cached discovery document and signing keys of an issuer, with the outcome of the last fetch.
#[derive(Clone, Debug, Default)]
pub(super) struct IssuerMetadata {
    pub(super) document: DiscoveryDocument,
    keys: Vec<IssuerKey>,
    last_success: Option<Instant>,
    last_attempt: Option<Instant>,
    /// The error of the last attempt to fetch the OIDC issuer's discovery document and signing keys; empty if it
    /// succeeded.
    last_error: String,
}

#[derive(Debug, Default)]
struct IssuerCacheEntry {
    metadata: Mutex<Arc<IssuerMetadata>>,
    /// The lock that allows only one fetch of this OIDC issuer's discovery document and signing keys at a time.
    fetch_lock: tokio::sync::Mutex<()>,
}

impl IssuerCacheEntry {
    fn metadata(&self) -> Arc<IssuerMetadata> {
        Arc::clone(&self.metadata.lock())
    }
}

/// The metadata cache for all issuers that this manager has contacted. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct IssuerCache(Arc<Mutex<BTreeMap<String, Arc<IssuerCacheEntry>>>>);

impl IssuerCache {
    fn entry(&self, issuer: &str) -> Arc<IssuerCacheEntry> {
        let mut all = self.0.lock();
        Arc::clone(all.entry(issuer.to_owned()).or_default())
    }
}

impl App {
    /// Fetches an issuer's discovery document and keys, unless the last attempt was less than `min_interval` ago.
    pub(crate) async fn refresh_issuer(
        &self,
        issuer: &str,
        min_interval: Duration,
    ) -> Result<(), String> {
        let known = self.issuers.entry(issuer);
        let _one = known.fetch_lock.lock().await;
        let last = known.metadata();
        if last.last_attempt.is_some_and(|at| self.env.clock.instant().since(at) < min_interval) {
            return Err(last.last_error.clone());
        }
        let last_attempt = self.env.clock.instant();
        let fetched = async {
            let document = self.oidc_client.discover(issuer).await?;
            document.check(issuer)?;
            let keys = self.oidc_client.keys(&document.jwks_uri).await?;
            let keys = issuer_keys(&keys).map_err(|error| format!("{issuer}: {error}"))?;
            Ok((document, keys))
        };
        let fetched: Result<_, String> = fetched.await;
        let metadata = match &fetched {
            Ok((document, keys)) => IssuerMetadata {
                document: document.clone(),
                keys: keys.clone(),
                last_success: Some(last_attempt),
                last_attempt: Some(last_attempt),
                last_error: String::new(),
            },
            Err(error) => IssuerMetadata {
                last_attempt: Some(last_attempt),
                last_error: error.clone(),
                ..(*last).clone()
            },
        };
        *known.metadata.lock() = Arc::new(metadata);
        fetched.map(|_| ())
    }

    /// Returns an OIDC issuer's cached metadata. The metadata is refreshed first, subject to a rate limit, if it has
    /// expired or fails the caller's `suffices` predicate. Fails if the fetch failed and no usable metadata is cached.
    pub(super) async fn issuer_metadata(
        &self,
        issuer: &str,
        suffices: impl Fn(&IssuerMetadata) -> bool,
    ) -> Result<Arc<IssuerMetadata>, String> {
        let clock = &self.env.clock;
        let known = self.issuers.entry(issuer);
        let metadata = known.metadata();
        let age = |since: Option<Instant>| since.map(|since| clock.instant().since(since));
        let is_fresh = age(metadata.last_success).is_some_and(|it| it < KEYS_TTL);
        if is_fresh && suffices(&metadata) {
            return Ok(metadata);
        }
        if age(metadata.last_attempt).is_none_or(|it| it >= MIN_REFRESH_INTERVAL) {
            // The cached metadata stays in use while the issuer does not respond.
            self.refresh_issuer(issuer, MIN_REFRESH_INTERVAL).await.ok();
        }
        let metadata = known.metadata();
        if age(metadata.last_success).is_some_and(|it| it < STALE_KEYS_TTL) {
            return Ok(metadata);
        }
        let next = MIN_REFRESH_INTERVAL
            .saturating_sub(age(metadata.last_attempt).unwrap_or_default())
            .as_secs();
        Err(format!("{}; this manager will retry after {next} s", metadata.last_error))
    }

    /// Verifies the claims and the signature of an identity provider's token. Returns its expiry time.
    pub(super) async fn verify_token(
        &self,
        token: &Jwt<'_>,
        expected: &JwtValidation<'_>,
    ) -> Result<Timestamp, String> {
        let until = token.check(expected)?;
        let has_key = |metadata: &IssuerMetadata| !matches!(token.key(&metadata.keys), Ok(None));
        let metadata = self.issuer_metadata(expected.issuer, has_key).await?;
        let key = token.key(&metadata.keys)?;
        let key = key.ok_or(
            "its issuer publishes no key with the token's key ID (kid); managers refresh the \
             keys at most once a minute",
        )?;
        if !crypto::verify_signature(key, token.signed.as_bytes(), &token.signature) {
            return Err("its signature does not match the issuer's key".to_owned());
        }
        Ok(until)
    }

    /// Verifies an identity provider's token and returns the identity in it.
    pub async fn identify(
        &self,
        access: &AccessSpec,
        text: &str,
        now: Timestamp,
    ) -> Result<FederatedIdentity, AuthenticationError> {
        let found = async {
            let token = Jwt::read(text)?;
            let provider: &IdentityProvider = access.issuer(&token)?;
            let (issuer, audience) = (&provider.issuer, &provider.audience);
            let expected = JwtValidation { issuer, audience, nonce: None, now };
            let until = self.verify_token(&token, &expected).await?;
            Ok(provider.login(&token.claims, until))
        };
        found.await.map_err(AuthenticationError::Untrusted)
    }
}
