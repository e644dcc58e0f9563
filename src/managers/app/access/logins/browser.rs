//! Browser sessions. The cookie holds the digest of the token used to log in, so the session ends when the token does.
//!
//! Browsers send a cookie to every port of a host, so another service on that host could capture it. Therefore the cookie
//! alone is not sufficient: each request must also carry a page secret, which only pages of this origin can read.

use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::access::{AccessSpec, BrowserSession, Credential, KeyKind};
use swarm_domain::text::base64;
use swarm_env::Entropy;

use super::{audit_failed_login, current_access, decrypt, encrypt, key_id, random_string};
use crate::access::accounts::digest;
use crate::access::audit::AuditActor;
use crate::{App, Error, ErrorKind};

/// How long a browser session lasts.
pub const SESSION_TTL: Duration = Duration::from_secs(12 * 3_600);

/// The two credentials of a browser session: the session cookie and a CSRF token (the "page secret").
#[derive(Debug)]
pub struct SessionCredentials {
    pub cookie: String,
    /// The CSRF token ("page secret") that the dashboard page stores and sends with each request, in addition to the
    /// cookie.
    pub page_secret: String,
}

/// Logs in with an API token. Returns the account name and the session credentials.
pub async fn log_in(
    app: &App,
    mut actor: AuditActor,
    token: &str,
) -> Result<(String, SessionCredentials), Error> {
    let token = digest(token.trim().as_bytes());
    let (access, now) = current_access(app).await?;
    let credential = Credential::Key(KeyKind::Token, token.clone());
    actor.key = key_id(&credential);
    let account = access.recognise(KeyKind::Token, &token, now).map_err(|auth_error| {
        audit_failed_login(app, &actor);
        Error::new(ErrorKind::Unauthorised, auth_error.to_string())
    })?;
    actor.who.clone_from(&account.name);
    let credentials = start_session(&access, &*app.env.entropy, credential, now)?;
    app.audit_login(&actor);
    Ok((actor.who, credentials))
}

pub(super) fn start_session(
    access: &AccessSpec,
    entropy: &(dyn Entropy + 'static),
    credential: Credential,
    now: Timestamp,
) -> Result<SessionCredentials, Error> {
    let page_secret = random_string(entropy);
    let until = seconds(now.after(SESSION_TTL));
    let (token, provided) = match credential {
        Credential::Key(_, digest) => (digest, None),
        Credential::Provided(login) => (String::new(), Some(login)),
    };
    let login = BrowserSession { token, provided, page: digest(page_secret.as_bytes()), until };
    let encrypted = encrypt(access, entropy, &login);
    let encrypted = encrypted
        .ok_or_else(|| Error::new(ErrorKind::Internal, "failed to encrypt the session cookie"))?;
    Ok(SessionCredentials { cookie: base64::encode(&encrypted), page_secret })
}

/// Returns the credential that the browser logged in with, if the session cookie and the CSRF token (the "page secret")
/// match and the session has not expired.
pub fn verify_session(
    access: &AccessSpec,
    cookie: &str,
    page_secret: &[u8],
    now: Timestamp,
) -> Option<Credential> {
    let login: BrowserSession = decrypt(access, &base64::decode(cookie).ok()?)?;
    let credential = match login.provided {
        Some(provided) => Credential::Provided(provided),
        None => Credential::Key(KeyKind::Token, login.token),
    };
    (digest(page_secret) == login.page && seconds(now) < login.until).then_some(credential)
}

const fn seconds(time: Timestamp) -> u64 {
    time.0 / 1_000_000_000
}

#[cfg(test)]
mod tests {
    use swarm_domain::secret::Sensitive;
    use swarm_env::OsEntropy;

    use super::*;

    #[test]
    fn session_needs_cookie_and_page_secret_and_expires() {
        let mut access = AccessSpec {
            root_pem: "x".to_owned(),
            root_key: Sensitive::new(b"key"),
            ..AccessSpec::default()
        };
        let now = Timestamp(5_000_000_000);
        let credential = Credential::Key(KeyKind::Token, "aa".to_owned());
        let SessionCredentials { cookie, page_secret } =
            start_session(&access, &OsEntropy, credential.clone(), now).unwrap();
        let whole = page_secret.as_bytes();
        assert_eq!(verify_session(&access, &cookie, whole, now), Some(credential));
        assert_eq!(verify_session(&access, &cookie, b"", now), None);
        assert_eq!(verify_session(&access, &cookie, b"x", now), None);
        assert_eq!(verify_session(&access, &cookie, whole, now.after(SESSION_TTL)), None);
        access.root_key = Sensitive::new(b"another");
        assert_eq!(verify_session(&access, &cookie, whole, now), None);
    }
}
