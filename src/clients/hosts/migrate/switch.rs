//! Makes the hosts leave Docker Swarm, and creates the new cluster with its objects. Services are down meanwhile.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow};
use serde_json::{Value, json};
use swarm_api_types::membership::SwarmInitBody;
use swarm_api_types::services::ServiceImportRequest;
use swarm_client::context::ContextStore;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::{Client, combine_failures};
use swarm_console::command_context::{CommandContext, OutputStreams};
use swarm_console::os::MonotonicInstant;
use swarm_console::unlock_key::print_unlock_command;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::Availability;
use swarm_domain::service::import::ImportedReplica;
use swarm_domain::{NodeId, ServiceSpec};

use super::cluster_hosts::{ClusterHosts, on_each};
use super::departure::{self, StopStage, is_outside};
use super::either_cluster::{TaskCensus, object_ids, set_availability, wait_until_running};
use super::host_state::HostState;
use super::installation::Installation;
use super::kept_ids::{self, KeptIds};
use super::plan::ClusterDefinition;
use super::record::{MigrationPhase, MigrationRecord, RecordedNode};
use super::standalone::{self, AttachmentStep, ContainerProblems};
use super::{MigrateRequest, changes, verify, volume_handover};
use crate::existing::ExistingCluster;
use crate::facts::FactLines;
use crate::node_address::NodeAddressOptions;
use crate::survey::SurveyedHost;
use crate::{
    READY_TIMEOUT, check_node_ready, contexts, record_address, refuse_obstacles, retry_until,
};

/// The IDs of the new cluster's nodes, by their IDs in Docker Swarm. They differ only if version 0.7 has begun the migration.
type NodeIds = BTreeMap<String, NodeId>;

/// Switches from Docker Swarm to the new cluster, or continues that.
pub(super) async fn switch(
    hosts: &mut ClusterHosts,
    definition: &ClusterDefinition,
    ctx: &mut CommandContext,
) -> anyhow::Result<()> {
    let (cluster, command) = (hosts.first_manager()?.1.client.clone(), hosts.command());
    let managers: Vec<_> = hosts.managers().map(|(_, it)| it.session.target.clone()).collect();
    let mut context = String::new();
    ContextStore::for_current_user().change(|known| {
        context = contexts::use_managers(known, &managers);
        Ok(())
    })?;
    let began = MonotonicInstant::now();
    let (ids, mut problems) = replace_cluster(hosts, definition, ctx).await.map_err(|error| {
        anyhow!("{error:#}\nServices may be down. Solve this and repeat `{command}`, or go back with `{command} --undo`.")
    })?;
    ctx.out.line("Waiting for the tasks")?;
    let earlier = verify::imported_completions(&hosts.record);
    let census = wait_until_running(&cluster, &hosts.record, &earlier, &mut ctx.out).await?;
    let seconds = began.elapsed().as_secs();
    for (node, _) in hosts.members() {
        settle_node(&cluster, node, ids[&node.id]).await?;
    }
    problems.warnings.extend(on_each(hosts.members(), add_docker_contexts).await?.concat());
    problems.warnings.iter().try_for_each(|it| ctx.out.note(format_args!("WARNING: {it}")))?;
    if definition.spec.encryption_config.auto_lock_managers {
        print_unlock_command(ctx, &cluster.swarm_unlock_key().await?.unlock_key)?;
    }
    hosts.record.baseline = changes::fingerprints(&cluster).await?;
    hosts.record.phase = MigrationPhase::Migrated;
    hosts.save().await?;
    remove_definition(hosts).await?;
    let summary = check_result(&cluster, hosts, &census, problems.failures, &mut ctx.out).await?;
    Ok(ctx.out.line(format_args!(
        "Migrated: all tasks ran again {seconds} s after the first was stopped, and all answers as before ({summary}).\n\
         The current context is now {context:?}.\n\nNext:\n  \
         swarm status               check the swarm\n  swarm stack export NAME    print a stack as a Compose file\n  \
         swarm migrate --undo       return to Docker Swarm\n  swarm migrate --finish     delete Docker Swarm's state\n\n\
         As in Docker Swarm, tasks reach their own host and the cloud's metadata service. To block that later, allow what they need with\n\
         network rules, and run `swarm update --guard-hosts --guard-own-host`."
    ))?)
}

/// Fails unless the new cluster works as Docker Swarm did, and there are no earlier `problems`. Returns what was compared.
async fn check_result(
    cluster: &Client,
    hosts: &mut ClusterHosts,
    census: &TaskCensus,
    mut problems: Vec<String>,
    out: &mut OutputStreams,
) -> anyhow::Result<String> {
    let earlier = verify::imported_completions(&hosts.record);
    problems.extend(verify::compare(cluster, hosts, census, &earlier, out).await?);
    verify::refuse_regressions(hosts, &problems)?;
    hosts.record.needs_check = false;
    hosts.save().await.map(|()| hosts.record.expected.summary())
}

/// Makes the program `docker` on a host talk to the daemon. Returns a warning for each user for whom that fails.
async fn add_docker_contexts(
    node: &RecordedNode,
    host: &SurveyedHost,
) -> anyhow::Result<Vec<String>> {
    let output = host.session.call(&["add_docker_contexts"]).await?;
    let warning = |line: &str| {
        let (user, reason) = line.split_once(' ').unwrap_or((line, ""));
        format!(
            "{}: the program docker does not reach the swarm for {user}: {reason}",
            node.hostname
        )
    };
    Ok(FactLines(&output).all("failed").map(warning).collect())
}

async fn remove_definition(hosts: &ClusterHosts) -> anyhow::Result<()> {
    on_each(hosts.managers(), async |_, host| host.session.call(&["remove_definition"]).await)
        .await
        .map(drop)
}

async fn replace_cluster(
    hosts: &ClusterHosts,
    definition: &ClusterDefinition,
    ctx: &mut CommandContext,
) -> anyhow::Result<(NodeIds, ContainerProblems)> {
    hosts.save().await?;
    ctx.out.line("Stopping the tasks of Docker Swarm")?;
    departure::stop_docker_swarm(hosts, &mut ctx.out).await?;
    ctx.out.line("Creating the swarm")?;
    let (first, manager) = hosts.first_manager()?;
    let cluster = &manager.client;
    if is_outside(manager).await? {
        volume_handover::release(hosts, definition, &mut ctx.out).await?;
        let request = SwarmInitBody {
            listen_addr: first.listen_addr.clone(),
            advertise_addr: first.advertise_addr.clone(),
            data_path_addr: first.data_path_addr.clone(),
            data_path_port: hosts.record.data_path_port,
            default_addr_pool: definition.pools.clone(),
            subnet_size: u8::try_from(definition.subnet_size).context("the subnet size")?,
            force_new_cluster: false,
            auto_lock_managers: definition.spec.encryption_config.auto_lock_managers,
            availability: first_availability(first).as_str().to_owned(),
            spec: definition.spec.clone(),
            first_vni: definition.first_vni,
            cluster_id: hosts.record.cluster_id,
            node_id: hosts.record.keeps_ids().then(|| first.id.parse()).transpose()?,
        };
        cluster.init_swarm(&request).await?;
    }
    let existing =
        retry_until(READY_TIMEOUT, async || ExistingCluster::read(cluster).await).await?;
    let joined = on_each(hosts.members(), async |node, host| {
        Ok((node.id.clone(), join(cluster, &existing, &hosts.record, node, host).await?))
    });
    let ids: NodeIds = joined.await?.into_iter().collect_map();
    ctx.out.line("Creating the networks, secrets, configs and services")?;
    let kept = &definition.ids;
    create_missing(cluster, kept, ObjectKind::Network, definition.networks.iter().cloned()).await?;
    let secrets = definition.secrets.iter().map(|it| json!(it));
    let secrets = create_missing(cluster, kept, ObjectKind::Secret, secrets).await?;
    let configs = definition.configs.iter().map(|it| json!(it));
    let configs = create_missing(cluster, kept, ObjectKind::Config, configs).await?;
    volume_handover::adopt(cluster, hosts, &definition.cluster_volumes).await?;
    // A standalone proxy gets its ports back before the routes of a service could take them.
    let problems = standalone::connect(hosts, AttachmentStep::JoinNew).await?;
    let (known, mut failures) = (object_ids(cluster, ObjectKind::Service).await?, Vec::new());
    for spec in definition.services.iter().filter(|it| !known.contains_key(&it.name)) {
        let request = import_request(spec, &hosts.record, &ids, &secrets, &configs);
        let (id, login) =
            (kept.get(ObjectKind::Service, &spec.name), definition.logins.get(&spec.name));
        let imported = cluster.import_service(&request, id, login.map(String::as_str)).await;
        failures.extend(imported.err().map(|error| format!("service {}: {error:#}", spec.name)));
    }
    combine_failures(&failures).map(|()| (ids, problems))
}

/// Returns the availability with which a node joins. A node that was paused must first get its tasks back.
pub(super) fn first_availability(node: &RecordedNode) -> Availability {
    if node.spec.availability == Availability::Drain {
        Availability::Drain
    } else {
        Availability::Active
    }
}

/// Joins a host, and gives its node the recorded role and labels. All join as workers, which many can do at a time.
async fn join(
    cluster: &Client,
    existing: &ExistingCluster,
    record: &MigrationRecord,
    node: &RecordedNode,
    host: &SurveyedHost,
) -> anyhow::Result<NodeId> {
    if is_outside(host).await? {
        let options = NodeAddressOptions {
            advertise_addr: node.advertise_addr.clone(),
            listen_addr: node.listen_addr.clone(),
            data_path_addr: node.data_path_addr.clone(),
            availability: first_availability(node),
        };
        let managers: Vec<_> = existing.managers.iter().map(ToString::to_string).collect();
        let token = if record.keeps_ids() {
            cluster.import_node(&node.id).await?.join_token
        } else {
            existing.cluster.join_tokens.worker.clone()
        };
        host.client.join_swarm(&options.join_request(&managers, &token)).await?;
    }
    let id = host.client.system_info().await?.swarm.node_id;
    retry_until(READY_TIMEOUT, async || check_node_ready(cluster, &id).await).await?;
    record_address(cluster, &id, &host.session.target, |spec| node.restore(spec)).await?;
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
    kept: &KeptIds,
    kind: ObjectKind,
    specs: impl Iterator<Item = Value>,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut ids = object_ids(cluster, kind).await?;
    for spec in specs {
        let name = spec["Name"].as_str().unwrap_or_default();
        if !ids.contains_key(name) {
            let id = cluster
                .import_object(kind, &spec, kept.get(kind, name))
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
    secrets: &BTreeMap<String, String>,
    configs: &BTreeMap<String, String>,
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
    let recorded = record.services.iter().find(|it| it.name == spec.name);
    let replicas = recorded.into_iter().flat_map(|it| &it.replicas).filter_map(|it| {
        // A numbered task that has ended on a node that is left out must not run again either.
        let node =
            nodes.get(&it.node).or_else(|| it.slot.and_then(|_| nodes.get(&record.nodes[0].id)))?;
        Some(ImportedReplica {
            slot: it.slot,
            node: *node,
            state: it.state,
            not_before: it.not_before,
            cluster_volumes: it.cluster_volumes.clone(),
        })
    });
    let virtual_ips = recorded.map(|it| it.virtual_ips.clone()).unwrap_or_default();
    ServiceImportRequest { replicas: replicas.collect(), virtual_ips, spec: json!(spec) }
}

/// Adds the nodes that were down during the migration, as far as they are back, and repeats a check that has failed.
pub(super) async fn add_returned_nodes(
    args: &MigrateRequest,
    mut hosts: ClusterHosts,
    ctx: &mut CommandContext,
) -> anyhow::Result<()> {
    let cluster = hosts.first_manager()?.1.client.clone();
    let existing = ExistingCluster::read(&cluster).await.context(
        "the migrated swarm does not respond: start its managers, or end the migration with --undo or --finish",
    )?;
    for (node, reason) in hosts.unreachable.iter().filter(|(node, _)| node.is_left_out) {
        ctx.out.note(format_args!("WARNING: {} is still left out: {reason}", node.hostname))?;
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
            Installation::plan(returned, &mut hosts.record, &args.setup, &mut ctx.out).await?;
        installation.print(&args.setup, &mut ctx.out)?;
        refuse_obstacles(&installation.obstacles().collect::<Vec<_>>())?;
        if args.is_dry_run() {
            return Ok(ctx.out.line("Dry run: nothing was changed.")?);
        }
        hosts.hosts.extend(installation.run(&args.setup, &mut ctx.out).await?);
        hosts.save().await?;
        let add = async |node: &RecordedNode, host: &SurveyedHost| {
            add_returned_node(&cluster, &existing, &hosts.record, node, host).await
        };
        let warnings = on_each(hosts.reached().filter(|(it, _)| it.is_left_out), add).await?;
        warnings.concat().iter().try_for_each(|it| ctx.out.note(format_args!("WARNING: {it}")))?;
        let mut now = changes::fingerprints(&cluster).await?;
        for node in hosts.record.nodes.iter_mut().filter(|it| names.contains(&it.hostname)) {
            node.is_left_out = false;
            hosts.record.baseline.extend(now.remove_entry(&format!("node {}", node.hostname)));
        }
        ctx.out.line(format_args!("Added {}", names.join(", ")))?;
    }
    if !args.is_dry_run() {
        hosts.save().await?;
        remove_definition(&hosts).await?;
        if hosts.record.needs_check {
            let problems = standalone::connect(&hosts, AttachmentStep::JoinNew).await?.failures;
            check_result(&cluster, &mut hosts, &TaskCensus::default(), problems, &mut ctx.out)
                .await?;
        }
    }
    Ok(ctx.out.line(format_args!("The swarm is migrated. Go back with `{0} --undo`, or end the migration with `{0} --finish`.", hosts.command()))?)
}

/// Moves a host that is back from Docker Swarm to the new cluster, and returns warnings.
async fn add_returned_node(
    cluster: &Client,
    existing: &ExistingCluster,
    migration: &MigrationRecord,
    node: &RecordedNode,
    host: &SurveyedHost,
) -> anyhow::Result<Vec<String>> {
    if migration.keeps_ids() {
        kept_ids::check_program(host).await?;
    }
    departure::stop_tasks(migration, node, host, StopStage::All).await?;
    let state = HostState::read_containers(node, host).await?;
    let overlay = |key| migration.subnets.contains_key(key).then_some(key);
    let record = MigrationRecord {
        containers: standalone::in_networks(&state, overlay),
        ..migration.clone()
    };
    standalone::run_step(&record, node, host, AttachmentStep::LeaveOld).await?;
    let left = departure::leave(&record, node, host).await?;
    settle_node(cluster, node, join(cluster, existing, migration, node, host).await?).await?;
    let mut problems = standalone::connect_on(&record, node, host, AttachmentStep::JoinNew).await?;
    problems.warnings.extend(left.into_iter().chain(add_docker_contexts(node, host).await?));
    Ok([problems.failures, problems.warnings].concat())
}
