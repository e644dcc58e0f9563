//! Adds the verdict on a service's last change to its JSON, for a client that waits for it.

use std::time::Duration;

use serde_json::Value;
use swarm_domain::{Service, Timestamp};
use swarm_health::verdict::service_verdict;
use swarm_state::State;

use crate::error::Error;
use crate::protocol::extract::ApiRequest;

/// When a client's wait has begun, and the time now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    since: Timestamp,
    now: Timestamp,
}

impl Wait {
    /// Reads the parameters `waited` and `since`. Returns `None` if the client does not wait.
    pub(super) fn of(
        req: &ApiRequest,
        state: &State,
        clock: Timestamp,
    ) -> Result<Option<Self>, Error> {
        let number = |name: &str, unit: &str| {
            let parsed = req.params.non_empty(name).map(str::parse::<u64>).transpose();
            parsed.map_err(|_| Error::bad_request(format!("{name}: use {unit}")))
        };
        let Some(waited) = number("waited", "a number of milliseconds, such as 0")? else {
            return Ok(None);
        };
        let now = clock.max(state.clock);
        let since = number("since", "the value of Verdict.Since in the first response")?
            .map_or(now, Timestamp);
        // The client's stopwatch keeps the time running on a manager whose clock is behind.
        Ok(Some(Self { since, now: now.max(since.after(Duration::from_millis(waited))) }))
    }

    pub(super) fn show_verdict(self, shown: &mut Value, state: &State, service: &Service) {
        shown["Verdict"] = serde_json::json!(service_verdict(state, service, self.since, self.now));
    }
}
