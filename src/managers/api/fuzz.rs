//! The entry points of the fuzz tests for bodies and parameters of requests.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use swarm_domain::ServiceSpec;
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::node::NodeSpec;
use swarm_domain::secret::SecretOrConfigSpec;

use crate::docker::{service_logs, service_spec};
use crate::protocol::extract::{self, QueryParams};
use crate::protocol::filter::FilterMap;
use crate::protocol::schemas;

/// Decodes a service; returns the spec if it is accepted.
pub fn service(bytes: &[u8]) -> Option<ServiceSpec> {
    let spec = service_spec::decode(bytes).ok()?;
    // An accepted spec is stored as JSON, and must be equal and still acceptable when it is read
    // again.
    let kept = serde_json::to_vec(&spec).unwrap();
    assert_eq!(serde_json::from_slice::<ServiceSpec>(&kept).unwrap(), spec);
    assert_eq!(service_spec::decode(&kept).unwrap(), spec);
    Some(spec)
}

/// Decodes a cluster spec, and the spec of a secret or config.
pub fn cluster(bytes: &[u8]) {
    if let Ok(value) = extract::json(bytes, schemas::CLUSTER)
        && let Ok(spec) = extract::typed::<ClusterSpec>(value)
        && spec.validate().is_ok()
    {
        let kept = serde_json::to_value(&spec).unwrap();
        assert_eq!(serde_json::from_value::<ClusterSpec>(kept).unwrap(), spec);
        spec.spec_policy().validate().unwrap();
    }
    if let Ok(value) = extract::json(bytes, schemas::SECRET_OR_CONFIG)
        && let Ok(spec) = extract::typed::<SecretOrConfigSpec>(value)
    {
        drop(spec.validate());
    }
}

pub fn node(bytes: &[u8]) {
    if let Ok(value) = extract::json(bytes, schemas::NODE)
        && let Ok(spec) = extract::typed::<NodeSpec>(value)
    {
        drop(spec.validate());
    }
}

/// Decodes the query of a request, with filters.
pub fn filters(text: &str) {
    let params = QueryParams::parse(text);
    drop(FilterMap::parse(&params));
    drop(FilterMap::parse(&QueryParams::parse(&format!("filters={text}"))));
}

/// Encodes a task's output as the API sends it, with times and details.
pub fn output(data: &[u8]) -> Vec<u8> {
    service_logs::fuzz(data).to_vec()
}
