//! The cluster-wide settings of the reverse proxy.

use serde::{Deserialize, Serialize};

use super::rule::is_range;
use crate::Extra;

/// The cluster-wide settings of the reverse proxy.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProxySpec {
    /// The addresses or CIDR ranges of upstream proxies whose `X-Forwarded-*` headers are trusted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trusted_proxies: Vec<String>,
    /// The addresses or CIDR ranges of load balancers that send a PROXY protocol header.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxy_protocol: Vec<String>,
    /// Whether each request is written to the log of the node that served it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub access_log: bool,
    /// The config with a custom page for errors that the reverse proxy generates; the built-in pages if empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub page: String,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

impl ProxySpec {
    /// The internal label in which managers send the cluster-wide reverse proxy settings to nodes, together with the
    /// services' routing labels.
    pub const LABEL: &str = crate::labels::FRONT;

    /// The label that marks a service as scaled to zero, so that the reverse proxy does not wait for a task.
    pub const OFF: &str = crate::labels::FRONT_OFF;

    /// Validates the settings.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        let lists = [
            ("Front.TrustedProxies", &self.trusted_proxies),
            ("Front.ProxyProtocol", &self.proxy_protocol),
        ];
        for (member, ranges) in lists {
            if let Some(wrong) = ranges.iter().find(|range| !is_range(range)) {
                let text = format!("{wrong:?} is not an IP address or a range such as 10.0.0.0/8");
                return Err((member, text));
            }
        }
        Ok(())
    }
}
