//! Converts the ingress-nginx annotations that limit the request rate, the body size and the response time.
//!
//! A workload gets the longest read timeout of its routes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::route::{DEFAULT_RESPONSE_TIMEOUT, write_response_timeout};
use swarm_values::number;

use super::super::object::KubeObject;
use super::super::workload::Workload;
use super::annotations::nginx_annotation;
use super::model::RouteMiddleware;
use crate::diagnostics::Diagnostics;

/// The ingress-nginx annotations for rate limits, body size and response timeout, which [`RouteLimits::read`] converts.
pub(super) const ANNOTATIONS: [&str; 5] =
    ["limit-burst-multiplier", "limit-rpm", "limit-rps", "proxy-body-size", "proxy-read-timeout"];
/// The burst size of ingress-nginx, as a multiple of the rate.
const DEFAULT_BURST_MULTIPLIER: u64 = 5;

/// The rate limit, the maximum request body size and the response timeout of an HTTP route.
#[derive(Clone, Debug, Default)]
pub(super) struct RouteLimits {
    /// The middlewares that limit the request rate and the body size.
    pub(super) middlewares: Vec<RouteMiddleware>,
    /// How long a task may take to begin its response, if the route specifies it.
    pub(super) response_timeout: Option<Duration>,
}

impl RouteLimits {
    /// Reads the limits in the annotations of an Ingress. The value 0 means no limit.
    pub(super) fn read(ingress: &KubeObject<'_>) -> Self {
        let read = |name: &str, example: &str, parse: fn(&str) -> Option<u64>| {
            let text =
                nginx_annotation(ingress, name).map(str::trim).filter(|it| !it.is_empty())?;
            let value = parse(text);
            if value.is_none() {
                let message = format!("{name} has the invalid value {text:?}: expected {example}");
                ingress.fields.error("metadata", message);
            }
            value.filter(|value| *value > 0)
        };
        let count = |name| read(name, "a whole number", |text| text.parse().ok());
        let multiplier = count("limit-burst-multiplier").unwrap_or(DEFAULT_BURST_MULTIPLIER);
        let mut middlewares = Vec::new();
        for (name, period) in [("limit-rps", "1s"), ("limit-rpm", "1m")] {
            middlewares.extend(count(name).map(|rate| {
                RouteMiddleware::Inline(vec![
                    ("ratelimit.average".to_owned(), rate.to_string()),
                    ("ratelimit.burst".to_owned(), rate.saturating_mul(multiplier).to_string()),
                    ("ratelimit.period".to_owned(), period.to_owned()),
                ])
            }));
        }
        let bytes = read("proxy-body-size", "a size such as 8m", |text| {
            u64::try_from(number::bytes(text).ok()?).ok()
        });
        middlewares.extend(bytes.map(|bytes| {
            RouteMiddleware::with_setting("buffering.maxrequestbodybytes", bytes.to_string())
        }));
        let seconds = read("proxy-read-timeout", "a number of seconds", |text| {
            text.trim_end_matches('s').parse().ok()
        });
        Self { middlewares, response_timeout: seconds.map(Duration::from_secs) }
    }
}

/// The response timeouts of all routes to each workload, by the workload's index.
#[derive(Default)]
pub(super) struct ResponseTimeouts(BTreeMap<usize, BTreeSet<Option<Duration>>>);

impl ResponseTimeouts {
    /// Records the timeout of a route to the given workloads.
    pub(super) fn add(&mut self, workloads: &[usize], limits: &RouteLimits) {
        for index in workloads {
            self.0.entry(*index).or_default().insert(limits.response_timeout);
        }
    }

    /// Sets each workload's response timeout to the longest timeout among its routes, because a swarm service has only
    /// one response timeout. Warns if that differs from a timeout in the manifests.
    pub(super) fn write(self, workloads: &mut [Workload<'_>], log: &Diagnostics) {
        for (index, timeouts) in self.0 {
            let Some(shortest) = timeouts.iter().flatten().next() else { continue };
            let longest = timeouts.iter().map(|it| it.unwrap_or(DEFAULT_RESPONSE_TIMEOUT)).max();
            let workload = &mut workloads[index];
            let labels = &mut workload.service.spec.labels;
            let written = write_response_timeout(labels, longest.unwrap_or(*shortest));
            if timeouts.iter().flatten().any(|it| *it != written) {
                let message = format!(
                    "{}: proxy-read-timeout is {} s for all its routes, because a service has one \
                     timeout of at most a day",
                    workload.name,
                    written.as_secs()
                );
                log.warn(workload.position, message);
            }
        }
    }
}
