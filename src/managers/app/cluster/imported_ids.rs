//! Gives new objects the IDs that they had in Docker Swarm, which other programs have stored.
//!
//! Only admins choose IDs, since specs, certificates and the names of volumes may refer to one that is not in use.
//!
//! The join token of an imported node ends when the node connects or is removed, or when the worker token is rotated.

use std::str::FromStr;
use std::sync::Arc;

use swarm_domain::id::InvalidId;
use swarm_domain::node::Role;
use swarm_domain::{ClusterId, Node, NodeId};
use swarm_state::{Change, Object, ObjectKey, Precondition};

use crate::error::Error;
use crate::node_control::InitRequest;
use crate::{App, Caller, ChangeOrigin, RequestStateSnapshot};

/// Returns the ID that a request has chosen for the object that it creates, or else the `generated` one.
pub(crate) async fn chosen_or<T>(
    app: &App,
    by: &ChangeOrigin,
    key: fn(T) -> ObjectKey,
    generated: T,
) -> Result<T, Error>
where
    T: FromStr<Err = InvalidId> + Copy + Default + PartialEq + Send,
{
    let Some(text) = &by.import_id else { return Ok(generated) };
    let view = app.read_to_change().await?.view;
    check_import(&by.caller)?;
    let id = parse("importId", text)?;
    if view.object(&key(id)).is_some() {
        return Err(Error::conflict(format!(
            "importId: {text} is in use: remove that object, or omit the ID"
        )));
    }
    Ok(id)
}

/// Creates a worker with a given ID, and returns the token with which a host joins as that node. The request can be repeated
/// until the host has connected.
pub async fn import_node(app: &App, by: &ChangeOrigin, text: &str) -> Result<String, Error> {
    let id: NodeId = parse("the node's ID", text)?;
    let decide = |read: &RequestStateSnapshot| {
        check_import(&by.caller)?;
        match read.view.node(id) {
            Some(node) if node.awaits_host() => Ok(Vec::new()),
            Some(node) => Err(Error::conflict(format!(
                "node {} has the ID {id}: if its host has left the swarm, remove the node first",
                node.title()
            ))),
            None => {
                let trust =
                    read.view.cluster.as_ref().ok_or_else(Error::no_leader)?.trust.generation;
                let object = Object::Node(Arc::new(Node { trust, ..Node::new(id, Role::Worker) }));
                Ok(vec![Change::Put { object, expect: Precondition::Absent }])
            }
        }
    };
    app.change(by, decide).await?;
    let view = app.read_to_change().await?.view;
    let cluster = view.cluster.as_ref().ok_or_else(Error::no_leader)?;
    let node = view.node(id).ok_or_else(|| Error::not_found("node", text))?;
    Ok(app.control.node_join_token(cluster, node)?)
}

/// Checks the IDs that a new cluster and its first manager are to get.
pub(crate) fn check_init(request: &InitRequest) -> Result<(), Error> {
    match (request.cluster_id, request.node_id) {
        (Some(ClusterId::MIN), _) => Err(reserved("ClusterID")),
        (_, Some(NodeId::MIN)) => Err(reserved("NodeID")),
        (Some(_), _) | (_, Some(_)) if request.force_new_cluster => {
            Err(Error::invalid("ForceNewCluster keeps the existing IDs: omit ClusterID and NodeID"))
        }
        _ => Ok(()),
    }
}

fn check_import(caller: &Caller) -> Result<(), Error> {
    if !caller.is_admin() {
        return Err(Error::forbidden("only an admin may choose an ID: omit it to get a new one"));
    }
    Ok(())
}

fn parse<T: FromStr<Err = InvalidId> + Default + PartialEq>(
    field: &str,
    text: &str,
) -> Result<T, Error> {
    let id: T = text.parse().map_err(|error| Error::invalid(format!("{field}: {error}")))?;
    if id == T::default() { Err(reserved(field)) } else { Ok(id) }
}

fn reserved(field: &str) -> Error {
    Error::invalid(format!("{field}: an ID of zeros stands for no object: choose another"))
}
