//! The limits on clients: pending work, both in total and per client, and a query rate.
//!
//! A container that floods the server must neither block other containers' queries nor take the
//! processor from the daemon. Locks are held for a look-up only.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_env::{Instant, TokenBucket, TokenBucketRate};

/// The maximum DNS query rate of one client. It is higher than what a busy proxy without a DNS cache sends.
const MAX_QUERIES_PER_SECOND: u32 = 2_000;
/// The number of DNS queries that one client may send in a burst.
const BURST: u32 = 4_000;
const QUERY_RATE: TokenBucketRate = TokenBucketRate::new(
    Duration::from_nanos(1_000_000_000 / MAX_QUERIES_PER_SECOND as u64),
    BURST,
);
/// The maximum number of clients whose query rate is tracked. A node has fewer tasks than this, so reaching the limit
/// means that addresses are spoofed; all tracked rates are then reset.
const MAX_TRACKED_CLIENTS: usize = 4_096;

/// Limits the number of concurrent operations of one kind (forwarded DNS queries or TCP connections), in total and per
/// client.
#[derive(Debug)]
pub(super) struct ConcurrencyLimit {
    total: usize,
    per_client: usize,
    taken: Arc<Mutex<PermitCounts>>,
}

#[derive(Debug, Default)]
struct PermitCounts {
    all: usize,
    by_client: BTreeMap<IpAddr, usize>,
}

/// A permit for one forwarded DNS query or one TCP connection, which is released when dropped.
#[derive(Debug)]
pub(super) struct ConcurrencyLimitPermit {
    taken: Arc<Mutex<PermitCounts>>,
    client: IpAddr,
}

impl ConcurrencyLimit {
    pub(super) fn new(total: usize, per_client: usize) -> Self {
        Self { total, per_client, taken: Arc::default() }
    }

    /// Takes a permit for a client, unless the total limit or the per-client limit is reached.
    pub(super) fn take(&self, client: IpAddr) -> Option<ConcurrencyLimitPermit> {
        let mut taken = self.taken.lock();
        let own = taken.by_client.get(&client).copied().unwrap_or_default();
        if taken.all >= self.total || own >= self.per_client {
            return None;
        }
        taken.all += 1;
        taken.by_client.insert(client, own + 1);
        drop(taken);
        Some(ConcurrencyLimitPermit { taken: Arc::clone(&self.taken), client })
    }
}

impl Drop for ConcurrencyLimitPermit {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        taken.all = taken.all.saturating_sub(1);
        if let Some(own) = taken.by_client.get_mut(&self.client) {
            *own = own.saturating_sub(1);
            if *own == 0 {
                taken.by_client.remove(&self.client);
            }
        }
    }
}

/// The limit on query rates: a token bucket for each client.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    buckets: Mutex<BTreeMap<IpAddr, TokenBucket>>,
}

impl RateLimiter {
    /// Counts a DNS query against its client's rate limit. Returns whether the query may be answered.
    pub(super) fn admits(&self, client: IpAddr, now: Instant) -> bool {
        let mut buckets = self.buckets.lock();
        if buckets.len() >= MAX_TRACKED_CLIENTS && !buckets.contains_key(&client) {
            buckets.clear();
        }
        buckets.entry(client).or_default().take(QUERY_RATE, now).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(number: u32) -> IpAddr {
        std::net::Ipv4Addr::from_bits(number).into()
    }

    #[test]
    fn a_flood_is_cut_to_the_rate_and_others_are_served() {
        let rate = RateLimiter::default();
        let start = Instant(Duration::from_secs(7));
        let mut answered = 0;
        for step in 0..100_000u32 {
            // 100,000 queries in ten seconds.
            let now = start.after(Duration::from_micros(100) * step);
            answered += u32::from(rate.admits(ip(1), now));
            if step % 1_000 == 0 {
                assert!(rate.admits(ip(2), now), "another client, at {step}");
            }
        }
        let most = BURST + 10 * MAX_QUERIES_PER_SECOND;
        assert!((most - 100..=most).contains(&answered), "{answered} of at most {most}");
    }

    #[test]
    fn client_within_the_rate_is_always_answered() {
        let rate = RateLimiter::default();
        let gap = Duration::from_secs(1) / MAX_QUERIES_PER_SECOND;
        assert!((0..50_000u32).all(|step| rate.admits(ip(1), Instant(gap * step))));
    }

    #[test]
    fn spoofed_addresses_use_bounded_memory() {
        let rate = RateLimiter::default();
        for number in 0..20_000 {
            rate.admits(ip(number), Instant::default());
        }
        assert!(rate.buckets.lock().len() <= MAX_TRACKED_CLIENTS);
    }

    #[test]
    fn permits_are_limited_per_client_and_in_total_and_released() {
        let work = ConcurrencyLimit::new(3, 2);
        let first = work.take(ip(1)).unwrap();
        let _second = work.take(ip(1)).unwrap();
        assert!(work.take(ip(1)).is_none(), "two of one client");
        let _third = work.take(ip(2)).unwrap();
        assert!(work.take(ip(3)).is_none(), "three in all");
        drop(first);
        let _fourth = work.take(ip(3)).unwrap();
        assert_eq!(work.taken.lock().by_client.len(), 3);
    }
}
