//! Logins: what somebody gets who has shown once who they are, and whom that stands for later.
//!
//! Nothing is stored. What is to be remembered is sealed with a key that all managers have, so any goes on with what another
//! began; and what a login leads to is judged with each request.

pub(crate) mod browser;
pub(crate) mod code_flow;
pub(crate) mod exchange;
pub(crate) mod issuers;

use super::accounts::{self, digest};
use super::audit::Author;
use super::{App, Error};
use crate::domain::access::{AccessSpec, Credential, Sealable};
use crate::domain::audit::Deed;
use crate::domain::{Timestamp, base64};
use crate::env::Entropy;
use crate::env::seal::{self, SealKey};

/// The name of what somebody has shown, for the audit log.
pub(crate) fn key_id(shown: &Credential) -> String {
    let whole = match shown {
        Credential::Key(_, digest) => digest.clone(),
        Credential::Provided(login) => digest(login.name().as_bytes()),
    };
    whole.get(..12).unwrap_or_default().to_owned()
}

/// The accounts and providers after every earlier change, and the time by which their keys are judged.
async fn present(app: &App) -> Result<(AccessSpec, Timestamp), Error> {
    let view = app.read_to_change().await?.view;
    Ok((accounts::access(&view), app.env.clock.now().max(view.clock)))
}

/// Writes to the audit log that a login has failed.
fn refused(app: &App, author: &Author) {
    let deed = Deed { action: "login".into(), what: "user".into(), ..Deed::default() };
    app.was_refused(author, deed);
}

/// A text that nobody guesses.
fn draw(entropy: &(dyn Entropy + 'static)) -> String {
    base64::encode_url(&entropy.key()).trim_end_matches('=').to_owned()
}

/// The key of all seals; absent until there is an account with a key, or a login provider.
fn sealing(access: &AccessSpec) -> Option<SealKey> {
    let key = SealKey::new(&seal::digest(access.root_key.expose()));
    (!access.root_pem.is_empty()).then(|| key.derive(b"swarm dashboard"))
}

fn sealed<T: Sealable>(
    access: &AccessSpec,
    entropy: &(dyn Entropy + 'static),
    what: &T,
) -> Option<Vec<u8>> {
    Some(sealing(access)?.seal(entropy, T::PURPOSE, &what.to_plain()?))
}

fn opened<T: Sealable>(access: &AccessSpec, sealed: &[u8]) -> Option<T> {
    T::from_plain(&sealing(access)?.open(T::PURPOSE, sealed).ok()?)
}
