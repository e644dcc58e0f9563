//! Token exchange: trades an identity provider's token, which may expire after five minutes, for a token that is valid
//! for an hour. The new token is the verified identity, encrypted with the managers' key.

use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::access::{AccessSpec, AuthenticationError, Credential};
use swarm_domain::text::base64;

use super::{current_access, decrypt, encrypt};
use crate::{App, Error, ErrorKind};

/// The prefix of the short-lived API tokens that are issued in exchange for an OIDC identity provider's token.
pub const TOKEN_PREFIX: &str = "sws_";
const TOKEN_TTL: Duration = Duration::from_secs(3_600);

/// Exchanges an OIDC identity provider's token for a short-lived API token. Returns the new token and its expiry time.
pub async fn exchange(app: &App, token: &str) -> Result<(String, Timestamp), Error> {
    let (access, now) = current_access(app).await?;
    let login = app.identify(&access, token, now).await;
    let login = login.map_err(|error| Error::new(ErrorKind::Unauthorised, error.to_string()))?;
    let until = now.after(TOKEN_TTL);
    let encrypted = encrypt(&access, &*app.env.entropy, &login.until(until));
    let encrypted =
        encrypted.ok_or_else(|| Error::new(ErrorKind::Internal, "failed to encrypt the token"))?;
    Ok((format!("{TOKEN_PREFIX}{}", base64::encode_url(&encrypted).trim_end_matches('=')), until))
}

/// Decrypts an API token that was issued in exchange for an OIDC identity provider's token, and returns the identity in
/// it.
pub fn decode(access: &AccessSpec, text: &str) -> Result<Credential, AuthenticationError> {
    let login = || decrypt(access, &base64::decode_url(text.strip_prefix(TOKEN_PREFIX)?)?);
    login().map(Credential::Provided).ok_or(AuthenticationError::Unknown("token"))
}
