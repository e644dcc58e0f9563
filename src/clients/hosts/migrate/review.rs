//! Decides, before anything stops, whether the hosts can return to Docker Swarm, and what that discards.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use swarm_api_types::volumes::ApiVolume;
use swarm_client::Client;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::{ApiNode, ApiTask};
use swarm_console::os;
use swarm_domain::ServiceSpec;
use swarm_domain::network::{BRIDGE_LABEL, BRIDGE_PREFIX};
use swarm_domain::node::Role;
use swarm_domain::task::attachment;
use swarm_domain::text::shell::quote;
use swarm_domain::text::units::parse_time;

use super::addresses::overlapping_network;
use super::changes::{changes_between, extensions, fingerprints};
use super::cluster_hosts::{ClusterHosts, on_each};
use super::host_state::{Container, HostState};
use super::record::{MigrationPhase, MigrationRecord, RecordedNode};
use super::replicas::{is_periodic, may_end};
use super::standalone::{self, StandaloneContainer};
use crate::facts::FactLines;
use crate::survey::SurveyedHost;

/// How long the new cluster may take to describe itself.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The advice for a new cluster that does not respond.
const RECOVERY: &str =
    "make the swarm respond: start its managers, or see `swarm recover` on one of them";

/// What a return to Docker Swarm would do.
#[derive(Debug, Default)]
pub(super) struct UndoReview {
    /// What is discarded.
    pub(super) changes: Vec<String>,
    pub(super) obstacles: Vec<String>,
    /// The standalone containers that get their overlay networks back.
    pub(super) containers: Vec<StandaloneContainer>,
    /// The names of the services that have nothing to run now.
    pub(super) idle: BTreeSet<String>,
    /// The longest time that a task may take to stop.
    pub(super) stop_time: Duration,
    /// Whether the new cluster responds, and has cluster volumes to detach.
    pub(super) has_cluster_volumes: bool,
}

#[derive(Debug, Default)]
pub(super) struct VolumeCopies {
    pub(super) current: BTreeSet<String>,
    /// Those that the daemon has marked as superseded, incomplete or standby.
    pub(super) outdated: BTreeSet<String>,
}

impl UndoReview {
    pub(super) async fn read(hosts: &ClusterHosts) -> anyhow::Result<Self> {
        let record = &hosts.record;
        let checked = on_each(hosts.members(), check_restore).await.err().map(|it| it.to_string());
        let obstacles = checked.iter().flat_map(|it| it.lines()).map(str::to_owned).collect();
        let mut review =
            Self { obstacles, stop_time: record.longest_grace_period(), ..Self::default() };
        let states = on_each(hosts.members(), HostState::read).await?;
        review.add_hosts(record, &states);
        let is_member = |host: &SurveyedHost| {
            host.membership.as_ref().is_some_and(|it| it.local_node_state != "inactive")
        };
        let mut reason = None;
        for (_, manager) in hosts.managers().filter(|(_, host)| is_member(host)) {
            reason = match os::timeout(READ_TIMEOUT, review.add_cluster(record, &manager.client))
                .await
            {
                Some(Ok(())) => return Ok(review),
                Some(Err(error)) => Some(format!("{error:#}")),
                None => Some("it does not respond".to_owned()),
            };
        }
        let has_formed = record.phase == MigrationPhase::Migrated;
        match &reason {
            _ if record.cluster_volumes.is_empty() => {}
            Some(_) => review
                .obstacles
                .push(format!("only the swarm can detach its cluster volumes: {RECOVERY}")),
            None => review.changes.extend(has_formed.then(|| {
                "the attachments of cluster volumes: first detach them in the storage system"
                    .to_owned()
            })),
        }
        if let Some(reason) = reason.or_else(|| has_formed.then(|| "no manager runs".to_owned())) {
            review.changes.push(format!("unknown changes, accounts, policies and added nodes, because the swarm cannot be read: {reason}"));
        }
        let now = os::now();
        let waiting = record
            .services
            .iter()
            .filter(|it| it.may_end && it.live_replicas().all(|it| it.not_before > Some(now)));
        review.idle = waiting.map(|it| it.name.clone()).collect();
        let copies =
            on_each(hosts.members(), async |_, host| read_copies(record, host).await).await?;
        review.obstacles.extend(volumes_used_elsewhere(
            record,
            &states.iter().zip(&copies).collect::<Vec<_>>(),
        ));
        Ok(review)
    }

    /// Adds the standalone containers, and the local networks that have taken a subnet of Docker Swarm.
    pub(super) fn add_hosts(&mut self, record: &MigrationRecord, hosts: &[HostState]) {
        for host in hosts {
            let foreign = || host.networks.iter().filter(|it| it["Labels"][BRIDGE_LABEL].is_null());
            for (overlay, subnets) in &record.subnets {
                if let Some(local) =
                    subnets.iter().find_map(|it| overlapping_network(foreign(), *it))
                {
                    self.obstacles.push(format!(
                        "{}: the network {local} has taken the subnet of {overlay}: remove it",
                        host.name
                    ));
                }
            }
            let overlay = |key| {
                str::strip_prefix(key, BRIDGE_PREFIX).filter(|it| record.subnets.contains_key(*it))
            };
            let mut connected = standalone::in_networks(host, overlay);
            for container in host.containers.iter().filter(|it| it.service().is_none()) {
                let loss = if container.is_running && container.auto_remove {
                    Some("was started with --rm, and is removed when its engine restarts")
                } else {
                    let is_new =
                        container.labels.iter().any(|it| it.contains_key(attachment::LABEL));
                    is_new.then_some(
                        "was created in the swarm's networks, and must be created again afterwards",
                    )
                };
                self.changes.extend(
                    loss.map(|it| format!("container {} on {} {it}", container.name(), host.name)),
                );
                // The record also has those that an interrupted switch has not connected yet.
                if let Some(recorded) = record.containers.iter().find(|it| it.id == container.id) {
                    connected.retain(|it| it.id != container.id);
                    connected.push(StandaloneContainer {
                        is_running: container.is_running,
                        ..recorded.clone()
                    });
                }
            }
            self.containers.extend(connected);
        }
    }

    /// Adds what the new cluster knows. Changes nothing if it fails.
    async fn add_cluster(
        &mut self,
        record: &MigrationRecord,
        cluster: &Client,
    ) -> anyhow::Result<()> {
        let all = FilterArgs::default();
        let (now, volumes) =
            (fingerprints(cluster).await?, cluster.list_volumes(&all, false).await?);
        let (services, tasks) =
            (cluster.list_services(&all).await?, cluster.list_tasks(&all).await?);
        let (extensions, nodes) = (extensions(cluster).await?, cluster.list_nodes(&all).await?);
        self.has_cluster_volumes = !cluster.list_cluster_volumes().await?.is_empty();
        if record.phase == MigrationPhase::Migrated {
            self.changes.extend(changes_between(&record.baseline, &now));
        } else {
            let added = services
                .iter()
                .filter(|it| record.services.iter().all(|known| known.name != it.spec.name));
            self.changes.extend(added.map(|it| format!("service {} was added", it.spec.name)));
        }
        self.changes.extend(extensions.iter().map(|it| format!("{it} was added")));
        self.obstacles.extend(added_nodes(record, &nodes).chain(moved_volumes(record, &volumes)));
        for service in services {
            self.stop_time = self.stop_time.max(service.spec.stop_time());
            let own: Vec<_> = tasks.iter().filter(|it| it.service_id == service.id).collect();
            self.idle.extend(is_idle(&service.spec, &own).then_some(service.spec.name));
        }
        Ok(())
    }
}

async fn check_restore(node: &RecordedNode, host: &SurveyedHost) -> anyhow::Result<String> {
    if host.membership.is_none() && host.facts.installation.has_membership_record {
        bail!("the swarm daemon is stopped, and cannot stop its tasks: start it");
    }
    host.session.call(&["check_docker_restore", &node.engine_root]).await
}

/// Whether all tasks of a service have done their work, or wait for their next period.
pub(super) fn is_idle(spec: &ServiceSpec, tasks: &[&ApiTask]) -> bool {
    let is_done = |it: &&ApiTask| {
        if is_periodic(spec) { it.desired_state == "ready" } else { it.status.state == "complete" }
    };
    let has_ended = |it: &&ApiTask| {
        matches!(it.status.state.as_str(), "complete" | "failed" | "rejected" | "shutdown")
    };
    may_end(spec)
        && tasks.iter().any(is_done)
        && tasks.iter().all(|it| is_done(it) || has_ended(it))
}

async fn read_copies(
    record: &MigrationRecord,
    host: &SurveyedHost,
) -> anyhow::Result<VolumeCopies> {
    let names: BTreeSet<_> =
        record.services.iter().flat_map(|it| &it.volumes).map(|(_, name)| name.as_str()).collect();
    let output =
        host.session.call(&Vec::from_iter(["observe_volumes"].into_iter().chain(names))).await?;
    let names = |key| FactLines(&output).all(key).map(str::to_owned).collect();
    Ok(VolumeCopies { current: names("volume"), outdated: names("outdated_volume") })
}

/// Returns an obstacle for each volume that the hosts themselves show to have moved: its copy on the recorded node is outdated or
/// gone, or a task has written to another copy since.
pub(super) fn volumes_used_elsewhere(
    record: &MigrationRecord,
    hosts: &[(&HostState, &VolumeCopies)],
) -> BTreeSet<String> {
    let homes: BTreeSet<_> = record.services.iter().flat_map(|it| &it.volumes).collect();
    let moved = homes.iter().filter_map(|(node, name)| {
        let writes = |it: &&Container| it.service().is_some() && it.mounts().any(|it| it.name == *name && it.is_writable);
        let last_use = |host: &HostState| host.containers.iter().filter(writes).map(|it| (it.is_running, parse_time(&it.started_at))).max();
        let (home, own) = hosts.iter().find(|(it, _)| it.node == *node)?;
        let others = hosts.iter().filter(|(it, _)| !homes.contains(&(it.node.clone(), name.clone())));
        let other = others.filter(|(_, copies)| copies.current.contains(name)).map(|(it, _)| *it).max_by_key(|it| last_use(it));
        let is_in_use = last_use(home).is_some_and(|(is_running, _)| is_running);
        let is_replaced = |other: &&HostState| !own.current.contains(name) || !is_in_use && last_use(other) > last_use(home);
        let to = other.filter(is_replaced).map(|it| it.name.as_str()).or_else(|| own.outdated.contains(name).then_some("another node"))?;
        Some(format!(
            "the volume {name} has moved from {0} to {to}: {RECOVERY}. This command then says how to move it \
             back. Or replace the files on {0} by that copy, without .swarm-copy, and remove it there",
            home.name
        ))
    });
    moved.collect()
}

/// Returns an obstacle for each node that Docker Swarm does not have, and whose tasks would therefore keep running.
fn added_nodes(record: &MigrationRecord, nodes: &[ApiNode]) -> impl Iterator<Item = String> {
    nodes.iter().filter_map(|node| {
        let (name, id) = (&node.description.machine.hostname, &node.id);
        let is_known = record.nodes.iter().any(|it| it.hostname == *name && !it.is_left_out);
        let demote = (node.spec.role == Role::Manager).then(|| format!("`swarm node demote {id}`, "));
        (!is_known).then(|| {
            format!(
                "{name} has joined since the migration: run {}`swarm node update --availability drain {id}`, then \
                 `swarm leave` on that node, and `swarm node rm --force {id}`",
                demote.unwrap_or_default()
            )
        })
    })
}

/// Returns an obstacle for each volume whose current data is no longer on the node on which Docker Swarm would use it.
pub(super) fn moved_volumes(record: &MigrationRecord, volumes: &[ApiVolume]) -> BTreeSet<String> {
    let current: Vec<_> =
        volumes.iter().filter(|it| it.standing.as_deref() == Some("current")).collect();
    let moved = record.services.iter().flat_map(|it| &it.volumes).filter_map(|(node, name)| {
        let home = &record.nodes.iter().find(|it| it.id == *node && !it.is_left_out)?.hostname;
        let copies: Vec<_> = current.iter().filter(|it| it.name == *name).map(|it| &it.hostname).collect();
        let other = copies.first().filter(|_| !copies.contains(&home))?;
        let (from, to) = (quote(&format!("{other}/{name}")), quote(home));
        Some(format!("the volume {name} has moved from {home} to {other}: run `swarm volume move {from} {to}`"))
    });
    moved.collect()
}
