//! What an issuer of tokens says of itself (OpenID Connect Discovery).

use serde::Deserialize;

use super::is_safe_address;

/// The description of an issuer.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct IssuerDocument {
    issuer: String,
    /// Where its keys are.
    pub jwks_uri: String,
    /// Where people log in; empty if it is for programs.
    pub authorization_endpoint: String,
    /// Where a code is exchanged for tokens.
    pub token_endpoint: String,
    /// Where it says more of somebody.
    pub userinfo_endpoint: Option<String>,
    /// What it can be asked for.
    pub scopes_supported: Vec<String>,
    /// How clients may show their secret.
    pub token_endpoint_auth_methods_supported: Vec<String>,
}

impl IssuerDocument {
    /// Checks that it describes the issuer that was asked, and leads to safe addresses only.
    ///
    /// # Errors
    /// What is wrong, for users.
    pub fn check(&self, issuer: &str) -> Result<(), String> {
        if self.issuer != issuer {
            return Err(format!("{issuer} calls itself {:?}: use exactly that", self.issuer));
        }
        let places = [&self.jwks_uri].into_iter().chain(&self.userinfo_endpoint);
        let places = places.chain([&self.authorization_endpoint, &self.token_endpoint]);
        if let Some(place) = places.filter(|it| !it.is_empty()).find(|it| !is_safe_address(it)) {
            return Err(format!("{issuer} leads to {place:?}, which is no safe address"));
        }
        Ok(())
    }
}
