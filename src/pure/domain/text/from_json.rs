//! The JSON parsers of the large types that both the daemon and its clients read.
//!
//! A member reuses the instances of generic code that its dependencies have compiled. These functions have no type parameters,
//! so each parser is compiled here, once, and also serves the types that contain its type. That holds for
//! `serde_json::from_slice`; `from_str` and `from_value` would each compile another parser.

use serde_json::{Error, Value, from_slice};

use crate::ServiceSpec;
use crate::cluster::ClusterSpec;
use crate::cluster_volume::ClusterVolumeStatus;
use crate::cluster_volume::spec::ClusterVolumeSpec;
use crate::node::Description;
use crate::stack::{DeployRecord, StackContentBody};

pub fn service_spec(json: &[u8]) -> Result<ServiceSpec, Error> {
    from_slice(json)
}

/// Reads a spec from a value, with the deserializer that the API uses for requests.
pub fn service_spec_value(value: Value) -> Result<ServiceSpec, Error> {
    serde_path_to_error::deserialize(value).map_err(serde_path_to_error::Error::into_inner)
}

pub fn cluster_spec(json: &[u8]) -> Result<ClusterSpec, Error> {
    from_slice(json)
}

pub fn node_description(json: &[u8]) -> Result<Description, Error> {
    from_slice(json)
}

pub fn cluster_volume_spec(json: &[u8]) -> Result<ClusterVolumeSpec, Error> {
    from_slice(json)
}

pub fn cluster_volume_status(json: &[u8]) -> Result<ClusterVolumeStatus, Error> {
    from_slice(json)
}

pub fn deploy_records(json: &[u8]) -> Result<Vec<DeployRecord>, Error> {
    from_slice(json)
}

pub fn stack_content_body(json: &[u8]) -> Result<StackContentBody, Error> {
    from_slice(json)
}
