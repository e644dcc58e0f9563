//! Limits how often one IP address may try to join.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_env::Instant;

/// The time window over which the join attempts of an IP address are counted.
const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of wrong join tokens from one IP address per window. The limit is higher than typing errors would
/// reach.
const MAX_FAILURES: u32 = 20;
/// Maximum number of join attempts from one IP address per window. The limit is high enough for a whole rack of hosts
/// behind one NAT address.
const MAX_ATTEMPTS: u32 = 1_000;
/// The maximum number of IP addresses that the join rate limiter tracks. The address whose counting window is oldest is
/// evicted first.
const MAX_ADDRESSES: usize = 4_096;

#[derive(Debug)]
struct JoinAttemptWindow {
    since: Instant,
    attempts: u32,
    failures: u32,
}

/// Limits the rate of join attempts per IP address, in bounded memory.
#[derive(Debug, Default)]
pub(super) struct JoinRateLimiter {
    windows: Mutex<BTreeMap<IpAddr, JoinAttemptWindow>>,
}

impl JoinRateLimiter {
    /// Counts a join attempt from an IP address. Returns whether the attempt is allowed.
    pub(super) fn attempt(&self, ip: IpAddr, now: Instant) -> bool {
        self.with(ip, now, |window| {
            window.attempts = window.attempts.saturating_add(1);
            window.attempts <= MAX_ATTEMPTS && window.failures < MAX_FAILURES
        })
    }

    /// Counts a join attempt with a wrong join token from an IP address.
    pub(super) fn failed(&self, ip: IpAddr, now: Instant) {
        self.with(ip, now, |window| window.failures = window.failures.saturating_add(1));
    }

    fn with<T>(&self, ip: IpAddr, now: Instant, f: impl FnOnce(&mut JoinAttemptWindow) -> T) -> T {
        let mut windows = self.windows.lock();
        if !windows.contains_key(&ip) && windows.len() >= MAX_ADDRESSES {
            let oldest = windows.iter().min_by_key(|(_, window)| window.since).map(|(ip, _)| *ip);
            if let Some(oldest) = oldest {
                windows.remove(&oldest);
            }
        }
        let fresh = || JoinAttemptWindow { since: now, attempts: 0, failures: 0 };
        let window = windows.entry(ip).or_insert_with(fresh);
        if now.since(window.since) > WINDOW {
            *window = fresh();
        }
        f(window)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(number: u32) -> IpAddr {
        std::net::Ipv4Addr::from_bits(number).into()
    }

    #[test]
    fn guessing_is_stopped_for_a_minute_and_for_one_address() {
        let limiter = JoinRateLimiter::default();
        let start = Instant::default();
        for _ in 0..MAX_FAILURES {
            assert!(limiter.attempt(ip(1), start));
            limiter.failed(ip(1), start);
        }
        assert!(!limiter.attempt(ip(1), start));
        assert!(limiter.attempt(ip(2), start));
        assert!(limiter.attempt(ip(1), start.after(WINDOW * 2)));
    }

    #[test]
    fn memory_is_bounded() {
        let limiter = JoinRateLimiter::default();
        for number in 0..10_000 {
            limiter.attempt(ip(number), Instant(Duration::from_nanos(number.into())));
        }
        assert_eq!(limiter.windows.lock().len(), MAX_ADDRESSES);
        assert!(limiter.windows.lock().contains_key(&ip(9_999)));
    }
}
