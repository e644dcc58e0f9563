//! Reads a `DestinationRule`: the subsets of a Service's workloads, and its circuit breaker.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_domain::Labels;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::traffic::RequestPolicy;

use super::super::object::KubeObject;
use super::super::service::KubeService;
use super::super::unused_fields;
use super::{duration, find_service, warn_ignored};
use crate::fields::YamlMappingReader;
use crate::unconverted::istio as unconverted;

/// Istio's defaults for `consecutive5xxErrors` and `baseEjectionTime`.
const DEFAULT_CONSECUTIVE_ERRORS: u32 = 5;
const DEFAULT_EJECTION_TIME: Duration = Duration::from_secs(30);

/// A `DestinationRule` whose host is a Service in the manifests.
#[derive(Debug)]
pub(super) struct DestinationRule<'a> {
    pub(super) object: &'a KubeObject<'a>,
    pub(super) service: &'a KubeService,
    /// The pod labels of each subset, by name.
    pub(super) subsets: BTreeMap<String, Labels>,
    pub(super) policy: RequestPolicy,
}

impl DestinationRule<'_> {
    pub(super) fn of<'r>(rules: &'r [Self], service: &KubeService) -> Option<&'r Self> {
        rules.iter().find(|rule| std::ptr::eq(rule.service, service))
    }
}

/// The policy of a host without settings, for which Istio ejects no pods, and limits neither the time nor the number of requests.
pub(super) fn default_policy() -> RequestPolicy {
    let (timeout, max_requests) = (*RequestPolicy::DURATIONS.end(), RequestPolicy::MAX_REQUESTS);
    RequestPolicy { timeout, max_failures: 0, max_requests, ..RequestPolicy::default() }
}

/// Reads a rule; `None` if it is invalid or has no effect, which is reported.
pub(super) fn read<'a>(
    object: &'a KubeObject<'a>,
    services: &'a [KubeService],
) -> Option<DestinationRule<'a>> {
    let Some(spec) = object.fields.nested("spec") else {
        object.fields.error("spec", "is missing");
        return None;
    };
    let host = spec.text("host");
    let subsets = spec.items("subsets").into_iter().map(|subset| {
        let entry = (subset.text("name").unwrap_or_default(), subset.pairs("labels"));
        subset.report_unread(unconverted::NONE);
        entry
    });
    let subsets = subsets.collect_map();
    let policy = spec.nested("trafficPolicy").map_or_else(default_policy, |it| read_policy(&it));
    spec.report_unread(unconverted::SPEC);
    unused_fields::reject_unknown(&object.fields);
    let Some(host) = host else {
        spec.error("host", "is missing");
        return None;
    };
    let service = find_service(services, object, &host);
    let service = service.map_err(|reason| warn_ignored(object, &reason)).ok()?;
    Some(DestinationRule { object, service, subsets, policy })
}

fn read_policy(fields: &YamlMappingReader<'_>) -> RequestPolicy {
    let mut policy = default_policy();
    if let Some(outliers) = fields.nested("outlierDetection") {
        let errors = outliers.number("consecutive5xxErrors");
        policy.max_failures = errors.unwrap_or(DEFAULT_CONSECUTIVE_ERRORS);
        let time = outliers.parsed("baseEjectionTime", duration);
        policy.ejection_time = time.unwrap_or(DEFAULT_EJECTION_TIME);
        outliers.report_unread(unconverted::NONE);
    }
    if let Some(balancer) = fields.nested("loadBalancer") {
        balancer.report_unread(unconverted::LOAD_BALANCER);
    }
    if let Some(tls) = fields.nested("tls") {
        tls.report_unread(unconverted::TLS);
    }
    fields.report_unread(unconverted::NONE);
    policy
}
