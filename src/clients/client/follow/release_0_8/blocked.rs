//! Decides when a command stops waiting for a service that only an operator can help.

use std::time::Duration;

use swarm_api_types::status::ServiceObstacle;

/// Measures for how long a service has had obstacles with a timeout. Times are measured from the start of the wait.
#[derive(Debug, Default)]
pub(crate) struct BlockedDetector {
    /// The timeout of the current obstacle, and since when the obstacles have had this timeout.
    current: Option<(u64, Duration)>,
}

impl BlockedDetector {
    /// Processes the obstacle of one poll.
    pub(crate) fn check(
        &mut self,
        service: &str,
        obstacle: Option<&ServiceObstacle>,
        now: Duration,
    ) -> Result<(), String> {
        let Some((timeout, message)) =
            obstacle.and_then(|it| Some((it.timeout_seconds?, &it.message)))
        else {
            self.current = None;
            return Ok(());
        };
        let since = self.current.filter(|it| it.0 == timeout).map_or(now, |it| it.1);
        self.current = Some((timeout, since));
        if now.saturating_sub(since) < Duration::from_secs(timeout) {
            return Ok(());
        }
        Err(format!("service {service} cannot converge: {message}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_obstacle_that_lasts_for_its_timeout_ends_the_wait() {
        let mut detector = BlockedDetector::default();
        let mut poll = |timeout_seconds, now| {
            let obstacle =
                ServiceObstacle { message: "no suitable node".to_owned(), timeout_seconds };
            detector.check("web", Some(&obstacle), Duration::from_secs(now))
        };
        for (timeout, now) in
            [(Some(5), 0), (None, 4), (None, 900), (Some(60), 901), (Some(5), 930), (Some(5), 934)]
        {
            assert_eq!(poll(timeout, now), Ok(()), "at {now}");
        }
        assert_eq!(
            poll(Some(5), 935).unwrap_err(),
            "service web cannot converge: no suitable node"
        );
    }
}
