//! Backoff after a registry has refused a pull because of its rate limit. The tasks of a node that need the same image
//! share the backoff, so that their restarts do not keep asking the registry.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_domain::container::RegistryAuth;
use swarm_domain::container::registry::{display_name, registry_of};
use swarm_env::{ExponentialBackoff, Instant, crypto};

use crate::docker::errors::is_rate_limit_error;

/// The delay before a node asks a registry again that has refused a pull because of its rate limit.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(30), Duration::from_secs(600));
/// How long the record of a rate-limited image pull is kept after its backoff has ended, if the pull is not retried.
const RETENTION: Duration = Duration::from_secs(3600);

/// Adds advice for the user to the error message of an image pull that exceeded a registry's rate limit.
pub(crate) fn explain(image: &str, error: &str) -> String {
    let registry = display_name(registry_of(image));
    format!(
        "the rate limit of {registry} is reached, and this node backs off for up to 10 minutes; \
         for a higher limit, run `docker login {registry}` as root on the node, or deploy with \
         --with-registry-auth: {error}"
    )
}

/// The key by which rate-limited pulls are tracked: an image, and the digest of the credentials with which it is pulled.
/// Both are needed, because each account has its own rate limit, and a registry that mirrors several others may refuse
/// only some of its images.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ImagePullKey(String, Option<[u8; 32]>);

impl ImagePullKey {
    pub(crate) fn of(image: &str, auth: Option<&RegistryAuth>) -> Self {
        let digest = auth.map(|auth| crypto::digest(auth.expose().as_bytes()));
        Self(image.to_owned(), digest)
    }
}

#[derive(Debug)]
struct RateLimitedPull {
    retry_at: Instant,
    backoff: ExponentialBackoff,
    error: String,
}

/// The pulls whose last attempt exceeded a rate limit.
#[derive(Debug, Default)]
pub(crate) struct RegistryRateLimits(BTreeMap<ImagePullKey, RateLimitedPull>);

impl RegistryRateLimits {
    /// Returns the registry's last rate limit error if the pull of an image is still in its backoff; `None` if the pull
    /// may be tried.
    pub(crate) fn refusal(&self, pull: &ImagePullKey, now: Instant) -> Option<String> {
        self.0.get(pull).filter(|it| now < it.retry_at).map(|it| it.error.clone())
    }

    /// Records the outcome of a pull: its error, if it failed.
    pub(crate) fn record(&mut self, pull: ImagePullKey, error: Option<String>, now: Instant) {
        self.0.retain(|_, limited| now < limited.retry_at.after(RETENTION));
        let Some(error) = error.filter(|error| is_rate_limit_error(error)) else {
            self.0.remove(&pull);
            return;
        };
        let limited = RateLimitedPull { retry_at: now, backoff: BACKOFF, error };
        let limited = self.0.entry(pull).or_insert(limited);
        // Pulls that ran concurrently count as one attempt.
        if limited.retry_at <= now {
            limited.retry_at = now.after(limited.backoff.advance());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_for_each_image_and_account_and_ends_with_a_success() {
        let at = |seconds| Instant(Duration::from_secs(seconds));
        let refused = || Some("unexpected status: 429 Too Many Requests".to_owned());
        let (mut limits, hub) = (RegistryRateLimits::default(), ImagePullKey::of("nginx", None));
        limits.record(hub.clone(), refused(), at(0));
        limits.record(hub.clone(), refused(), at(1));
        assert_eq!([29, 30].map(|it| limits.refusal(&hub, at(it))), [refused(), None]);
        limits.record(hub.clone(), refused(), at(30));
        assert_eq!([89, 90].map(|it| limits.refusal(&hub, at(it))), [refused(), None]);
        let login = RegistryAuth::new("e30=".to_owned());
        let others = [ImagePullKey::of("nginx", Some(&login)), ImagePullKey::of("redis", None)];
        assert_eq!(others.map(|it| limits.refusal(&it, at(31))), [None, None]);
        limits.record(hub.clone(), None, at(31));
        assert_eq!(limits.refusal(&hub, at(32)), None);
    }
}
