//! Plans a migration, and does all that is possible while Docker Swarm's tasks still run.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use swarm_client::address::SshTarget;
use swarm_client::reply::ApiNode;
use swarm_domain::access::stack_of;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::network::ENCRYPTED;
use swarm_domain::node::Availability;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::credentials::Credentials;
use super::docker_swarm::{DockerSwarm, is_ready};
use super::either_cluster::set_availability;
use super::installation::Installation;
use super::plan::{ClusterDefinition, MigrationPlan};
use super::record::{MigrationPhase, MigrationRecord, RecordedNode};
use super::{MigrateArgs, switch, undo};
use crate::existing::manager_address;
use crate::node_address::NODE_PORT;
use crate::refuse_obstacles;
use crate::session::printable;
use crate::survey::SurveyedHost;
use swarm_console::shell::{CommandContext, OutputStreams};

/// Docker's UDP port for overlay networks, if a cluster reports none.
const DEFAULT_DATA_PATH_PORT: u16 = 4789;

/// Migrates the Docker Swarm of a manager.
pub(super) async fn migrate(
    args: &MigrateArgs,
    manager: SurveyedHost,
    shell: &mut CommandContext,
) -> anyhow::Result<()> {
    let (out, mut docker) = (&mut shell.out, DockerSwarm::read(&manager).await?);
    let mut hosts = connect(&docker, &manager, &args.targets, out).await?;
    hosts.require_all()?;
    docker.read_hosts(&hosts).await?;
    let plan = MigrationPlan::new(&docker);
    let mut installation =
        Installation::plan(std::mem::take(&mut hosts.hosts), &mut hosts.record, &args.setup, out)
            .await?;
    installation.print(&args.setup, out)?;
    print_plan(&docker, &plan, out)?;
    refuse_obstacles(
        &plan.obstacles.iter().cloned().chain(installation.obstacles()).collect::<Vec<_>>(),
    )?;
    if args.is_dry_run() {
        return Ok(out.line("Dry run: nothing was changed.")?);
    }
    if plan.definition.networks.iter().any(|it| it["Options"].get(ENCRYPTED).is_some()) {
        installation.require_encryption();
    }
    hosts.hosts = installation.run(&args.setup, out).await?;
    out.line("Reading the secrets and the registry credentials")?;
    let credentials = Credentials::read(&hosts, &docker).await?;
    out.line("Pausing the nodes of Docker Swarm, whose tasks keep running")?;
    let definition = match pause(&mut hosts, &credentials, docker).await {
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
    switch::switch(&mut hosts, &definition, shell).await
}

/// Logs in to the nodes that are up, and returns them with a new record.
async fn connect(
    docker: &DockerSwarm,
    manager: &SurveyedHost,
    given: &[SshTarget],
    out: &mut OutputStreams,
) -> anyhow::Result<ClusterHosts> {
    let mut nodes: Vec<_> = docker.nodes.iter().map(|it| record_node(it, manager)).collect();
    nodes.sort_by_key(|it| {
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
    let record = MigrationRecord {
        phase: MigrationPhase::Pausing,
        nodes,
        services: Vec::new(),
        data_path_port: docker
            .info
            .data_path_port
            .try_into()
            .ok()
            .filter(|it| *it != 0)
            .unwrap_or(DEFAULT_DATA_PATH_PORT),
        unlock_key_digest,
        baseline: [].into(),
    };
    let mut hosts = ClusterHosts::connect(record, given, out).await?;
    hosts.record.nodes.extend(left_out);
    Ok(hosts)
}

/// Describes a node, which ssh is expected to reach as it reaches `manager`: by its name, or else by its address.
fn record_node(node: &ApiNode, manager: &SurveyedHost) -> RecordedNode {
    let hostname = node.description.machine.hostname.clone();
    // The leader may have no address in its status.
    let address =
        manager_address(node).map_or_else(|| node.status.addr.clone(), |it| it.ip().to_string());
    let host = match manager.name().strip_prefix(&manager.facts.hostname) {
        Some(domain) if domain.is_empty() || domain.starts_with('.') => {
            format!("{hostname}{domain}")
        }
        Some(_) | None => address.clone(),
    };
    RecordedNode {
        id: node.id.clone(),
        ssh: manager.session.target.with_host(host).to_string(),
        spec: node.spec.clone(),
        is_left_out: !is_ready(node),
        advertise_addr: address,
        listen_addr: format!("0.0.0.0:{NODE_PORT}"),
        hostname,
        ..RecordedNode::default()
    }
}

fn print_plan(
    docker: &DockerSwarm,
    plan: &MigrationPlan,
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let ClusterDefinition { networks, secrets, configs, services, pools, .. } = &plan.definition;
    let stacks: BTreeSet<_> =
        services.iter().map(|it| stack_of(&it.labels)).filter(|it| !it.is_empty()).collect();
    out.line("\nTaken over:")?;
    for (kind, names) in [
        ("stacks", stacks.into_iter().collect::<Vec<_>>()),
        ("networks", networks.iter().filter_map(|it| it["Name"].as_str()).collect()),
        ("secrets", secrets.iter().map(|it| it.name.as_str()).collect()),
        ("configs", configs.iter().map(|it| it.name.as_str()).collect()),
    ] {
        if !names.is_empty() {
            out.line(format_args!("  {kind}: {}", names.join(", ")))?;
        }
    }
    for service in &plan.services {
        let hosts: BTreeSet<_> =
            service.live_replicas().map(|it| docker.hostname(&it.node)).collect();
        let volumes: BTreeSet<_> = service.volumes.iter().map(|(_, name)| name.as_str()).collect();
        let list = |word: &str, names: BTreeSet<&str>| match names
            .into_iter()
            .collect::<Vec<_>>()
            .join(", ")
        {
            names if names.is_empty() => names,
            names => format!("{word}{names}"),
        };
        let (name, running) = (&service.name, service.running);
        out.line(format_args!(
            "  service {name}: {running} running{}{}",
            list(" on ", hosts),
            list(", with the data in ", volumes)
        ))?;
    }
    out.line(format_args!(
        "\nWhat differs:\n  new networks get their subnets from {}",
        pools.join(", ")
    ))?;
    plan.differences
        .lines()
        .iter()
        .try_for_each(|line| out.line(format_args!("  {}", printable(line))))?;
    let (expected, stop) = plan.downtime();
    Ok(out.line(format_args!(
        "\nAll tasks restart. Expected downtime: {} s plus the programs' own start, and up to {} s more if they ignore their stop signal.\n",
        expected.as_secs(),
        stop.as_secs()
    ))?)
}

/// Pauses all nodes, so that Docker Swarm places no more tasks, and plans again from the placement that is now final.
async fn pause(
    hosts: &mut ClusterHosts,
    credentials: &Credentials,
    earlier: DockerSwarm,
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
    let docker = DockerSwarm { addresses: earlier.addresses, ..DockerSwarm::read(manager).await? };
    let is_member = |node: &ApiNode| hosts.members().any(|(it, _)| it.id == node.id);
    if let Some(node) = docker.nodes.iter().find(|it| is_ready(it) != is_member(it)) {
        bail!("the node {} has come or gone meanwhile", node.description.machine.hostname);
    }
    let MigrationPlan { mut definition, services, obstacles, .. } = MigrationPlan::new(&docker);
    refuse_obstacles(&obstacles)?;
    credentials.add_to(&docker, &mut definition)?;
    hosts.record.services = services;
    hosts.save_definition(&definition).await.context("cannot hand the secrets to the managers")?;
    Ok(definition)
}
