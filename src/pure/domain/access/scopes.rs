//! The OAuth scopes that a browser login requests from an OIDC identity provider.

use super::{DiscoveryDocument, IdentityProvider};

/// The scope that makes an authorization request an OpenID Connect request.
const OPENID: &str = "openid";
/// The scope for the claim `groups`. OpenID Connect does not define it, but Dex, Okta and Authelia require it.
const GROUPS: &str = "groups";
/// The scopes that are requested by default, if the provider lists them.
const DEFAULT_SCOPES: [&str; 3] = ["email", "profile", GROUPS];
const MAX_SCOPES: usize = 20;
const MAX_SCOPE_LENGTH: usize = 100;

impl IdentityProvider {
    /// The scopes that a login requests first: the configured ones, or else the default ones that the provider lists.
    pub fn initial_scopes(&self, document: &DiscoveryDocument) -> Vec<String> {
        let is_listed = |scope: &&str| document.scopes_supported.iter().any(|it| it == *scope);
        let further: Vec<&str> = match self.scopes.as_slice() {
            [] => DEFAULT_SCOPES.into_iter().filter(is_listed).collect(),
            configured => {
                configured.iter().map(String::as_str).filter(|it| *it != OPENID).collect()
            }
        };
        std::iter::once(OPENID).chain(further).map(str::to_owned).collect()
    }

    /// The OAuth scopes to request after the identity provider has refused a login with `invalid_scope`; `None` if the
    /// login cannot be retried. The retry is needed for Keycloak, which advertises the scopes of all its OAuth clients
    /// but refuses scopes that are not assigned to the dashboard's client. Scopes that an admin configured are never
    /// dropped.
    pub fn fallback_scopes(&self, refused: &[String]) -> Option<Vec<String>> {
        if !self.scopes.is_empty() || refused.len() <= 1 {
            return None;
        }
        let has_groups = refused.iter().any(|it| it == GROUPS);
        let stays = |scope: &&String| if has_groups { *scope != GROUPS } else { *scope == OPENID };
        Some(refused.iter().filter(stays).cloned().collect())
    }

    /// Checks the configured scopes against the syntax of RFC 6749, 3.3.
    pub(super) fn check_scopes(&self) -> Result<(), String> {
        if self.scopes.len() > MAX_SCOPES {
            return Err(format!("scopes: specify at most {MAX_SCOPES} scopes"));
        }
        let is_valid = |scope: &str| {
            (1..=MAX_SCOPE_LENGTH).contains(&scope.len())
                && scope.bytes().all(|it| it.is_ascii_graphic() && !b"\"\\".contains(&it))
        };
        self.scopes.iter().find(|scope| !is_valid(scope)).map_or(Ok(()), |scope| {
            Err(format!(
                "scopes: {scope:?} is not a valid scope: use names such as email or groups"
            ))
        })
    }
}
