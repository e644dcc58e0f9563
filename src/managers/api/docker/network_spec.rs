//! Converts the body of `POST /networks/create` to a [`CreateNetworkRequest`], and rejects unsupported options by name.

use serde::Deserialize;
use serde_json::Value;
use swarm_app::networks::request::{CreateNetworkRequest, IpamRequest};
use swarm_domain::{Extra, Labels};

use crate::error::{Error, GrpcStatusCode};
use crate::protocol::extract;

/// Whether a request creates a network of the cluster, rather than one of the local engine.
pub(crate) fn is_cluster_network(body: &Value) -> bool {
    body["Driver"] == "overlay" || body["Scope"] == "swarm"
}

/// The body of Docker's `POST /networks/create`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[expect(clippy::struct_excessive_bools, reason = "one per member of Docker's body")]
struct NetworkCreateBody {
    name: String,
    internal: bool,
    attachable: bool,
    ingress: bool,
    config_only: bool,
    #[serde(rename = "EnableIPv4")]
    enable_ipv4: Option<bool>,
    #[serde(rename = "EnableIPv6")]
    enable_ipv6: bool,
    first_offset: u32,
    #[serde(rename = "IPAM")]
    ipam: Ipam,
    options: Labels,
    labels: Labels,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Ipam {
    driver: String,
    options: Extra,
    config: Vec<IpamRange>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct IpamRange {
    subnet: String,
    #[serde(rename = "IPRange")]
    ip_range: String,
    gateway: String,
    auxiliary_addresses: Labels,
}

/// Decodes the body of a network creation request whose field names have already been corrected to Docker's spelling.
pub(crate) fn read(body: Value) -> Result<CreateNetworkRequest, Error> {
    let parsed: NetworkCreateBody = extract::typed(body)?;
    if let Some(why) = parsed.unsupported() {
        return Err(Error::rpc(GrpcStatusCode::InvalidArgument, why));
    }
    let range = |it: IpamRange| IpamRequest {
        subnet: it.subnet,
        ip_range: it.ip_range,
        gateway: it.gateway,
        reserved: it.auxiliary_addresses,
    };
    Ok(CreateNetworkRequest {
        name: parsed.name,
        internal: parsed.internal,
        attachable: parsed.attachable,
        has_ipv6: parsed.enable_ipv6,
        first_offset: parsed.first_offset,
        ranges: parsed.ipam.config.into_iter().map(range).collect(),
        options: parsed.options,
        labels: parsed.labels,
    })
}

impl NetworkCreateBody {
    /// Returns the error message for an option that cluster networks do not support, if one is set.
    fn unsupported(&self) -> Option<&'static str> {
        let ipam = &self.ipam;
        if self.ingress {
            return Some(
                "this swarm has no ingress network: published ports are routed through the \
                 networks of their services; remove --ingress",
            );
        }
        if self.enable_ipv4 == Some(false) {
            return Some(
                "EnableIPv4: an overlay network always has IPv4 addresses: remove --ipv4=false",
            );
        }
        if self.config_only {
            return Some("configuration-only networks cannot span nodes: remove --config-only");
        }
        let is_ours = matches!(ipam.driver.as_str(), "" | "default") && ipam.options.is_empty();
        (!is_ours).then_some("the swarm assigns the addresses: remove --ipam-driver and --ipam-opt")
    }
}
