//! Login sessions: the credentials issued after authentication, and their verification on later requests.
//!
//! Sessions are stateless. Session data is encrypted with a key that all managers share, so any manager can continue a
//! session that another started. Permissions are evaluated on every request.

pub mod browser;
pub mod code_flow;
pub mod exchange;
pub mod issuers;

use swarm_domain::Timestamp;
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::access::{AccessSpec, Credential, EncryptedSessionState};
use swarm_domain::text::base64;
use swarm_env::Entropy;
use swarm_env::crypto::{self, EncryptionKey};

use super::accounts::{self, digest};
use super::audit::AuditActor;
use crate::{App, Error};

/// Returns a short ID of a credential for the audit log.
pub fn key_id(credential: &Credential) -> String {
    let whole = match credential {
        Credential::Key(_, digest) => digest.clone(),
        Credential::Provided(login) => digest(login.name().as_bytes()),
    };
    whole.get(..12).unwrap_or_default().to_owned()
}

/// Returns the cluster's accounts and identity providers from a linearizable read, and the time against which the expiry
/// of access keys is checked.
async fn current_access(app: &App) -> Result<(AccessSpec, Timestamp), Error> {
    let view = app.read_to_change().await?.view;
    Ok((accounts::access(&view), app.env.clock.now().max(view.clock)))
}

fn audit_failed_login(app: &App, actor: &AuditActor) {
    let event = AuditEvent { action: "login".into(), what: "user".into(), ..AuditEvent::default() };
    app.audit_denied(actor, event);
}

/// Returns a cryptographically random string.
fn random_string(entropy: &(dyn Entropy + 'static)) -> String {
    base64::encode_url(&entropy.key()).trim_end_matches('=').to_owned()
}

/// Returns the encryption key for all login session data; `None` until the cluster has an identity provider or an account
/// with an access key.
fn session_key(access: &AccessSpec) -> Option<EncryptionKey> {
    let key = EncryptionKey::new(&crypto::digest(access.root_key.expose()));
    (!access.root_pem.is_empty()).then(|| key.derive(b"swarm dashboard"))
}

fn encrypt<T: EncryptedSessionState>(
    access: &AccessSpec,
    entropy: &(dyn Entropy + 'static),
    what: &T,
) -> Option<Vec<u8>> {
    Some(session_key(access)?.encrypt(entropy, T::PURPOSE, &what.to_plaintext()?))
}

fn decrypt<T: EncryptedSessionState>(access: &AccessSpec, ciphertext: &[u8]) -> Option<T> {
    T::from_plaintext(&session_key(access)?.decrypt(T::PURPOSE, ciphertext).ok()?)
}
