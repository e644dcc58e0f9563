//! Traffic between services: the `swarm.traffic` labels, with which a service has the calls to its virtual IP balanced by
//! the reverse proxy on the caller's node.

pub mod proxied_ports;
mod split;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use split::TrafficSplit;

use super::endpoint::BalanceAlgorithm;
use crate::collections::DynSort as _;
use crate::labels::{
    BALANCE, LabelFamily, TRAFFIC_EJECTION_TIME, TRAFFIC_HTTP, TRAFFIC_MAX_FAILURES,
    TRAFFIC_MAX_REQUESTS, TRAFFIC_RETRIES, TRAFFIC_TIMEOUT,
};
use crate::route::DEFAULT_RESPONSE_TIMEOUT;
use crate::service::EndpointMode;
use crate::text::duration::DurationSyntax;
use crate::{Labels, ServiceId, ServiceSpec};

const RETRIES_RANGE: RangeInclusive<u32> = 0..=RequestPolicy::MAX_RETRIES;
const MAX_FAILURES_RANGE: RangeInclusive<u32> = 0..=1_000_000;
const MAX_REQUESTS_RANGE: RangeInclusive<u32> = 1..=RequestPolicy::MAX_REQUESTS;

/// What the nodes need to know about a service whose calls go through their reverse proxies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceTraffic {
    pub settings: TrafficSettings,
    /// The services that respond to the calls, such as the service and its canary, each with its share in millionths.
    pub shares: BTreeMap<ServiceId, u32>,
}

/// Which connections to a service's virtual IP go through the reverse proxy, and how it forwards them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrafficSettings {
    /// The ports of the virtual IP that carry HTTP, and are balanced by request.
    pub http_ports: BTreeSet<u16>,
    /// Whether connections to all other TCP ports go to the task with the fewest connections.
    pub uses_least_connections: bool,
    /// The timeout, retries and circuit breaker.
    pub policy: RequestPolicy,
}

/// The timeout, the retries and the circuit breaker of a backend pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestPolicy {
    /// How long a task may take to begin its response.
    pub timeout: Duration,
    /// How often an idempotent request is sent again after a task has closed the connection without a response.
    pub retries: u32,
    /// The number of consecutive failures after which a task is ejected from load balancing; 0 never ejects a task.
    pub max_failures: u32,
    /// How long a task's first ejection lasts.
    pub ejection_time: Duration,
    /// The number of requests in flight from one node to one task above which further requests are rejected.
    pub max_requests: u32,
}

impl Default for RequestPolicy {
    fn default() -> Self {
        Self {
            timeout: DEFAULT_RESPONSE_TIMEOUT,
            retries: 2,
            max_failures: 5,
            ejection_time: Duration::from_secs(10),
            max_requests: 1024,
        }
    }
}

impl TrafficSettings {
    /// Reads a service's settings; `None` if its calls do not go through the reverse proxy.
    pub fn of(labels: &Labels) -> Result<Option<Self>, String> {
        let http_ports = read_http_ports(labels)?;
        let uses_least_connections =
            BalanceAlgorithm::of(labels) == BalanceAlgorithm::LeastConnections;
        if http_ports.is_empty() && !uses_least_connections {
            return Ok(None);
        }
        Ok(Some(Self { http_ports, uses_least_connections, policy: RequestPolicy::of(labels)? }))
    }

    /// Validates a service's labels, and refuses those that would have no effect.
    pub(crate) fn validate(spec: &ServiceSpec) -> Result<(), String> {
        TrafficSplit::of(&spec.labels)?;
        let Some(settings) = Self::of(&spec.labels)? else {
            let is_setting = |key: &&String| LabelFamily::of(key) == Some(LabelFamily::Traffic);
            return spec.labels.keys().find(is_setting).map_or(Ok(()), |key| {
                Err(format!(
                    "the label {key} needs the service's HTTP ports in {TRAFFIC_HTTP}, or \
                     {BALANCE}=least-connections: add one of them, or remove the label"
                ))
            });
        };
        let label = if settings.http_ports.is_empty() { BALANCE } else { TRAFFIC_HTTP };
        if spec.endpoint_mode() == EndpointMode::Dnsrr {
            return Err(format!(
                "the label {label} needs a virtual IP: use the endpoint mode vip instead of dnsrr"
            ));
        }
        if BalanceAlgorithm::of(&spec.labels) == BalanceAlgorithm::SourceAddress {
            return Err(format!(
                "the label {label} balances each request, whereas {BALANCE}=source keeps a client \
                 on one task: remove one of them"
            ));
        }
        Ok(())
    }
}

impl RequestPolicy {
    /// The valid values of the timeout and of the ejection time.
    pub const DURATIONS: RangeInclusive<Duration> =
        Duration::from_millis(1)..=Duration::from_secs(24 * 3600);
    /// The highest valid number of retries.
    pub const MAX_RETRIES: u32 = 10;
    /// The highest limit of the requests in flight.
    pub const MAX_REQUESTS: u32 = 1_000_000;

    fn of(labels: &Labels) -> Result<Self, String> {
        let default = Self::default();
        let duration = |key| read_duration(labels, key);
        let number = |key, range| read_number(labels, key, range);
        Ok(Self {
            timeout: duration(TRAFFIC_TIMEOUT)?.unwrap_or(default.timeout),
            retries: number(TRAFFIC_RETRIES, RETRIES_RANGE)?.unwrap_or(default.retries),
            max_failures: number(TRAFFIC_MAX_FAILURES, MAX_FAILURES_RANGE)?
                .unwrap_or(default.max_failures),
            ejection_time: duration(TRAFFIC_EJECTION_TIME)?.unwrap_or(default.ejection_time),
            max_requests: number(TRAFFIC_MAX_REQUESTS, MAX_REQUESTS_RANGE)?
                .unwrap_or(default.max_requests),
        })
    }

    /// Writes a label for each setting that differs from its default.
    pub fn write(&self, labels: &mut Labels) {
        let pairs = self.label_values().into_iter().zip(Self::default().label_values());
        let changed = pairs.filter(|(own, default)| own != default);
        labels.extend(changed.map(|((key, value), _)| (key.to_owned(), value)));
    }

    fn label_values(&self) -> [(&'static str, String); 5] {
        let duration = |it: Duration| match it.subsec_millis() {
            0 => format!("{}s", it.as_secs()),
            _ => format!("{}ms", it.as_millis()),
        };
        [
            (TRAFFIC_TIMEOUT, duration(self.timeout)),
            (TRAFFIC_RETRIES, self.retries.to_string()),
            (TRAFFIC_MAX_FAILURES, self.max_failures.to_string()),
            (TRAFFIC_EJECTION_TIME, duration(self.ejection_time)),
            (TRAFFIC_MAX_REQUESTS, self.max_requests.to_string()),
        ]
    }
}

/// Adds HTTP ports to a service's labels and removes others. The label is removed with its last port.
pub fn edit_http_ports(labels: &mut Labels, add: &[u16], remove: &[u16]) {
    if add.is_empty() && remove.is_empty() {
        return;
    }
    let known = labels.remove(TRAFFIC_HTTP).unwrap_or_default();
    let is_named = |text: &&str| add.iter().chain(remove).any(|port| text.parse() == Ok(*port));
    let kept = list_items(&known).filter(|text| !is_named(text)).map(str::to_owned);
    let mut ports: Vec<String> = kept.chain(add.iter().map(u16::to_string)).collect();
    ports.dyn_sort_by_key(|text| text.parse::<u16>().ok());
    ports.dedup();
    if !ports.is_empty() {
        labels.insert(TRAFFIC_HTTP.to_owned(), ports.join(" "));
    }
}

pub fn has_http_port(labels: &Labels, port: u16) -> bool {
    read_http_ports(labels).is_ok_and(|ports| ports.contains(&port))
}

fn list_items(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ',' || c.is_whitespace()).filter(|it| !it.is_empty())
}

fn read_http_ports(labels: &Labels) -> Result<BTreeSet<u16>, String> {
    let Some(text) = labels.get(TRAFFIC_HTTP) else { return Ok(BTreeSet::new()) };
    let ports: Option<BTreeSet<u16>> =
        list_items(text).map(|it| it.parse().ok().filter(|port| *port > 0)).collect();
    ports.filter(|ports| !ports.is_empty()).ok_or_else(|| {
        format!("the label {TRAFFIC_HTTP}: {text:?} is not a list of ports, such as 80 9090")
    })
}

fn read_duration(labels: &Labels, key: &str) -> Result<Option<Duration>, String> {
    let Some(text) = labels.get(key) else { return Ok(None) };
    let duration = DurationSyntax::Extended.parse(text.trim()).ok();
    duration.filter(|it| RequestPolicy::DURATIONS.contains(it)).map(Some).ok_or_else(|| {
        format!("the label {key}: {text:?} is not a duration from 1ms to 24h, such as 5s")
    })
}

fn read_number(
    labels: &Labels,
    key: &str,
    range: RangeInclusive<u32>,
) -> Result<Option<u32>, String> {
    let Some(text) = labels.get(key) else { return Ok(None) };
    let number = text.trim().parse().ok().filter(|it| range.contains(it));
    number.map(Some).ok_or_else(|| {
        let (least, most) = range.into_inner();
        format!("the label {key}: {text:?} is not a number from {least} to {most}")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::labels::TRAFFIC_SPLIT;

    fn service(labels: &Value) -> ServiceSpec {
        serde_json::from_value(json!({"Name": "api", "Labels": labels})).unwrap()
    }

    #[test]
    fn written_labels_are_read_back() {
        let policy = RequestPolicy {
            timeout: Duration::from_millis(2500),
            retries: 0,
            max_failures: 3,
            ejection_time: Duration::from_secs(60),
            max_requests: 7,
        };
        let mut labels = Labels::new();
        RequestPolicy::default().write(&mut labels);
        assert_eq!((labels.len(), TrafficSettings::of(&labels)), (0, Ok(None)));
        policy.write(&mut labels);
        edit_http_ports(&mut labels, &[9090, 80, 81], &[]);
        edit_http_ports(&mut labels, &[80], &[81]);
        assert_eq!(labels[TRAFFIC_HTTP], "80 9090");
        let http_ports = [80, 9090].into();
        let expected = TrafficSettings { http_ports, uses_least_connections: false, policy };
        assert_eq!(TrafficSettings::of(&labels), Ok(Some(expected)));
        edit_http_ports(&mut labels, &[], &[80, 9090]);
        assert!(!labels.contains_key(TRAFFIC_HTTP));
    }

    #[test]
    fn invalid_and_ineffective_labels_are_refused_by_name() {
        for (key, value) in [
            (TRAFFIC_HTTP, ""),
            (TRAFFIC_HTTP, "true"),
            (TRAFFIC_HTTP, "80 0"),
            (TRAFFIC_TIMEOUT, "0"),
            (TRAFFIC_EJECTION_TIME, "25h"),
            (TRAFFIC_RETRIES, "11"),
            (TRAFFIC_MAX_FAILURES, "-1"),
            (TRAFFIC_MAX_REQUESTS, "0"),
            (TRAFFIC_SPLIT, "api"),
            (BALANCE, "source"),
        ] {
            let mut spec = service(&json!({TRAFFIC_HTTP: "80"}));
            spec.labels.insert(key.to_owned(), value.to_owned());
            assert!(TrafficSettings::validate(&spec).unwrap_err().contains(key), "{key}={value}");
        }
        let without_ports = TrafficSettings::validate(&service(&json!({TRAFFIC_RETRIES: "1"})));
        assert!(without_ports.unwrap_err().contains(TRAFFIC_HTTP));
        let mut spec = service(&json!({BALANCE: "least-connections", TRAFFIC_MAX_REQUESTS: "9"}));
        assert_eq!(TrafficSettings::validate(&spec), Ok(()));
        spec.endpoint_spec = serde_json::from_value(json!({"Mode": "dnsrr"})).unwrap();
        assert!(TrafficSettings::validate(&spec).unwrap_err().contains("virtual IP"));
    }
}
