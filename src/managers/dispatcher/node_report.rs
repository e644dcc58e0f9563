//! Sanitizes a node's report about itself before it enters the state: limits its length, and removes control characters
//! that terminals would interpret.

use std::net::IpAddr;

use swarm_domain::backup::restore_test::RestoreTestStatus;
use swarm_domain::cluster::ClusterRestore;
use swarm_domain::network::nat;
use swarm_domain::node::Description;
use swarm_domain::node::connectivity::ConnectivityFailures;
use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::node::device::MAX_NODE_DEVICES;
use swarm_domain::node::outage::SilentNodeProbe;
use swarm_domain::volume::MAX_VOLUMES;
use swarm_domain::volume::fault::VolumeFaultReport;
use swarm_domain::{Format, Node, NodeId, Timestamp};
use swarm_state::Change;
use tonic::Status;

const MAX_DESCRIPTION_BYTES: usize = 256 << 10;
/// Maximum length in bytes of a text, such as an error message, in a status that an agent reports. Longer texts are
/// truncated, since the Raft log stores them for every task.
pub(super) const MAX_TEXT_BYTES: usize = 8 << 10;
/// Longest host name, in bytes (RFC 1035).
const MAX_HOSTNAME_BYTES: usize = 255;
const MAX_ADDRESSES: usize = 64;
const MAX_ALARMS: usize = 16;
/// How many times an agent session writes its node description again after the description was overwritten in the cluster
/// state. Without a limit, two machines with one identity, such as copies of a disk, would overwrite each other's
/// description indefinitely.
const MAX_DESCRIPTION_REWRITES: u32 = 3;

/// An agent's description of its machine.
#[derive(Debug)]
pub(super) struct NodeReport {
    pub(super) description: Description,
    pub(super) addr: IpAddr,
    /// How many times this agent session has rewritten its node's description in the cluster state, after another write
    /// had replaced it.
    pub(super) amendments: u32,
}

impl NodeReport {
    /// Creates a report from a node's description, its advertised address `addr`, and the source address `from` of its
    /// connection.
    pub(super) fn new(
        mut reported: Description,
        addr: IpAddr,
        from: Option<IpAddr>,
        known: Option<&Node>,
    ) -> Self {
        // An agent that has not listed its addresses yet keeps its previous NAT address: otherwise its packets would be
        // sent unencrypted, outside the tunnels.
        if reported.addresses.is_empty() {
            let before = known.and_then(|node| node.description.as_ref()?.nat_addr);
            reported.nat_addr = reported.nat_addr.or(before);
        }
        let nat_addr =
            from.map_or(reported.nat_addr, |from| nat::nat_address(from, addr, &reported));
        Self { description: Description { nat_addr, ..reported }, addr, amendments: 0 }
    }

    /// Notes that the volumes were reported after the cluster's last restore. If the agent has not listed them yet, the stored
    /// list stays: an empty one would hide copies that are newer than the current ones.
    pub(super) fn with_volume_list(
        mut self,
        known: Option<&Node>,
        restore: Option<&ClusterRestore>,
    ) -> Self {
        let reported = &mut self.description;
        reported.volumes_after_restore = restore.map(|it| it.at);
        if std::mem::take(&mut reported.are_volumes_pending) {
            let stored = known.and_then(|node| node.description.as_ref());
            reported.volumes = stored.map(|it| it.volumes.clone()).unwrap_or_default();
            reported.volumes_after_restore = stored.and_then(|it| it.volumes_after_restore);
        }
        self
    }

    /// Dates the faults of the node's disks and its renewals of leases, since the node's own clock may be wrong.
    pub(super) fn with_cluster_times(
        mut self,
        known: Option<&Node>,
        format: Format,
        now: Timestamp,
    ) -> Self {
        let stored = known.and_then(|node| node.description.as_ref());
        self.description.volume_faults.date(stored.map(|it| &it.volume_faults), now);
        if format.has(Format::OUTAGE_TIMES) {
            self.description.volume_leases.date(stored.map(|it| &it.volume_leases), now);
        }
        self
    }

    /// If the node description in the cluster state differs from the one that the agent has reported, returns the state
    /// change that rewrites it. This happens at most `MAX_DESCRIPTION_REWRITES` times per agent session.
    pub(super) fn amendment(&mut self, node: &Node, format: Format) -> Option<Change> {
        let change = self
            .change(Some(node), node.id, format)
            .filter(|_| self.amendments < MAX_DESCRIPTION_REWRITES);
        self.amendments += u32::from(change.is_some());
        change
    }

    /// Returns the state change that stores the node description; `None` if the cluster state has it already.
    pub(super) fn change(
        &self,
        known: Option<&Node>,
        node: NodeId,
        format: Format,
    ) -> Option<Change> {
        let (description, addr) = (restrict_to_format(format, &self.description), self.addr);
        let is_known = known.is_some_and(|node| {
            node.description.as_ref() == Some(&description) && node.status.addr == Some(addr)
        });
        (!is_known).then_some(Change::ReportNode { node, description: Box::new(description), addr })
    }
}

/// Returns the node description without the fields that the cluster's data format version does not support yet, so that
/// all managers can store it.
fn restrict_to_format(format: Format, description: &Description) -> Description {
    let mut known = description.clone();
    omit_newer_volume_fields(&mut known, format);
    if !format.has(Format::OUTDATED_IMAGE_TASKS) {
        known.local_images.values_mut().for_each(|it| it.outdated_until = None);
    }
    if !format.has(Format::PRIMARY_LISTENERS) {
        known.connectivity.primary_listeners.clear();
    }
    omit_newer_fencing_fields(&mut known, format);
    known
}

fn omit_newer_volume_fields(known: &mut Description, format: Format) {
    if !format.has(Format::RESTORE_TESTS) {
        known
            .volumes
            .iter_mut()
            .for_each(|volume| volume.restore_tests = RestoreTestStatus::default());
    }
}

fn omit_newer_fencing_fields(known: &mut Description, format: Format) {
    if !format.has(Format::VOLUME_FAULTS) {
        known.volume_faults = VolumeFaultReport::default();
        if known.degraded_kind == Some(DegradationKind::ShuttingDown) {
            known.degraded_kind = Some(DegradationKind::Unusable);
        }
    }
    if !format.has(Format::OUTAGE_TIMES) {
        known.volume_leases.expired.values_mut().for_each(|it| it.age = None);
    }
}

/// Decodes and sanitizes the node description that an agent has sent.
pub(super) fn parse_description(json: &[u8]) -> Result<Description, Status> {
    if json.len() > MAX_DESCRIPTION_BYTES {
        let text = format!("a node description must be at most {MAX_DESCRIPTION_BYTES} bytes");
        return Err(Status::invalid_argument(text));
    }
    let mut description: Description = serde_json::from_slice(json)
        .map_err(|error| Status::invalid_argument(format!("invalid node description: {error}")))?;
    sanitize(&mut description.hostname, MAX_HOSTNAME_BYTES);
    sanitize(&mut description.degraded, MAX_TEXT_BYTES);
    sanitize(&mut description.shut, MAX_TEXT_BYTES);
    if let Some(tunnel) = &mut description.tunnel {
        sanitize(&mut tunnel.problem, MAX_TEXT_BYTES);
    }
    while description.addresses.len() > MAX_ADDRESSES {
        description.addresses.pop_last();
    }
    let is_clean = |text: &String| !text.chars().any(char::is_control);
    description.taken_ports.retain(|name, ports| is_clean(name) && ports.iter().all(is_clean));
    description.unusable_networks.retain(|name, _| is_clean(name));
    description.unusable_networks.values_mut().for_each(|it| sanitize(it, MAX_TEXT_BYTES));
    description.volumes.retain(|it| is_clean(&it.name));
    description.volumes.truncate(MAX_VOLUMES);
    description.volume_faults.disks.retain(|name, _| is_clean(name));
    description.devices.retain(|it| is_clean(&it.kind) && is_clean(&it.name));
    description.devices.truncate(MAX_NODE_DEVICES);
    description.local_images.retain(|name, image| is_clean(name) && is_clean(&image.id));
    description.image_volumes.retain(|name, paths| is_clean(name) && paths.iter().all(is_clean));
    description.connectivity.backends.truncate(ConnectivityFailures::MAX_BACKENDS);
    description.connectivity.primary_listeners.truncate(ConnectivityFailures::MAX_BACKENDS);
    description.connectivity.peers.truncate(ConnectivityFailures::MAX_PEERS);
    description.connectivity.silent_nodes.truncate(SilentNodeProbe::MAX_REPORTED);
    let prefetches = description.image_prefetches.iter_mut().flat_map(|it| it.values_mut());
    prefetches.filter_map(|it| it.error.as_mut()).for_each(|it| sanitize(it, MAX_TEXT_BYTES));
    description.csi_plugins.retain(|it| is_clean(&it.plugin_name) && is_clean(&it.node_id));
    let errors = description.csi_plugins.iter_mut().filter_map(|it| it.error.as_mut());
    errors.for_each(|it| sanitize(it, MAX_TEXT_BYTES));
    description.alarms.truncate(MAX_ALARMS);
    for alarm in &mut description.alarms {
        sanitize(&mut alarm.subject, MAX_HOSTNAME_BYTES);
        sanitize(&mut alarm.text, MAX_TEXT_BYTES);
    }
    Ok(description)
}

/// Makes a text from a node safe for terminals: replaces control characters by spaces, and cuts the
/// text at a character boundary to at most `max` bytes.
pub(super) fn sanitize(text: &mut String, max: usize) {
    if text.chars().any(char::is_control) {
        *text = text.replace(char::is_control, " ");
    }
    if text.len() > max {
        text.truncate(text.floor_char_boundary(max - 3));
        text.push('…');
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_node_that_has_listed_its_volumes_has_reported_after_a_restore() {
        let parsed = |it: serde_json::Value| parse_description(it.to_string().as_bytes()).unwrap();
        let listed = parsed(json!({"Volumes": [{"Name": "db", "Lineage": {"db.1": 5}}]}));
        let node = Node { description: Some(listed.clone()), ..swarm_state::fixtures::node(1) };
        let restore =
            ClusterRestore { at: swarm_domain::Timestamp(7), ..ClusterRestore::default() };
        let stored = |reported| {
            let report = NodeReport::new(reported, [192, 0, 2, 1].into(), None, Some(&node));
            report.with_volume_list(Some(&node), Some(&restore)).description
        };
        assert_eq!(stored(parsed(json!({"VolumesPending": true}))), listed);
        assert_eq!(stored(listed.clone()).volumes_after_restore, Some(restore.at));
    }

    #[test]
    fn a_renewal_is_dated_once_and_by_the_clusters_clock() {
        let lease = json!({"Source": NodeId::default(), "RenewedAt": 1, "Age": 30});
        let reported = json!({"VolumeLeases": {"Expired": {"db": lease}}}).to_string();
        let stored = |known: Option<&Node>, format, now| {
            let reported = parse_description(reported.as_bytes()).unwrap();
            let report = NodeReport::new(reported, [192, 0, 2, 1].into(), None, known);
            let report = report.with_cluster_times(known, format, Timestamp(now));
            restrict_to_format(format, &report.description)
        };
        let first = stored(None, Format(9), 100);
        assert_eq!(first.volume_leases.expired["db"].renewed_at, Timestamp(70));
        let node = Node { description: Some(first.clone()), ..swarm_state::fixtures::node(1) };
        assert_eq!(stored(Some(&node), Format(9), 500), first);
        let earlier = stored(None, Format(8), 100).volume_leases.expired["db"];
        assert_eq!((earlier.renewed_at, earlier.age), (Timestamp(1), None));
    }

    #[test]
    fn the_age_of_outdated_tasks_is_stored_only_from_format_9() {
        let json = r#"{"LocalImages": {"web": {"ID": "a", "Outdated": true, "OutdatedUntil": 5}}}"#;
        let reported = parse_description(json.as_bytes()).unwrap();
        for (format, is_stored) in [(Format(8), false), (Format(9), true)] {
            let stored = serde_json::to_string(&restrict_to_format(format, &reported)).unwrap();
            assert_eq!(stored.contains("OutdatedUntil"), is_stored, "{stored}");
        }
    }
}
