//! What logins carry around. Managers store none: they seal what is to be remembered, and clients bring it back.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ProvidedLogin;
use crate::domain::Timestamp;

/// What a client keeps for the managers, under their seal.
pub trait Sealable: Serialize + DeserializeOwned {
    /// What the seal is for, so that no kind passes for another.
    const PURPOSE: &'static [u8];

    /// The bytes that are sealed.
    fn to_plain(&self) -> Option<Vec<u8>> {
        serde_json::to_vec(self).ok()
    }

    /// Reads such bytes.
    #[must_use]
    fn from_plain(plain: &[u8]) -> Option<Self> {
        serde_json::from_slice(plain).ok()
    }
}

/// What a browser's cookie holds.
#[derive(Debug, Deserialize, Serialize)]
pub struct BrowserLogin {
    /// The digest of the token; "" if a provider has said who this is.
    pub token: String,
    /// What the provider has said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provided: Option<ProvidedLogin>,
    /// The digest of the page's half.
    pub page: String,
    /// The end, in seconds.
    pub until: u64,
}

impl Sealable for BrowserLogin {
    const PURPOSE: &'static [u8] = b"login";
}

/// A login that has begun at a provider.
#[derive(Debug, Deserialize, Serialize)]
pub struct BegunLogin {
    /// The provider's name.
    pub provider: String,
    /// What the provider must send back.
    pub state: String,
    /// What must be in its token.
    pub nonce: String,
    /// Shows that whoever ends the login has begun it.
    pub verifier: String,
    /// Where the provider sends the browser.
    pub back: String,
    /// When it is too late to end it.
    pub until: Timestamp,
}

impl Sealable for BegunLogin {
    const PURPOSE: &'static [u8] = b"code flow";
}

impl Sealable for ProvidedLogin {
    const PURPOSE: &'static [u8] = b"exchanged token";
}
