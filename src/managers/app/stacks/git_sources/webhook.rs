//! The webhook of a git source. A request only makes the leader poll at once; its content is ignored.

use std::net::IpAddr;

use swarm_domain::secret::Sensitive;
use swarm_domain::text::hex;
use swarm_env::crypto;
use swarm_state::State;

use super::{App, ChangeOrigin, Error, edit};
use crate::access::accounts;

/// The proof with which a forge shows that it knows a webhook's secret.
#[derive(Clone, Copy, Debug)]
pub enum GitWebhookProof<'a> {
    /// The HMAC-SHA256 of the request's body, in hexadecimal.
    Signature(&'a [u8]),
    /// The secret itself.
    Token(&'a [u8]),
}

/// Whether a request proves that it knows the webhook secret of a stack. Secrets are compared in constant time.
pub fn is_authentic(state: &State, stack: &str, proof: GitWebhookProof<'_>, body: &[u8]) -> bool {
    let secret = state.git_source(stack).and_then(|it| it.webhook_secret.as_ref());
    secret.is_some_and(|secret| match proof {
        GitWebhookProof::Token(token) => crypto::constant_time_eq(token, secret.expose()),
        GitWebhookProof::Signature(signature) => {
            let expected = hex::encode(&crypto::hmac(secret.expose(), body));
            crypto::constant_time_eq(signature, expected.as_bytes())
        }
    })
}

/// Makes the leader poll the repository, unless the git source is paused.
pub async fn wake(app: &App, stack: &str) -> Result<(), Error> {
    edit(app, &ChangeOrigin::daemon(), stack, |_, source| {
        if source.status.paused.is_none() {
            source.status.request_check();
        }
        Ok(())
    })
    .await
    .map(drop)
}

/// Enables the webhook with a new secret. Returns the secret, and the addresses of the managers.
pub async fn enable(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
) -> Result<(String, Vec<IpAddr>), Error> {
    let secret = hex::encode(&app.env.entropy.key());
    set_secret(app, by, stack, Some(Sensitive::new(secret.as_bytes()))).await?;
    Ok((secret, accounts::prepare_remote_api(app).await?))
}

/// Replaces the webhook's secret. Without a secret, the webhook is disabled.
pub async fn set_secret(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
    secret: Option<Sensitive>,
) -> Result<(), Error> {
    edit(app, by, stack, |_, source| {
        source.webhook_secret.clone_from(&secret);
        Ok(())
    })
    .await
    .map(drop)
}
