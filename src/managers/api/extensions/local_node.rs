//! `/x/v1/local/…`: the network of the node that serves the request. Not part of Docker's API.

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use swarm_api_types::membership::AddressChange;
use swarm_domain::NodeId;

use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::node_control::AdvertiseRequest;
use crate::protocol::extract::ApiRequest;

/// The maximum number of nodes that one request probes, each with a socket of its own.
const MAX_PROBED_NODES: usize = 100;

/// `POST /x/v1/local/address?advertise-addr=ADDR&force=BOOL`: makes this node advertise another address.
pub(crate) async fn advertise(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let address = req.params.get("advertise-addr").filter(|it| !it.is_empty());
    let address = address.ok_or_else(|| Error::bad_request("advertise-addr is required"))?;
    let request = AdvertiseRequest {
        address: address.to_owned(),
        is_forced: req.params.strict_bool("force")?,
    };
    let is_recorded = ctx.deps.control.set_advertised_address(request).await?;
    Ok(json(StatusCode::OK, &AddressChange { pending: !is_recorded }))
}

/// `POST /x/v1/local/probe?nodes=ID,…`: probes nodes through the overlay network, and returns the IDs of those that respond.
pub(crate) async fn probe(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let ids: Vec<_> = req.params.get("nodes").unwrap_or_default().split(',').collect();
    let nodes = ids.iter().map(|id| id.parse::<NodeId>().ok()).collect::<Option<_>>();
    let nodes = nodes.filter(|_| ids.len() <= MAX_PROBED_NODES).ok_or_else(|| {
        Error::bad_request(format!(
            "nodes must be 1 to {MAX_PROBED_NODES} node IDs, separated by commas"
        ))
    })?;
    let responding = ctx.deps.control.probe_nodes(nodes).await?;
    Ok(json(StatusCode::OK, &responding.iter().map(ToString::to_string).collect::<Vec<_>>()))
}
