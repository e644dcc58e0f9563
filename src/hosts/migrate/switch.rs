//! Makes the hosts leave Docker Swarm, and creates the new cluster with its objects. Services are down meanwhile.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail};
use serde_json::{Value, json};
use swarm_api_types::services::ServiceImportRequest;
use swarm_client::context::ContextStore;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::{Client, combine_failures};
use swarm_domain::node::{Availability, NodeSpec};
use swarm_domain::service::import::ImportedReplica;
use swarm_domain::{NodeId, ServiceSpec};

use super::cluster_hosts::{ClusterHosts, on_each};
use super::either_cluster::{object_ids, set_availability, wait_until_running};
use super::installation::Installation;
use super::plan::ClusterDefinition;
use super::record::{MigrationPhase, MigrationRecord, RecordedNode};
use super::{MigrateArgs, undo};
use crate::existing::ExistingCluster;
use crate::node_address::NodeAddressFlags;
use crate::survey::SurveyedHost;
use crate::{
    READY_TIMEOUT, check_node_ready, contexts, record_address, refuse_obstacles, retry_until,
};
use swarm_console::os::MonotonicInstant;
use swarm_console::shell::CommandContext;
use swarm_console::unlock_key::print_unlock_command;

/// The IDs of the new cluster's nodes, by their IDs in Docker Swarm.
type NodeIds = BTreeMap<String, NodeId>;

/// Switches from Docker Swarm to the new cluster, or continues that.
pub(super) async fn switch(
    hosts: &mut ClusterHosts,
    definition: &ClusterDefinition,
    shell: &mut CommandContext,
) -> anyhow::Result<()> {
    let (first, manager) = hosts.first_manager()?;
    let (cluster, ssh) = (manager.client.clone(), first.ssh.clone());
    let managers: Vec<_> = hosts.managers().map(|(_, it)| it.session.target.clone()).collect();
    let mut context = String::new();
    ContextStore::for_current_user().change(|known| {
        context = contexts::use_managers(known, &managers);
        Ok(())
    })?;
    let began = MonotonicInstant::now();
    let ids = replace_cluster(hosts, definition, shell).await.map_err(|error| {
        anyhow!("{error:#}\nServices may be down. Solve this and repeat `swarm migrate {ssh}`, or go back with `swarm migrate --undo`.")
    })?;
    shell.out.line("Waiting for the tasks")?;
    let failures = wait_until_running(&cluster, &hosts.record).await?;
    let seconds = began.elapsed().as_secs();
    for (node, _) in hosts.members() {
        settle_node(&cluster, node, ids[&node.id]).await?;
    }
    if definition.spec.encryption_config.auto_lock_managers {
        print_unlock_command(shell, &cluster.swarm_unlock_key().await?.unlock_key)?;
    }
    hosts.record.baseline = undo::fingerprints(&cluster).await?;
    hosts.record.phase = MigrationPhase::Migrated;
    hosts.save().await?;
    remove_definition(hosts).await?;
    combine_failures(&failures.into_values().collect::<Vec<_>>()).map_err(|error| anyhow!("{error:#}\nAll else is migrated. See `swarm status`, or go back with `swarm migrate --undo`."))?;
    Ok(shell.out.line(format_args!(
        "Migrated: all tasks ran again {seconds} s after the first was stopped. The current context is now {context:?}.\n\nNext:\n  \
         swarm status               check the swarm\n  swarm stack export NAME    print a stack as a Compose file\n  \
         swarm migrate --undo       return to Docker Swarm\n  swarm migrate --finish     delete Docker Swarm's state"
    ))?)
}

async fn remove_definition(hosts: &ClusterHosts) -> anyhow::Result<()> {
    on_each(hosts.managers(), async |_, host| host.session.call(&["remove_definition"]).await)
        .await
        .map(drop)
}

async fn replace_cluster(
    hosts: &ClusterHosts,
    definition: &ClusterDefinition,
    shell: &mut CommandContext,
) -> anyhow::Result<NodeIds> {
    hosts.save().await?;
    shell.out.line("Stopping the tasks of Docker Swarm")?;
    stop_docker_swarm(hosts).await?;
    shell.out.line("Creating the swarm")?;
    let (first, manager) = hosts.first_manager()?;
    let cluster = &manager.client;
    if is_outside(manager).await? {
        let request = json!({
            "ListenAddr": first.listen_addr, "AdvertiseAddr": first.advertise_addr, "DataPathAddr": first.data_path_addr,
            "DataPathPort": hosts.record.data_path_port, "DefaultAddrPool": definition.pools, "SubnetSize": definition.subnet_size,
            "AutoLockManagers": definition.spec.encryption_config.auto_lock_managers, "Spec": definition.spec,
            "Availability": first_availability(first),
        });
        cluster.init_swarm(&request).await?;
    }
    let existing =
        retry_until(READY_TIMEOUT, async || ExistingCluster::read(cluster).await).await?;
    let joined = on_each(hosts.members(), async |node, host| {
        Ok((node.id.clone(), join((cluster, &existing), node, host).await?))
    });
    let ids: NodeIds = joined.await?.into_iter().collect();
    shell.out.line("Creating the networks, secrets, configs and services")?;
    create_missing(cluster, ObjectKind::Network, definition.networks.iter().cloned()).await?;
    let secrets =
        create_missing(cluster, ObjectKind::Secret, definition.secrets.iter().map(|it| json!(it)))
            .await?;
    let configs =
        create_missing(cluster, ObjectKind::Config, definition.configs.iter().map(|it| json!(it)))
            .await?;
    let (known, mut failures) = (object_ids(cluster, ObjectKind::Service).await?, Vec::new());
    for spec in definition.services.iter().filter(|it| !known.contains_key(&it.name)) {
        let request = import_request(spec, &hosts.record, &ids, [&secrets, &configs]);
        let imported = cluster
            .import_service(&request, definition.logins.get(&spec.name).map(String::as_str))
            .await;
        failures.extend(imported.err().map(|error| format!("service {}: {error:#}", spec.name)));
    }
    combine_failures(&failures).map(|()| ids)
}

/// Stops all tasks, and makes all hosts leave Docker Swarm.
async fn stop_docker_swarm(hosts: &ClusterHosts) -> anyhow::Result<()> {
    // Databases stop last: their clients' requests would hang otherwise, and delay the clients' exit.
    let writers = hosts.record.services.iter().filter(|it| !it.volumes.is_empty());
    let writers = writers.map(|it| it.id.as_str()).collect::<Vec<_>>().join(" ");
    on_each(hosts.members(), async |node, host| {
        host.session.call(&["stop_tasks", &node.id, &writers]).await
    })
    .await?;
    // An engine waits 5 s if its peers are gone before they have its gossip message, so one of them stays until the end.
    let (last, last_host) = hosts.first_manager()?;
    let leave = async |node: &RecordedNode, host: &SurveyedHost| match node.id == last.id {
        true => host.session.call(&["stop_tasks", &node.id, ""]).await.map(drop),
        false => leave_docker_swarm(node, host).await,
    };
    on_each(hosts.members(), leave).await?;
    leave_docker_swarm(last, last_host).await.with_context(|| last.hostname.clone())
}

async fn leave_docker_swarm(node: &RecordedNode, host: &SurveyedHost) -> anyhow::Result<()> {
    let left = host.session.call(&["leave_docker_swarm", &node.engine_root, &node.id]).await;
    left.map(drop).context("cannot leave Docker Swarm")
}

/// Whether a host's daemon belongs to no cluster. Waits for the end of an earlier command's attempt to join.
async fn is_outside(host: &SurveyedHost) -> anyhow::Result<bool> {
    let state = async || match host.client.system_info().await?.swarm.local_node_state.as_str() {
        "inactive" => Ok(true),
        "active" => Ok(false),
        other => bail!("the daemon is {other}: see `swarm info` there"),
    };
    retry_until(READY_TIMEOUT, state).await
}

/// Returns the availability with which a node joins. A node that was paused must first get its tasks back.
fn first_availability(node: &RecordedNode) -> Availability {
    if node.spec.availability == Availability::Drain {
        Availability::Drain
    } else {
        Availability::Active
    }
}

/// Joins a host, and gives its node the recorded role and labels. All join as workers, which many can do at a time.
async fn join(
    (cluster, existing): (&Client, &ExistingCluster),
    node: &RecordedNode,
    host: &SurveyedHost,
) -> anyhow::Result<NodeId> {
    if is_outside(host).await? {
        let flags = NodeAddressFlags {
            advertise_addr: node.advertise_addr.clone(),
            listen_addr: node.listen_addr.clone(),
            data_path_addr: node.data_path_addr.clone(),
            availability: first_availability(node),
        };
        let managers: Vec<_> = existing.managers.iter().map(ToString::to_string).collect();
        host.client
            .join_swarm(&flags.join_request(&managers, &existing.cluster.join_tokens.worker))
            .await?;
    }
    let id = host.client.system_info().await?.swarm.node_id;
    retry_until(READY_TIMEOUT, async || check_node_ready(cluster, &id).await).await?;
    let restore = |spec: &mut NodeSpec| {
        spec.role = node.spec.role;
        spec.labels.extend(node.spec.labels.clone());
    };
    record_address(cluster, (&id, &host.session.target), restore).await?;
    Ok(id.parse()?)
}

/// Gives a node its recorded availability, and waits until it works in its role.
async fn settle_node(cluster: &Client, node: &RecordedNode, id: NodeId) -> anyhow::Result<()> {
    let id = id.to_string();
    set_availability(cluster, &id, node.spec.availability).await?;
    retry_until(READY_TIMEOUT, async || check_node_ready(cluster, &id).await)
        .await
        .with_context(|| node.hostname.clone())
}

/// Creates the objects that an earlier command has not created, and returns the IDs of all, by name.
async fn create_missing(
    cluster: &Client,
    kind: ObjectKind,
    specs: impl Iterator<Item = Value>,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut ids = object_ids(cluster, kind).await?;
    for spec in specs {
        let name = spec["Name"].as_str().unwrap_or_default();
        if !ids.contains_key(name) {
            let id = cluster
                .create_object(kind, &spec)
                .await
                .with_context(|| format!("{} {name}", kind.as_str()))?;
            ids.insert(name.to_owned(), id);
        }
    }
    Ok(ids)
}

fn import_request(
    spec: &ServiceSpec,
    record: &MigrationRecord,
    nodes: &NodeIds,
    [secrets, configs]: [&BTreeMap<String, String>; 2],
) -> ServiceImportRequest {
    let mut spec = spec.clone();
    let container = &mut spec.task_template.container_spec;
    for it in &mut container.secrets {
        it.secret_id =
            secrets.get(&it.secret_name).and_then(|id| id.parse().ok()).unwrap_or_default();
    }
    for it in &mut container.configs {
        it.config_id =
            configs.get(&it.config_name).and_then(|id| id.parse().ok()).unwrap_or_default();
    }
    let replicas =
        record.services.iter().filter(|it| it.name == spec.name).flat_map(|it| &it.replicas);
    let replicas = replicas.filter_map(|it| {
        // A numbered task that has ended on a node that is left out must not run again either.
        let node =
            nodes.get(&it.node).or_else(|| it.slot.and_then(|_| nodes.get(&record.nodes[0].id)))?;
        Some(ImportedReplica { slot: it.slot, node: *node, state: it.state, not_before: None })
    });
    ServiceImportRequest { replicas: replicas.collect(), virtual_ips: [].into(), spec: json!(spec) }
}

/// Adds the nodes that were down during the migration, as far as they are back.
pub(super) async fn add_returned_nodes(
    args: &MigrateArgs,
    mut hosts: ClusterHosts,
    shell: &mut CommandContext,
) -> anyhow::Result<()> {
    let cluster = hosts.first_manager()?.1.client.clone();
    let existing = ExistingCluster::read(&cluster).await.context(
        "the migrated swarm does not respond: start its managers, or end the migration with --undo or --finish",
    )?;
    for (node, reason) in hosts.unreachable.iter().filter(|(node, _)| node.is_left_out) {
        shell.out.note(format_args!("WARNING: {} is still left out: {reason}", node.hostname))?;
    }
    let names: Vec<_> = hosts
        .reached()
        .filter(|(it, _)| it.is_left_out)
        .map(|(it, _)| it.hostname.clone())
        .collect();
    if !names.is_empty() {
        let returned =
            hosts.hosts.extract_if(.., |it| names.contains(&it.facts.hostname)).collect();
        let installation =
            Installation::plan(returned, &mut hosts.record, &args.setup, &mut shell.out).await?;
        installation.print(&args.setup, &mut shell.out)?;
        refuse_obstacles(&installation.obstacles().collect::<Vec<_>>())?;
        if args.is_dry_run() {
            return Ok(shell.out.line("Dry run: nothing was changed.")?);
        }
        hosts.hosts.extend(installation.run(&args.setup, &mut shell.out).await?);
        hosts.save().await?;
        let add = async |node: &RecordedNode, host: &SurveyedHost| {
            leave_docker_swarm(node, host).await?;
            settle_node(&cluster, node, join((&cluster, &existing), node, host).await?).await
        };
        on_each(hosts.reached().filter(|(it, _)| it.is_left_out), add).await?;
        let mut now = undo::fingerprints(&cluster).await?;
        for node in hosts.record.nodes.iter_mut().filter(|it| names.contains(&it.hostname)) {
            node.is_left_out = false;
            hosts.record.baseline.extend(now.remove_entry(&format!("node {}", node.hostname)));
        }
        shell.out.line(format_args!("Added {}", names.join(", ")))?;
    }
    if !args.is_dry_run() {
        hosts.save().await?;
        remove_definition(&hosts).await?;
    }
    Ok(shell.out.line("The swarm is migrated. Go back with `swarm migrate --undo`, or end the migration with `swarm migrate --finish`.")?)
}
