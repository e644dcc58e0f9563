//! The label `swarm.route.timeout`: how long a service's tasks may take to begin a response. It also applies to the pools
//! of Traefik routes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::RouteTable;
use crate::Labels;
use crate::labels::ROUTE_TIMEOUT;
use crate::text::duration::DurationSyntax;

/// How long a task may take to send the response head after it has received the request, unless its pool has a timeout.
pub const DEFAULT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

pub(super) fn parse(text: &str) -> Result<Duration, String> {
    let timeout = DurationSyntax::Extended.parse(text.trim()).ok();
    timeout
        .filter(|it| (MIN_TIMEOUT..=MAX_TIMEOUT).contains(it))
        .ok_or_else(|| format!("{text:?} is not a duration from 1s to 24h, such as 30m"))
}

/// Writes the label with the valid timeout that is closest to `timeout`, and returns that timeout. The default needs no
/// label.
pub fn write_response_timeout(labels: &mut Labels, timeout: Duration) -> Duration {
    let timeout = timeout.clamp(MIN_TIMEOUT, MAX_TIMEOUT);
    if timeout != DEFAULT_RESPONSE_TIMEOUT {
        labels.insert(ROUTE_TIMEOUT.to_owned(), format!("{}s", timeout.as_secs()));
    }
    timeout
}

/// Returns the timeout in a service's labels, if it has a valid one.
pub(super) fn of(labels: &Labels) -> Option<Duration> {
    parse(labels.get(ROUTE_TIMEOUT)?).ok()
}

/// Gives each pool the longest timeout that one of its members has. `timeouts` is keyed by service name.
pub(super) fn add_to_pools(table: &mut RouteTable, timeouts: &BTreeMap<&str, Duration>) {
    for pool in table.pools.values_mut() {
        let of_members = pool.members.iter().filter_map(|it| timeouts.get(it.service.as_str()));
        pool.response_timeout = of_members.max().copied();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labels::ROUTE;
    use crate::route::check_route_labels;

    #[test]
    fn the_timeout_applies_to_native_and_traefik_routes() {
        for route in [(ROUTE, "a.test"), ("traefik.http.routers.a.rule", "Host(`a.test`)")] {
            let labels = |timeout| -> Labels {
                [route, (ROUTE_TIMEOUT, timeout)]
                    .map(|(key, it)| (key.to_owned(), it.to_owned()))
                    .into()
            };
            let table = RouteTable::of([("web", &labels("30m"), vec![80])], true);
            assert_eq!(table.notes, []);
            let pool = &table.pools[&table.routes[0].pool];
            assert_eq!(pool.response_timeout, Some(Duration::from_secs(1800)));
            for invalid in ["0", "soon", "25h"] {
                let error = check_route_labels(&labels(invalid), None).unwrap_err();
                assert!(error.contains("from 1s to 24h"), "{error}");
            }
        }
    }
}
