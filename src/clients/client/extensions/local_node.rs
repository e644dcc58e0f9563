//! The routes for the network of the node that the client is connected to.

use http::Method;
use swarm_api_types::membership::AddressChange;

use crate::{ApiPath, Client, LONG_REQUEST_TIMEOUT, parse};

#[doc(hidden)]
impl Client {
    /// Makes the node advertise another address. If forced, any address that the host lacks is taken for one-to-one NAT.
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub async fn set_advertised_address(
        &self,
        address: &str,
        force: bool,
    ) -> anyhow::Result<AddressChange> {
        let path = ApiPath::new(["x", "v1", "local", "address"]).query("advertise-addr", address);
        let path = path.flag("force", "true", force);
        let reply = self.call(Method::POST, &path, None, LONG_REQUEST_TIMEOUT).await?;
        if reply.is_empty() { Ok(AddressChange::default()) } else { parse(&reply, &path) }
    }

    /// Makes the node probe other nodes through the overlay network, and returns the IDs of those that respond.
    pub async fn probe_nodes(&self, ids: &[&str]) -> anyhow::Result<Vec<String>> {
        self.post_empty_for(
            &ApiPath::new(["x", "v1", "local", "probe"]).query("nodes", &ids.join(",")),
        )
        .await
    }
}
