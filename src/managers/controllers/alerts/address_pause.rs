//! Decides for how long an address gets no message at all, after a refusal that would meet every message alike.
//!
//! Status 429 pauses for its `Retry-After`, at most a day, and counts as a failure once the wait exceeds 10 minutes in total.
//! Status 404 or 410, and any other error with `Retry-After`, count as failures at once. Their pauses, like that of a 429
//! without the header, grow from 5 seconds to an hour.

use std::time::Duration;

use super::delivery::{DeliveryError, DeliveryErrorKind};
use swarm_env::{ExponentialBackoff, Instant};

/// Discord blocks senders that keep calling a deleted webhook.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(5), Duration::from_secs(3_600));
/// The longest `Retry-After` that is followed.
pub(super) const MAX_RETRY_AFTER: Duration = Duration::from_secs(24 * 3_600);
/// For how long a rate limit may delay messages before they count as undelivered.
const THROTTLING_GRACE: Duration = Duration::from_secs(600);

/// A time without requests to an address.
#[derive(Clone, Debug)]
pub(super) struct AddressPause {
    pub(super) until: Instant,
    /// Whether the refusal is recorded as a failed delivery. A short rate limit needs no repair.
    pub(super) is_failure: bool,
    /// When the first of the consecutive refusals came.
    since: Instant,
    backoff: ExponentialBackoff,
}

impl AddressPause {
    /// Returns the pause after an error; `None` if that may concern only its message.
    pub(super) fn after(
        error: &DeliveryError,
        earlier: Option<Self>,
        now: Instant,
    ) -> Option<Self> {
        let (since, mut backoff) = earlier.map_or((now, BACKOFF), |it| (it.since, it.backoff));
        let asked = error.retry_after.map(|it| it.min(MAX_RETRY_AFTER));
        let length = match (error.kind, asked) {
            (DeliveryErrorKind::Other, None) => return None,
            (DeliveryErrorKind::Throttled, Some(asked)) => asked,
            (_, asked) => backoff.advance().max(asked.unwrap_or_default()),
        };
        let until = now.after(length);
        let is_failure =
            error.kind != DeliveryErrorKind::Throttled || until.since(since) > THROTTLING_GRACE;
        Some(Self { until, is_failure, since, backoff })
    }
}

#[cfg(test)]
mod tests {
    use swarm_env::Env;

    use super::*;

    /// Returns the seconds of each pause after the same refusals, and whether it is a failure.
    fn pauses(kind: DeliveryErrorKind, asked: Option<u64>) -> impl Iterator<Item = (u64, bool)> {
        let retry_after = asked.map(Duration::from_secs);
        let error = DeliveryError { kind, retry_after, message: String::new() };
        let (mut now, mut earlier) = (Env::system().clock.instant(), None);
        std::iter::from_fn(move || {
            let next = AddressPause::after(&error, earlier.take(), now)?;
            let pause = earlier.insert(next);
            let length = pause.until.since(std::mem::replace(&mut now, pause.until));
            Some((length.as_secs(), pause.is_failure))
        })
    }

    #[test]
    fn a_rate_limit_is_followed_and_is_a_failure_only_if_it_lasts() {
        let found = Vec::from_iter(pauses(DeliveryErrorKind::Throttled, Some(250)).take(3));
        assert_eq!(found, [(250, false), (250, false), (250, true)]);
        assert_eq!(pauses(DeliveryErrorKind::Throttled, None).nth(1), Some((10, false)));
        assert_eq!(pauses(DeliveryErrorKind::Other, Some(40)).next(), Some((40, true)));
        assert_eq!(pauses(DeliveryErrorKind::Other, None).next(), None);
    }

    #[test]
    fn a_deleted_webhook_ends_up_with_one_request_an_hour() {
        assert_eq!(pauses(DeliveryErrorKind::NotFound, None).next(), Some((5, true)));
        assert_eq!(pauses(DeliveryErrorKind::NotFound, None).nth(10), Some((3_600, true)));
    }
}
