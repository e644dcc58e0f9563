//! The metadata that a token issuer publishes (OpenID Connect Discovery).

use serde::Deserialize;

use super::is_secure_url;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct DiscoveryDocument {
    issuer: String,
    /// The URL of the issuer's JSON Web Key Set.
    pub jwks_uri: String,
    /// The URL at which users log in. Empty if the issuer only serves workloads.
    pub authorization_endpoint: String,
    /// The URL at which an authorization code is exchanged for tokens.
    pub token_endpoint: String,
    /// The URL that returns additional claims about a user.
    pub userinfo_endpoint: Option<String>,
    /// The scopes that clients can request.
    pub scopes_supported: Vec<String>,
    /// The ways in which a client can authenticate at the token endpoint.
    pub token_endpoint_auth_methods_supported: Vec<String>,
}

impl DiscoveryDocument {
    /// Checks that the document describes the expected issuer and contains only secure URLs.
    pub fn check(&self, issuer: &str) -> Result<(), String> {
        if self.issuer != issuer {
            return Err(format!(
                "{issuer} reports its issuer as {:?}: use exactly that value",
                self.issuer
            ));
        }
        let urls = [&self.jwks_uri].into_iter().chain(&self.userinfo_endpoint);
        let urls = urls.chain([&self.authorization_endpoint, &self.token_endpoint]);
        if let Some(url) = urls.filter(|it| !it.is_empty()).find(|it| !is_secure_url(it)) {
            return Err(format!(
                "the discovery document of {issuer} contains {url:?}, which is not a secure URL"
            ));
        }
        Ok(())
    }
}
