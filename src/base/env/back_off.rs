//! Exponential backoff: the delay between two attempts doubles up to a maximum.

use std::time::Duration;

use super::Env;

/// Exponential backoff between the attempts of an operation.
#[derive(Clone, Copy, Debug)]
pub struct ExponentialBackoff {
    initial: Duration,
    max: Duration,
    next: Duration,
}

impl ExponentialBackoff {
    /// Creates a backoff that starts at `initial` and doubles up to `max`.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, next: initial }
    }

    /// Returns to the initial delay, after a success.
    pub const fn reset(&mut self) {
        self.next = self.initial;
    }

    /// Returns the next delay, and doubles the one after it.
    pub fn advance(&mut self) -> Duration {
        let due = self.next;
        self.next = (due * 2).min(self.max);
        due
    }

    /// As [`Self::advance`], with jitter, so that clients that failed together do not retry together.
    pub fn advance_with_jitter(&mut self, env: &Env) -> Duration {
        env.entropy.jitter(self.advance())
    }

    /// Sleeps for the next delay, with jitter.
    pub async fn wait(&mut self, env: &Env) {
        env.clock.sleep(self.advance_with_jitter(env)).await;
    }

    /// Returns the backoff delay after a given number of retries, each of which doubles the initial delay. It is meant
    /// for callers that count their own attempts.
    pub fn delay_after(&self, retries: u32) -> Duration {
        self.initial.saturating_mul(2_u32.saturating_pow(retries)).min(self.max)
    }

    /// Returns the next backoff delay without advancing the backoff.
    pub const fn peek(&self) -> Duration {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_after_a_count_of_retries_matches_advancing() {
        let start = ExponentialBackoff::new(Duration::from_secs(5), Duration::from_secs(300));
        let mut back_off = start;
        for retries in 0..100 {
            assert_eq!(start.delay_after(retries), back_off.advance());
        }
    }

    #[test]
    fn delay_doubles_up_to_the_maximum_and_resets() {
        let mut back_off = ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(3));
        let mut four = || [(); 4].map(|()| back_off.advance().as_secs());
        assert_eq!(four(), [1, 2, 3, 3]);
        back_off.reset();
        assert_eq!(back_off.peek(), Duration::from_secs(1));
    }
}
