//! The options with which a node gets its addresses and its availability.

use swarm_api_types::membership::SwarmJoinBody;
use swarm_domain::node::Availability;

use crate::AddressRequest;

/// The TCP port on which nodes reach each other.
pub const NODE_PORT: u16 = 2377;

/// The addresses and the availability of a new node. An empty address is chosen automatically.
#[derive(Clone, Debug)]
pub struct NodeAddressOptions {
    pub advertise_addr: String,
    pub listen_addr: String,
    pub data_path_addr: String,
    pub availability: Availability,
}

impl NodeAddressOptions {
    /// Returns the addresses that the user has asked for.
    pub fn request(&self) -> AddressRequest<'_> {
        AddressRequest { advertise: &self.advertise_addr, listen: &self.listen_addr }
    }

    pub fn join_request(&self, managers: &[String], token: &str) -> SwarmJoinBody {
        SwarmJoinBody {
            listen_addr: self.listen_addr.clone(),
            advertise_addr: self.advertise_addr.clone(),
            data_path_addr: self.data_path_addr.clone(),
            remote_addrs: managers.to_vec(),
            join_token: token.to_owned(),
            availability: self.availability.as_str().to_owned(),
            behind_nat: false,
        }
    }
}
