//! Use cases by which a user chooses the data that a service continues with: an empty volume, or a copy other than the
//! current one.

use std::sync::Arc;

use swarm_dispatcher::VolumeCopyRole;
use swarm_domain::access::Permission;
use swarm_domain::task::Slot;
use swarm_domain::volume::claim::VolumeExistenceCertainty;
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::volume::data_set::{VolumeDataOrigin, VolumeDataSetId};
use swarm_domain::volume::fault::VolumeFault;
use swarm_domain::{Node, NodeId, VolumeClaim};
use swarm_health::volumes::data::waiting_reasons;
use swarm_health::volumes::{VolumeRow, VolumeState, find, volumes};
use swarm_state::State;

use super::relocation::{self, VolumeGroupSplitPolicy, claims_to_replace, with_new_data};
use super::users::{node_with_volume, qualified_name};
use super::{failover, put_claims};
use crate::cluster_volumes::refuse_local_operation;
use crate::{App, ChangeOrigin, Error, lookup};

/// Finds the volume that a user refers to as `NAME` or `NODE/NAME`.
pub fn named<'a>(rows: &'a [VolumeRow], text: &str) -> Result<&'a VolumeRow, Error> {
    find(rows, text).map_err(Error::missing)
}

fn row(state: &State, text: &str) -> Result<VolumeRow, Error> {
    refuse_local_operation(state, text)?;
    named(&volumes(state), text).cloned()
}

/// Detaches a volume from its services, so that they start with an empty volume. Returns the reasons, if any, why the
/// services still cannot start.
pub async fn detach(app: &App, by: &ChangeOrigin, volume: &str) -> Result<Vec<String>, Error> {
    let mut slots = Vec::new();
    app.change(by, |read| {
        let (state, data) = (&read.view, read.view.data());
        let row = row(state, volume)?;
        slots = data
            .claims
            .on_copy(row.node, &row.name)
            .map(|it| (it.service.clone(), it.slot))
            .collect();
        if slots.is_empty() {
            let text = format!("no service has its data in volume {} of {}", row.name, row.host);
            return Err(Error::conflict(text));
        }
        relocation::check_fenced(state, row.node, &row.name)?;
        let Some(copy) = data.claimed_copy(row.node, &row.name) else { return Ok(Vec::new()) };
        // A volume that is gone leaves no copy behind.
        let presence = if data.is_missing(&copy) {
            VolumeExistenceCertainty::Reserved
        } else {
            copy.presence()
        };
        let give_up = |claim: &Arc<VolumeClaim>| {
            VolumeClaim { presence, ..VolumeClaim::clone(claim) }
                .to_detached(state.time_of_choice(&row.name))
        };
        Ok(put_claims(copy.claims().iter().map(give_up)))
    })
    .await?;
    Ok(waiting_reasons(&app.store()?.view(), slots))
}

/// Makes the given volume copies, which are all on one node, the authoritative copies that services use from now on.
pub async fn adopt(app: &App, by: &ChangeOrigin, copies: &[String]) -> Result<(), Error> {
    by.caller.authorize(Permission::Admin)?;
    let view = app.read_to_change().await?.view;
    let rows = copies.iter().map(|text| row(&view, text)).collect::<Result<Vec<_>, _>>()?;
    let Some(first) = rows.first() else {
        return Err(Error::invalid("Volume: at least one volume copy must be given, as NODE/NAME"));
    };
    if let Some(other) = rows.iter().find(|it| it.node != first.node) {
        let (one, other) = (&first.host, &other.host);
        return Err(Error::invalid(format!(
            "the volume copies are on {one} and {other}: all copies must be on the same node"
        )));
    }
    let data_sets: Vec<_> = rows
        .iter()
        .map(|_| VolumeDataSetId::new(VolumeDataOrigin::Copy, app.env.entropy.id()))
        .collect();
    let decide = |state: &State| {
        let node = state.node(first.node).ok_or_else(|| Error::not_found("node", &first.host))?;
        let (mut changed, mut all) = (Vec::new(), Vec::new());
        for (row, data_set) in rows.iter().zip(&data_sets) {
            let claims = adopted_claims(state, node, row, *data_set)?;
            let present = state.claims_on(node.id, &row.name).filter(|it| !it.detached);
            all.extend(present.map(|it| VolumeClaim::clone(it)).chain(claims.iter().cloned()));
            changed.extend(claims);
        }
        relocation::check(state, node, &all, VolumeGroupSplitPolicy::Refuse)?;
        Ok(put_claims(changed))
    };
    decide(&view)?;
    failover::complete_update(app, &view, first.node, &first.name).await;
    // The node checks the copies itself, since its last report may be stale.
    adopt_on_node(app, first.node, &rows, VolumeCopyRole::Standby).await?;
    app.change(by, |read| decide(&read.view)).await?;
    adopt_on_node(app, first.node, &rows, VolumeCopyRole::Active).await
}

async fn adopt_on_node(
    app: &App,
    node: NodeId,
    rows: &[VolumeRow],
    fate: VolumeCopyRole,
) -> Result<(), Error> {
    let Ok(tunnels) = app.tunnels() else { return Ok(()) };
    for row in rows {
        tunnels.adopt(node, &row.name, fate).await?;
    }
    Ok(())
}

/// Returns the volume claims (the records of which node holds a service's data), updated so that the volume's copy on
/// `node` is the one that services use.
fn adopted_claims(
    state: &State,
    node: &Node,
    row: &VolumeRow,
    data_set: VolumeDataSetId,
) -> Result<Vec<VolumeClaim>, Error> {
    let (data, volume) = (state.data(), &row.name);
    let current = data.current_copy(node.id, volume);
    let marker = data.reported(node.id, volume).and_then(|it| it.marker);
    let is_empty = row.state == VolumeState::Empty && current.is_none();
    if is_empty || matches!(row.state, VolumeState::Missing | VolumeState::Removed) {
        let (host, state) = (&row.host, row.state.as_str());
        return Err(Error::conflict(format!(
            "volume {volume} of {host} is {state}: it contains no data to use"
        )));
    }
    if marker.is_some_and(|it| it.kind == InactiveVolumeCopyKind::Incomplete) {
        return Err(Error::conflict(format!(
            "{} is an incomplete copy, as writing it was interrupted: use another copy, or restore a backup",
            qualified_name(node, volume)
        )));
    }
    let Some(current) = current else {
        let claims = claims_to_replace(state, node, volume)?;
        if claims.is_empty() && marker.is_none() {
            return Err(Error::conflict(format!("no service has its data in a volume {volume}")));
        }
        if claims.is_empty() {
            check_is_ahead_of_lost_claims(state, node, volume)?;
        }
        return Ok(with_new_data(state, &claims, node, data_set));
    };
    if marker.is_some() || data.fault(&current) == Some(VolumeFault::RolledBack) {
        return Ok(with_new_data(state, current.claims(), node, data_set));
    }
    let mut chosen = Vec::new();
    if data.uncertainty(&current).is_some() {
        chosen = with_new_data(state, current.claims(), node, data_set);
    }
    let data_set = chosen.first().map_or_else(|| current.data_set(), |it| it.data_set);
    // Services of an earlier release may each have a copy of one volume; they all switch to this copy.
    let is_here =
        |claim: &Arc<VolumeClaim>| current.claims().iter().any(|it| it.service == claim.service);
    let mut others = data.current_copies(volume);
    // So do the slots that had joined this copy after the backup from which the cluster was restored.
    let has_joined = |claim: &Arc<VolumeClaim>| data.is_succeeded_on(claim, node.id);
    others.retain(|copy| {
        !copy.claims().iter().any(|it| is_here(it) || matches!(it.slot, Slot::Node(_)))
            || copy.node() != node.id && copy.claims().iter().any(has_joined)
    });
    let detached = data.claims.on_volume(volume).filter(|it| it.detached && has_joined(it));
    let joined =
        others.iter().flat_map(|it| it.claims()).chain(detached).map(|claim| VolumeClaim {
            data_set,
            standby: current.standby().cloned(),
            ..claim.moved(node, state.time_of_choice(volume))
        });
    chosen.extend(joined);
    Ok(chosen)
}

/// Checks that a slot whose claim was lost in a restore would take a node's copy. Without a claim, only the lineage decides.
fn check_is_ahead_of_lost_claims(state: &State, node: &Node, volume: &str) -> Result<(), Error> {
    let data = state.data();
    let lineage = |node| data.reported(node, volume).map(|it| &it.lineage);
    let is_rival = |other: &&Arc<Node>| {
        let (own, theirs) = (lineage(node.id), lineage(other.id));
        data.has_lost_claims(other.id, volume)
            && own.zip(theirs).is_none_or(|(own, theirs)| own.succeeded(theirs).is_none())
    };
    let Some(other) = state.nodes.values().find(is_rival) else { return Ok(()) };
    Err(Error::conflict(format!(
        "the cluster was restored, and the next task with volume {volume} returns to {}: deploy \
         or run its service, and then choose the copy",
        qualified_name(other, volume)
    )))
}

/// The source node of a transfer: the node that the user named, or else the node with the volume.
pub(super) fn source_node(
    state: &State,
    volume: &str,
    from: Option<&str>,
    but: Option<NodeId>,
) -> Result<NodeId, Error> {
    refuse_local_operation(state, volume)?;
    match from {
        Some(from) => Ok(lookup::node(state, from)?.id),
        None => node_with_volume(state, volume, but),
    }
}
