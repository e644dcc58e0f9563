//! Converts the network addresses of standalone containers to and from messages.

use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest};

use super::{DecodeError, node};

impl From<&AttachmentRequest> for node::WantedPlace {
    fn from(it: &AttachmentRequest) -> Self {
        let AttachmentRequest { network, aliases, addr, name_servers } = it.clone();
        let addr = addr.map(|it| it.to_string()).unwrap_or_default();
        Self { network, aliases, addr, name_servers }
    }
}

impl From<node::WantedPlace> for AttachmentRequest {
    fn from(it: node::WantedPlace) -> Self {
        let node::WantedPlace { network, aliases, addr, name_servers } = it;
        Self { network, aliases, addr: addr.parse().ok(), name_servers }
    }
}

impl From<&AttachmentAddress> for node::AttachedPlace {
    fn from(it: &AttachmentAddress) -> Self {
        Self {
            asked: it.requested_network.clone(),
            network: it.network.clone(),
            addr: it.addr.to_string(),
            gateway: it.gateway.to_string(),
            ipv6: it.ipv6.map(|addr| addr.to_string()).unwrap_or_default(),
        }
    }
}

impl TryFrom<node::AttachedPlace> for AttachmentAddress {
    type Error = DecodeError;

    fn try_from(it: node::AttachedPlace) -> Result<Self, DecodeError> {
        let wrong = |field, text: &str| DecodeError {
            field,
            reason: format!("{text:?} is not an IP address"),
        };
        let addr = |field, text: &str| text.parse().map_err(|_| wrong(field, text));
        let ipv6 = (!it.ipv6.is_empty())
            .then(|| it.ipv6.parse().map_err(|_| wrong("ipv6", &it.ipv6)))
            .transpose()?;
        Ok(Self {
            addr: addr("addr", &it.addr)?,
            gateway: addr("gateway", &it.gateway)?,
            ipv6,
            requested_network: it.asked,
            network: it.network,
        })
    }
}
