//! The unconverted fields of Istio's `VirtualService` and `DestinationRule`, in one section for each kind of mapping. Fields
//! that no section lists are named as without effect.

use super::{UnconvertedField, harmless, ignored_unless};

pub(crate) const SPEC: &[UnconvertedField] = &[ignored_unless("exportTo", &["*"])];

pub(crate) const HTTP_ROUTE: &[UnconvertedField] =
    &[harmless("name", "it only appears in Envoy's logs")];

pub(crate) const LOAD_BALANCER: &[UnconvertedField] =
    &[ignored_unless("loadBalancer.simple", &["LEAST_REQUEST", "LEAST_CONN", "UNSPECIFIED"])];

pub(crate) const TLS: &[UnconvertedField] =
    &[ignored_unless("trafficPolicy.tls.mode", &["DISABLE"])];

/// A section for mappings in which every unread field is named as without effect.
pub(crate) const NONE: &[UnconvertedField] = &[];
