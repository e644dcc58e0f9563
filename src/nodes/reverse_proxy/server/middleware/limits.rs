//! The rate limit per client and the concurrency limit per route.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::StatusCode;
use parking_lot::Mutex;
use swarm_env::{Instant, TokenBucket, TokenBucketRate};

use super::super::pages::{LocalResponse, ProxyError};
use super::RequestInfo;

/// The number of tracked clients at which the rate limiter starts to evict entries. It evicts only clients whose token
/// buckets are full again.
const MAX_TRACKED_CLIENTS: usize = 65_536;
/// The number of tracked clients that the rate limiter examines for eviction on each request. A request adds at most one
/// client, so the table of clients shrinks without any request having to scan all of it.
const EVICTION_BATCH_SIZE: usize = 8;

/// A rate limiter with a token bucket for each client.
#[derive(Debug)]
pub(in super::super) struct RateLimiter {
    rate: TokenBucketRate,
    buckets: Mutex<ClientTokenBuckets>,
}

#[derive(Debug, Default)]
struct ClientTokenBuckets {
    by_client: BTreeMap<IpAddr, TokenBucket>,
    /// The last client that was examined for eviction; `None` to start with the first.
    eviction_cursor: Option<IpAddr>,
}

impl ClientTokenBuckets {
    /// Examines the next few clients in the rate limiter's table, and evicts those whose token buckets are full again.
    fn evict_some(&mut self, now: Instant) {
        for _ in 0..EVICTION_BATCH_SIZE {
            let start = self.eviction_cursor.map_or(Bound::Unbounded, Bound::Excluded);
            let next = self.by_client.range((start, Bound::Unbounded)).next();
            let next = next.map(|(client, bucket)| (*client, bucket.is_full(now)));
            self.eviction_cursor = next.map(|(client, _)| client);
            if let Some((client, true)) = next {
                self.by_client.remove(&client);
            }
        }
    }
}

impl RateLimiter {
    pub(super) fn new(average: u64, period_ms: u64, burst: u64) -> Self {
        let period = Duration::from_millis(period_ms.max(1));
        let interval =
            period.checked_div(u32::try_from(average).unwrap_or(u32::MAX)).unwrap_or_default();
        let burst = u32::try_from(burst.max(1)).unwrap_or(u32::MAX);
        Self { rate: TokenBucketRate::new(interval, burst), buckets: Mutex::default() }
    }

    pub(super) fn admit(
        &self,
        request_info: RequestInfo<'_>,
        now: Instant,
    ) -> Result<(), LocalResponse> {
        let Some(wait) = self.take(request_info.client, now) else { return Ok(()) };
        let text = "You have exceeded the rate limit of this site.";
        Err(ProxyError::Denied(StatusCode::TOO_MANY_REQUESTS, text, Some(wait.as_secs() + 1))
            .page(request_info.page_format))
    }

    /// Counts a request. Returns the time to wait if the request exceeds the limit.
    fn take(&self, client: IpAddr, now: Instant) -> Option<Duration> {
        let mut buckets = self.buckets.lock();
        if buckets.by_client.len() >= MAX_TRACKED_CLIENTS {
            buckets.evict_some(now);
        }
        buckets.by_client.entry(client_key(client)).or_default().take(self.rate, now).err()
    }
}

/// Returns the key that a client is limited by: its IPv4 address or its IPv6 /64 network, since one subscriber has a
/// whole /64.
fn client_key(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V6(it) => Ipv6Addr::from(u128::from(it) >> 64 << 64).into(),
        IpAddr::V4(_) => client,
    }
}

/// Limits the number of requests that a route has in flight.
#[derive(Debug)]
pub(in super::super) struct ConcurrencyLimiter {
    limit: u64,
    in_flight: Arc<AtomicU64>,
}

/// A permit from a [`ConcurrencyLimiter`], which is released when dropped.
#[derive(Debug)]
pub(in super::super) struct ConcurrencyPermit(Arc<AtomicU64>);

impl ConcurrencyLimiter {
    pub(super) fn new(limit: u64) -> Self {
        Self { limit, in_flight: Arc::default() }
    }

    pub(super) fn admit(
        &self,
        request_info: RequestInfo<'_>,
    ) -> Result<ConcurrencyPermit, LocalResponse> {
        let before = self.in_flight.fetch_add(1, Ordering::Relaxed);
        let permit = ConcurrencyPermit(Arc::clone(&self.in_flight));
        if before < self.limit {
            Ok(permit)
        } else {
            Err(ProxyError::Overloaded.page(request_info.page_format))
        }
    }
}

impl Drop for ConcurrencyPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn idle_clients_are_evicted_a_few_at_a_time() {
        let limiter = RateLimiter::new(1, 1_000, 1);
        let take = |client: u32, seconds| {
            limiter.take(Ipv4Addr::from(client).into(), Instant(Duration::from_secs(seconds)))
        };
        let tracked = || limiter.buckets.lock().by_client.len();
        (0..70_000).for_each(|client| assert_eq!(take(client, 0), None));
        assert!(take(5, 0).is_some(), "a client over its limit is not forgotten");
        take(70_000, 9);
        assert!((70_001 - EVICTION_BATCH_SIZE..70_000).contains(&tracked()));
        (70_001..80_000).for_each(|client| assert_eq!(take(client, 9), None));
        assert!(tracked() < MAX_TRACKED_CLIENTS + 100, "{}", tracked());
    }

    #[test]
    fn rate_limit_applies_per_client() {
        let pace = RateLimiter::new(10, 1_000, 3);
        let [one, other] = [1, 2].map(|it| IpAddr::V4(Ipv4Addr::new(10, 0, 0, it)));
        let at = |ms| Instant(Duration::from_millis(ms));
        for _ in 0..3 {
            assert_eq!(pace.take(one, at(0)), None);
        }
        assert_eq!(pace.take(one, at(0)), Some(Duration::from_millis(100)));
        assert_eq!(pace.take(other, at(0)), None);
        assert_eq!(pace.take(one, at(99)), Some(Duration::from_millis(1)));
        assert_eq!(pace.take(one, at(100)), None);
    }
}
