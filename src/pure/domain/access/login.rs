//! Login session state. Managers do not store it: they encrypt it, and the client sends it back with each request.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::FederatedIdentity;
use crate::Timestamp;

/// Session state that managers encrypt and hand to the client to keep.
pub trait EncryptedSessionState: Serialize + DeserializeOwned {
    /// A domain separator for the encryption, so that one kind of state cannot be passed off as another.
    const PURPOSE: &'static [u8];

    fn to_plaintext(&self) -> Option<Vec<u8>> {
        serde_json::to_vec(self).ok()
    }

    fn from_plaintext(plain: &[u8]) -> Option<Self> {
        serde_json::from_slice(plain).ok()
    }
}

/// The content of a dashboard session cookie.
#[derive(Debug, Deserialize, Serialize)]
pub struct BrowserSession {
    /// The digest of the API token with which the user logged in; empty if an identity provider authenticated the user.
    pub token: String,
    /// The identity that the provider asserted, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provided: Option<FederatedIdentity>,
    /// The digest of the second part of the dashboard's session secret. The web page keeps this part outside the session
    /// cookie.
    pub page: String,
    /// The expiry time, in seconds since the Unix epoch.
    pub until: u64,
}

impl EncryptedSessionState for BrowserSession {
    const PURPOSE: &'static [u8] = b"login";
}

/// The state of an OIDC authorization code flow that is in progress.
#[derive(Debug, Deserialize, Serialize)]
pub struct PendingLogin {
    /// The name of the OIDC identity provider at which the user is logging in.
    pub provider: String,
    /// The OAuth `state` parameter that the provider must return.
    pub state: String,
    /// The nonce that the ID token must contain.
    pub nonce: String,
    /// The PKCE code verifier, which proves that the same client started and finished the login.
    pub verifier: String,
    /// The redirect URI to which the provider sends the browser.
    pub back: String,
    /// The scopes that the authorization request asks for.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// The deadline for completing the login.
    pub until: Timestamp,
}

impl EncryptedSessionState for PendingLogin {
    const PURPOSE: &'static [u8] = b"code flow";
}

impl EncryptedSessionState for FederatedIdentity {
    const PURPOSE: &'static [u8] = b"exchanged token";
}
