//! Plans a migration, and does all that is possible while Docker Swarm's tasks still run.

use anyhow::{Context as _, bail};
use serde_json::Value;
use swarm_client::address::SshTarget;
use swarm_client::reply::ApiNode;
use swarm_console::command_context::{CommandContext, OutputStreams};
use swarm_console::os;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::network::ENCRYPTED;
use swarm_domain::node::Availability;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::credentials::Credentials;
use super::docker_swarm::{DockerSwarm, is_ready};
use super::either_cluster::set_availability;
use super::expectations::Expectations;
use super::installation::Installation;
use super::plan::{ClusterDefinition, MigrationPlan};
use super::record::{MigrationPhase, MigrationRecord, RecordedNode};
use super::report::{self, Detail};
use super::{MigrateRequest, addresses, confirm, kept_ids, switch, undo};
use crate::existing::manager_address;
use crate::node_address::NODE_PORT;
use crate::refuse_obstacles;
use crate::survey::SurveyedHost;

/// Docker's UDP port for overlay networks, if a cluster reports none.
const DEFAULT_DATA_PATH_PORT: u16 = 4789;

pub(super) async fn migrate(
    args: &MigrateRequest,
    manager: SurveyedHost,
    ctx: &mut CommandContext,
) -> anyhow::Result<()> {
    let (out, mut docker) = (&mut ctx.out, DockerSwarm::read(&manager).await?);
    let mut hosts = connect(&docker, &manager, &args.targets, out).await?;
    hosts.require_all()?;
    docker.read_hosts(&hosts).await?;
    let plan = MigrationPlan::new(&docker);
    let mut installation =
        Installation::plan(std::mem::take(&mut hosts.hosts), &mut hosts.record, &args.setup, out)
            .await?;
    out.text(report::risks(&plan))?;
    installation.print(&args.setup, out)?;
    out.text(report::overview(
        &docker,
        &plan,
        if args.verbose { Detail::Complete } else { Detail::Folded },
    ))?;
    refuse_obstacles(
        &plan.obstacles.iter().cloned().chain(installation.obstacles()).collect::<Vec<_>>(),
    )?;
    if args.is_dry_run() {
        return Ok(out.line("Dry run: nothing was changed.")?);
    }
    if !args.yes && os::is_interactive() {
        confirm("Migrate now? All tasks will restart.", out)?;
    }
    if plan.definition.networks.iter().any(|it| it["Options"].get(ENCRYPTED).is_some()) {
        installation.require_encryption();
    }
    hosts.hosts = installation.run(&args.setup, out).await?;
    on_each(hosts.members(), async |_, host| kept_ids::check_program(host).await).await?;
    out.line("Reading the secrets and the registry credentials")?;
    let credentials = Credentials::read(&hosts, &docker).await?;
    let expected = Expectations::record(&hosts, &docker, &plan).await?;
    out.line(format_args!("Recorded what answers ({})", expected.summary()))?;
    (hosts.record.expected, hosts.record.needs_check) = (expected, true);
    out.line("Pausing the nodes of Docker Swarm, whose tasks keep running")?;
    let definition = match pause(&mut hosts, &credentials).await {
        Ok(definition) => definition,
        Err(error) => {
            let resumed = undo::resume_docker_swarm(&hosts).await;
            let state = if resumed.is_ok() {
                "runs as before"
            } else {
                "runs, but its nodes may be paused"
            };
            bail!("{error:#}\nDocker Swarm {state}: repeat the command");
        }
    };
    hosts.record.phase = MigrationPhase::Switching;
    switch::switch(&mut hosts, &definition, ctx).await
}

/// Logs in to the nodes that are up, and returns them with a new record.
async fn connect(
    docker: &DockerSwarm,
    manager: &SurveyedHost,
    given: &[SshTarget],
    out: &mut OutputStreams,
) -> anyhow::Result<ClusterHosts> {
    let mut nodes: Vec<_> = docker.nodes.iter().map(|it| record_node(it, manager)).collect();
    nodes.dyn_sort_by_key(|it| {
        (
            it.is_left_out,
            it.hostname != manager.facts.hostname,
            !it.is_manager(),
            it.hostname.clone(),
        )
    });
    let mut left_out = nodes.split_off(nodes.partition_point(|it| !it.is_left_out));
    // A host that has left and joined again has left a node that is down.
    left_out.retain(|old| nodes.iter().all(|it| it.hostname != old.hostname));
    let mut unlock_key_digest = None;
    if docker.info.spec.encryption_config.auto_lock_managers {
        let key = manager.session.engine_client().swarm_unlock_key().await?.unlock_key;
        unlock_key_digest = Some(ContentDigest::of(key.as_bytes()).hex());
    }
    let record = MigrationRecord { nodes, unlock_key_digest, ..MigrationRecord::of(docker)? };
    let mut hosts = ClusterHosts::connect(record, given, out).await?;
    hosts.record.nodes.extend(left_out);
    Ok(hosts)
}

impl MigrationRecord {
    /// Returns a new record, as yet without nodes and services.
    pub(super) fn of(docker: &DockerSwarm) -> anyhow::Result<Self> {
        let port = docker.info.data_path_port.try_into().ok().filter(|it| *it != 0);
        Ok(Self {
            phase: MigrationPhase::Pausing,
            cluster_id: Some(docker.info.id.parse().context("the ID of Docker Swarm")?),
            data_path_port: port.unwrap_or(DEFAULT_DATA_PATH_PORT),
            ..Self::default()
        })
    }
}

impl RecordedNode {
    /// Returns what Docker Swarm knows of a node.
    pub(super) fn of(node: &ApiNode) -> Self {
        Self {
            id: node.id.clone(),
            hostname: node.description.machine.hostname.clone(),
            spec: node.spec.clone(),
            is_left_out: !is_ready(node),
            // The leader may have no address in its status.
            advertise_addr: manager_address(node)
                .map_or_else(|| node.status.addr.clone(), |it| it.ip().to_string()),
            listen_addr: format!("0.0.0.0:{NODE_PORT}"),
            ..Self::default()
        }
    }
}

/// Describes a node, which ssh is expected to reach as it reaches `manager`: by its name, or else by its address.
fn record_node(node: &ApiNode, manager: &SurveyedHost) -> RecordedNode {
    let node = RecordedNode::of(node);
    let host = match manager.name().strip_prefix(&manager.facts.hostname) {
        Some(domain) if domain.is_empty() || domain.starts_with('.') => {
            format!("{}{domain}", node.hostname)
        }
        Some(_) | None => node.advertise_addr.clone(),
    };
    RecordedNode { ssh: manager.session.target.with_host(host).to_string(), ..node }
}

/// Pauses all nodes, so that Docker Swarm places no more tasks, and plans again from the placement that is now final.
async fn pause(
    hosts: &mut ClusterHosts,
    credentials: &Credentials,
) -> anyhow::Result<ClusterDefinition> {
    on_each(hosts.members(), async |node, host| {
        host.session.call(&["prepare_departure", &node.engine_root, &node.id]).await
    })
    .await?;
    hosts.save().await?;
    let (_, manager) = hosts.first_manager()?;
    let engine = manager.session.engine_client();
    for node in hosts.record.nodes.iter().filter(|it| it.spec.availability == Availability::Active)
    {
        set_availability(&engine, &node.id, Availability::Pause).await?;
    }
    let mut docker = DockerSwarm::read(manager).await?;
    docker.read_hosts(hosts).await?;
    let is_member = |node: &ApiNode| hosts.members().any(|(it, _)| it.id == node.id);
    if let Some(node) = docker.nodes.iter().find(|it| is_ready(it) != is_member(it)) {
        bail!("the node {} has come or gone meanwhile", node.description.machine.hostname);
    }
    let MigrationPlan { mut definition, services, containers, obstacles, .. } =
        MigrationPlan::new(&docker);
    refuse_obstacles(&obstacles)?;
    credentials.add_to(&docker, &mut definition)?;
    (hosts.record.services, hosts.record.containers) = (services, containers);
    let volumes = definition.cluster_volumes.iter();
    hosts.record.cluster_volumes =
        volumes.map(|it| (it.id.clone(), it.spec.options.availability)).collect_map();
    let subnets =
        |it: &Value| Some((it["Name"].as_str()?.to_owned(), addresses::subnets(it).collect()));
    hosts.record.subnets = docker
        .networks
        .iter()
        .filter(|it| it["Driver"] == "overlay")
        .filter_map(subnets)
        .collect_map();
    hosts.save_definition(&definition).await.context("cannot hand the secrets to the managers")?;
    Ok(definition)
}
