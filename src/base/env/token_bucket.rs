//! A token bucket for rate limits, computed with the generic cell rate algorithm (GCRA).

use std::time::Duration;

use super::Instant;

/// The sustained rate and the burst size of a [`TokenBucket`].
#[derive(Clone, Copy, Debug)]
pub struct TokenBucketRate {
    /// The time in which one token is added; zero if there is no limit.
    interval: Duration,
    /// The time in which an empty bucket becomes full.
    refill_time: Duration,
}

impl TokenBucketRate {
    /// Creates a rate of one token per `interval`, for a bucket that holds `burst` tokens.
    pub const fn new(interval: Duration, burst: u32) -> Self {
        Self { interval, refill_time: interval.saturating_mul(burst) }
    }
}

/// The state of one client's rate limit. A new bucket is full.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenBucket {
    full_at: Instant,
}

impl TokenBucket {
    /// Takes a token that is available now. Returns the time until the next token if the bucket is empty.
    #[inline]
    pub fn take(&mut self, rate: TokenBucketRate, now: Instant) -> Result<(), Duration> {
        self.reserve(rate, now, Duration::ZERO).map(drop)
    }

    /// Takes a token that is available within `max_wait`, and returns how long to wait for it. Returns the time until the next
    /// token if that is longer. No token is taken then.
    #[inline]
    pub fn reserve(
        &mut self,
        rate: TokenBucketRate,
        now: Instant,
        max_wait: Duration,
    ) -> Result<Duration, Duration> {
        let full_at = self.full_at.max(now).after(rate.interval);
        let wait = full_at.since(now.after(rate.refill_time));
        if wait > max_wait {
            return Err(wait);
        }
        self.full_at = full_at;
        Ok(wait)
    }

    /// Whether the token bucket is full. A full bucket equals a new one, so it need not be stored.
    pub fn is_full(self, now: Instant) -> bool {
        self.full_at <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_allows_a_burst_and_refills_at_the_rate() {
        let second = Duration::from_secs(1);
        let (rate, now) = (TokenBucketRate::new(second, 2), Instant(second * 7));
        let mut bucket = TokenBucket::default();
        assert_eq!([(); 3].map(|()| bucket.take(rate, now)), [Ok(()), Ok(()), Err(second)]);
        assert_eq!(bucket.reserve(rate, now, second), Ok(second));
        assert_eq!(bucket.reserve(rate, now, second), Err(second * 2));
        assert!(!bucket.is_full(now.after(second * 2)));
        assert!(bucket.is_full(now.after(second * 3)));
    }
}
