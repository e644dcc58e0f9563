//! Per-caller rate limits. Requests above the limit are delayed rather than rejected, because stock clients treat a
//! rejection as an outage and none of them retries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use swarm_env::{Clock, Instant, TokenBucket, TokenBucketRate};

use crate::error::Error;

/// The parameters of a rate limit: the sustained rate, the burst size and the queue length.
#[derive(Clone, Copy, Debug)]
struct RateLimit {
    /// The interval between requests at the sustained rate.
    interval: Duration,
    /// The number of requests that may arrive at once without delay.
    burst: u32,
    /// The number of requests beyond the rate limit's burst size that may wait in the queue.
    max_queued: u32,
}

/// The API rate limit for each account. The burst is large because a reverse proxy with service discovery requests every
/// service at once, every 15 seconds.
const ACCOUNT_LIMIT: RateLimit =
    RateLimit { interval: Duration::from_millis(5), burst: 2_000, max_queued: 256 };
/// The limit on failed authentication attempts for each client address.
const AUTH_FAILURE_LIMIT: RateLimit =
    RateLimit { interval: Duration::from_secs(3), burst: 20, max_queued: 3 };
/// The limit on authentic webhook requests for each stack, each of which is a write to the cluster state.
const WEBHOOK_LIMIT: RateLimit =
    RateLimit { interval: Duration::from_secs(2), burst: 10, max_queued: 0 };
/// The maximum number of open streams per account.
const MAX_STREAMS: usize = 64;
const STREAMING_ROUTES: &[&str] = &[
    "/events",
    "/x/v1/events",
    "/x/v1/map",
    "/x/v1/logs",
    "/services/{id}/logs",
    "/tasks/{id}/logs",
];
/// The number of callers in the rate limiter above which the entries of idle callers are evicted.
const MAX_TRACKED_CALLERS: usize = 4_096;

#[derive(Debug, Default)]
struct RateLimiter {
    bucket: TokenBucket,
    streams: Arc<()>,
}

impl RateLimiter {
    /// Returns how long the next request must wait; `None` if the queue is full.
    fn next(&mut self, allowed: RateLimit, now: Instant) -> Option<Duration> {
        let RateLimit { interval, burst, max_queued } = allowed;
        self.bucket.reserve(TokenBucketRate::new(interval, burst), now, interval * max_queued).ok()
    }
}

/// The rate limiters of all callers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct RateLimiters {
    clock: Arc<dyn Clock>,
    by_caller: Arc<Mutex<BTreeMap<String, RateLimiter>>>,
}

impl RateLimiters {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, by_caller: Arc::default() }
    }

    fn with_limiter<T>(
        &self,
        caller: &str,
        now: Instant,
        action: impl FnOnce(&mut RateLimiter) -> T,
    ) -> T {
        let mut all = self.by_caller.lock();
        if all.len() >= MAX_TRACKED_CALLERS {
            all.retain(|_, it| !it.bucket.is_full(now) || Arc::strong_count(&it.streams) > 1);
        }
        action(all.entry(caller.to_owned()).or_default())
    }

    /// Delays a request until the account's rate limit admits it.
    pub(crate) async fn throttle_account(&self, account: &str) -> Result<(), Response> {
        let clock = &self.clock;
        let now = clock.instant();
        let wait = self.with_limiter(account, now, |it| it.next(ACCOUNT_LIMIT, now));
        match wait {
            Some(Duration::ZERO) => Ok(()),
            Some(wait) => {
                clock.sleep(wait).await;
                Ok(())
            }
            None => Err(too_many_requests(format!(
                "{account} exceeds the rate limit of 200 requests per second, and {} requests \
                 are already queued: try again in a moment",
                ACCOUNT_LIMIT.max_queued
            ))),
        }
    }

    /// Delays the response to a client address that has presented many invalid credentials.
    pub(crate) async fn throttle_auth_failure(&self, address: &str) {
        let clock = &self.clock;
        let now = clock.instant();
        let wait = self.with_limiter(address, now, |it| it.next(AUTH_FAILURE_LIMIT, now));
        let wait = wait.unwrap_or(AUTH_FAILURE_LIMIT.interval * AUTH_FAILURE_LIMIT.max_queued);
        if !wait.is_zero() {
            clock.sleep(wait).await;
        }
    }

    /// Counts a webhook request for a stack, and returns the response 429 if the request exceeds the rate limit.
    pub(crate) fn limit_webhook(&self, stack: &str) -> Option<Response> {
        let now = self.clock.instant();
        let wait =
            self.with_limiter(&format!("webhook {stack}"), now, |it| it.next(WEBHOOK_LIMIT, now));
        wait.is_none().then(|| {
            too_many_requests(format!("the webhook of stack {stack} exceeds its rate limit: the next poll finds the commit"))
        })
    }

    /// Counts a streaming response against the account's stream limit; other responses pass unchanged.
    pub(crate) fn limit_streams(&self, account: &str, path: &str, response: Response) -> Response {
        if !STREAMING_ROUTES.contains(&path) || !response.status().is_success() {
            return response;
        }
        let now = self.clock.instant();
        let permit = self.with_limiter(account, now, |it| Arc::clone(&it.streams));
        if Arc::strong_count(&permit) > MAX_STREAMS + 1 {
            return too_many_requests(format!(
                "{account} has {MAX_STREAMS} open streams (events, logs, dashboards): close one first"
            ));
        }
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                // The permit is released when the stream is dropped.
                let _ = &permit;
                frame
            }))
        })
    }
}

fn too_many_requests(text: String) -> Response {
    let mut response = Error::new(StatusCode::TOO_MANY_REQUESTS, text).into_response();
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_above_the_burst_are_queued_before_any_is_rejected() {
        let mut pace = RateLimiter::default();
        let now = Instant::default();
        for _ in 0..2_000 {
            assert_eq!(pace.next(ACCOUNT_LIMIT, now), Some(Duration::ZERO));
        }
        for number in 1..=256 {
            assert_eq!(pace.next(ACCOUNT_LIMIT, now), Some(ACCOUNT_LIMIT.interval * number));
        }
        assert_eq!(pace.next(ACCOUNT_LIMIT, now), None);
        // A rejected request does not count against the limit.
        let later = now.after(ACCOUNT_LIMIT.interval);
        assert_eq!(pace.next(ACCOUNT_LIMIT, later), Some(ACCOUNT_LIMIT.interval * 256));
        assert_eq!(
            pace.next(ACCOUNT_LIMIT, now.after(Duration::from_secs(60))),
            Some(Duration::ZERO)
        );
    }
}
