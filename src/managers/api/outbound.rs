//! The HTTP clients with which use cases call servers outside of the cluster.

pub(crate) mod admission_client;
pub(crate) mod oidc_client;
