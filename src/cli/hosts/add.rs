//! `swarm node add`: installs swarm on hosts and joins them to the cluster.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, bail};
use clap::Args;
use swarm_client::Client;
use swarm_client::address::{Address, SshTarget};
use swarm_client::context::ContextStore;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::{ApiCluster, ApiNode, SwarmInfo};
use swarm_domain::cluster::MANAGERS_MAX;
use swarm_domain::node::{NodeSpec, Role};

use super::install::{self, PlannedHost};
use super::plan::{HostMembership, InstallPlan, NodeGoal};
use super::port_check::{PortCheck, PortCheckHost, PortCheckStage, PortCheckStanding};
use super::program::{HostSetupFlags, NodePrograms};
use super::survey::{self, SurveyedHost};
use super::upload::ProgramUpload;
use super::{
    READY_TIMEOUT, advertise, check_node_ready, contexts, not_ready_reason, parse_host,
    record_address, recorded_address, refuse_obstacles, retry_until,
};
use crate::shell::{CommandContext, OutputStreams};
use crate::swarm::membership::{NODE_PORT, NodeAddressFlags};

/// The maximum number of hosts of one command, all pairs of which are tested.
const MAX_HOSTS: usize = 50;
/// The maximum number of other nodes, managers first, against which the ports of new hosts are tested.
const MAX_TESTED_NODES: usize = 10;

/// The arguments of `swarm node add`, which installs swarm on hosts over SSH and joins them to the cluster.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm node add --manager ssh://root@host-2 ssh://root@host-3
  swarm node add ssh://ubuntu@203.0.113.7             a worker; the user needs sudo
  swarm node add --dry-run ssh://root@host-4          check the host and print the plan

Checks all hosts first, installs Docker Engine where it is missing, uploads this program, and tests
the ports between the nodes. Repeating the command continues where it stopped.")]
pub(crate) struct NodeAddArgs {
    /// SSH addresses of the hosts
    #[arg(value_name = "ssh://[USER@]HOST[:PORT]", required = true, num_args = 1..=MAX_HOSTS, value_parser = parse_host)]
    targets: Vec<SshTarget>,
    /// Add the hosts as managers; a host that is a worker already is promoted
    #[arg(long)]
    manager: bool,
    /// The hosts accept no inbound connections, because of NAT or a firewall
    #[arg(long, conflicts_with = "manager")]
    behind_nat: bool,
    #[command(flatten)]
    address: NodeAddressFlags,
    #[command(flatten)]
    setup: HostSetupFlags,
}

/// The cluster that hosts are added to, as it was before the command.
struct ExistingCluster {
    cluster: ApiCluster,
    /// The nodes, managers first.
    nodes: Vec<ApiNode>,
    /// The addresses of the reachable managers; never empty.
    managers: Vec<SocketAddr>,
    data_path_port: u16,
}

impl ExistingCluster {
    async fn read(client: &Client) -> anyhow::Result<Self> {
        let cluster = client.inspect_swarm().await?;
        if cluster.join_tokens.worker.is_empty() {
            bail!("adding nodes needs the join tokens, which only admins may read");
        }
        let mut nodes = client.list_nodes(&FilterArgs::default()).await?;
        nodes.sort_by_key(|node| node.spec.role != Role::Manager);
        let statuses = nodes.iter().filter_map(|node| node.manager_status.as_ref());
        let managers: Vec<_> = statuses
            .filter(|it| it.reachability == "reachable")
            .filter_map(|it| it.addr.parse().ok())
            .collect();
        if managers.is_empty() {
            bail!("the swarm has no reachable manager: see `swarm status`");
        }
        let info =
            client.system_info().await?.swarm.cluster.context("the daemon is not a manager")?;
        Ok(Self { cluster, nodes, managers, data_path_port: u16::try_from(info.data_path_port)? })
    }

    fn is_encrypted(&self) -> bool {
        self.cluster.spec.encrypt_networks == Some(true)
    }

    fn node_of(&self, planned: &PlannedHost) -> Option<&ApiNode> {
        self.nodes.iter().find(|node| planned.membership == HostMembership::Member(node.id.clone()))
    }
}

/// The hosts of one `swarm node add`, after their checks have passed.
struct NodeAddition {
    hosts: Vec<PlannedHost>,
    programs: NodePrograms,
    /// The other nodes to which this command is logged in, for the port check.
    peers: Vec<SurveyedHost>,
}

impl NodeAddArgs {
    /// Adds the hosts to the cluster.
    pub(crate) async fn run(self, shell: &mut CommandContext) -> anyhow::Result<()> {
        let existing = ExistingCluster::read(&shell.client).await?;
        let addition = self.plan(&existing, &mut shell.out).await?;
        for planned in &addition.hosts {
            planned.print(&mut shell.out, &self.last_step(planned, &existing))?;
        }
        if self.setup.dry_run {
            return Ok(shell
                .out
                .line("Dry run: nothing was changed, and no ports were tested.")?);
        }
        install::upload_programs(&addition.hosts, &addition.programs, &mut shell.out).await?;
        shell.out.line("Testing the ports between the nodes")?;
        let closed = self
            .check_ports(PortCheckStage::BeforeJoin, &addition, &existing, &mut shell.out)
            .await?;
        refuse_obstacles(&closed)?;
        install::install_all(&addition.hosts, &addition.programs, &mut shell.out).await?;
        for planned in &addition.hosts {
            let joined = self.join(planned, &existing, shell).await;
            joined.with_context(|| format!("cannot add {}", planned.host.name()))?;
        }
        if self.manager {
            self.extend_context(shell)?;
        }
        let closed = self
            .check_ports(PortCheckStage::AfterJoin, &addition, &existing, &mut shell.out)
            .await?;
        if !closed.is_empty() {
            bail!(
                "the hosts have joined, but their tasks cannot reach all other tasks:\n  {}",
                closed.join("\n  ")
            );
        }
        print_summary(shell, &existing).await
    }

    const fn role(&self) -> Role {
        if self.manager { Role::Manager } else { Role::Worker }
    }

    fn listen_port(&self) -> u16 {
        advertise::port_of(&self.address.listen_addr).unwrap_or(NODE_PORT)
    }

    async fn plan(
        &self,
        existing: &ExistingCluster,
        out: &mut OutputStreams,
    ) -> anyhow::Result<NodeAddition> {
        let names: Vec<_> = self.targets.iter().map(ToString::to_string).collect();
        out.line(format_args!("Checking {}", names.join(", ")))?;
        let recorded = tested_nodes(existing).filter_map(|node| recorded_address(node)?.ok());
        let all: Vec<_> = self
            .targets
            .iter()
            .cloned()
            .chain(recorded.filter(|it| !self.targets.contains(it)))
            .collect();
        let manager = existing.managers.first().map(SocketAddr::ip);
        let mut surveyed = survey::survey(&all, manager, out).await?;
        let peers = surveyed.split_off(self.targets.len()).into_iter().flatten().collect();
        let architectures: Vec<_> =
            surveyed.iter().flatten().map(|it| it.facts.architecture.as_str()).collect();
        let programs = NodePrograms::find(&self.setup, architectures, out).await;
        let goal = NodeGoal {
            role: self.role(),
            listen_port: self.listen_port(),
            data_path_port: existing.data_path_port,
        };
        let (mut hosts, mut obstacles) = (Vec::new(), Vec::new());
        for (target, host) in self.targets.iter().zip(surveyed) {
            let host = match host {
                Ok(host) => host,
                Err(error) => {
                    obstacles.push(format!("{}: {error:#}", target.host()));
                    continue;
                }
            };
            let is_own =
                |report: &SwarmInfo| existing.nodes.iter().any(|node| node.id == report.node_id);
            let membership = HostMembership::of(&host.facts, host.membership.as_ref(), is_own);
            let plan = InstallPlan::new(
                &host.facts,
                &membership,
                programs.get(&host.facts.architecture),
                goal,
            );
            let mut planned = PlannedHost { host, membership, plan, address: None };
            if planned.membership == HostMembership::Outside {
                planned.choose_address(&self.address.advertise_addr, manager);
                let conflicts = self.conflicts(&planned, &hosts, &existing.nodes);
                planned.plan.obstacles.extend(conflicts);
            }
            obstacles.extend(planned.obstacles());
            hosts.push(planned);
        }
        let managers = existing.nodes.iter().filter(|node| node.spec.role == Role::Manager).count()
            + hosts
                .iter()
                .filter(|it| existing.node_of(it).is_none_or(|node| node.spec.role == Role::Worker))
                .count();
        if self.manager && managers > MANAGERS_MAX {
            obstacles.push(format!("the swarm would have {managers} managers, but the maximum is {MANAGERS_MAX}: add workers"));
        }
        refuse_obstacles(&obstacles)?;
        Ok(NodeAddition { hosts, programs, peers })
    }

    /// Returns the obstacles of a new host that come from its flags, or from the earlier hosts and the existing nodes.
    fn conflicts(
        &self,
        planned: &PlannedHost,
        earlier: &[PlannedHost],
        nodes: &[ApiNode],
    ) -> Vec<String> {
        let facts = &planned.host.facts;
        let ip = planned.address.as_ref().map(|it| it.ip);
        let hosts = earlier.iter().map(|it| {
            (it.host.name(), &it.host.facts.hostname, it.address.as_ref().map(|it| it.ip))
        });
        // The entry of a node that is down is replaced when its host joins again.
        let nodes = nodes.iter().filter(|node| node.status.state == "ready");
        let nodes = nodes.map(|it| {
            (
                "a node of the swarm",
                &it.description.machine.hostname,
                it.status.addr.parse::<IpAddr>().ok(),
            )
        });
        let mut conflicts = Vec::new();
        for (other, hostname, other_ip) in hosts.chain(nodes) {
            if *hostname == facts.hostname {
                conflicts.push(format!("{other} has the same host name, {hostname}: change it with `hostnamectl set-hostname`"));
            } else if let Some(ip) = ip.filter(|ip| Some(*ip) == other_ip && !self.behind_nat) {
                conflicts.push(format!(
                    "{other} has the same address, {ip}: pass another with --advertise-addr"
                ));
            }
        }
        let data_path = Some(self.address.data_path_addr.as_str()).filter(|flag| !flag.is_empty());
        conflicts.extend(data_path.and_then(|flag| advertise::resolve(&facts.network, flag).err()));
        conflicts
    }

    fn last_step(&self, planned: &PlannedHost, existing: &ExistingCluster) -> String {
        match (existing.node_of(planned).map(|node| node.spec.role), &planned.address) {
            (Some(Role::Worker), _) if self.manager => "promote the worker to a manager".to_owned(),
            (Some(role), _) => {
                format!("keep the node, which is a {} of this swarm already", role.as_str())
            }
            (None, Some(address)) => format!("join as a {} at {address}", self.role().as_str()),
            (None, None) => format!("join as a {}", self.role().as_str()),
        }
    }

    /// Tests the ports, prints the warnings, and returns the closed ports that the cluster needs.
    async fn check_ports(
        &self,
        stage: PortCheckStage,
        addition: &NodeAddition,
        existing: &ExistingCluster,
        out: &mut OutputStreams,
    ) -> anyhow::Result<Vec<String>> {
        let (mut hosts, mut runners) = (Vec::new(), Vec::new());
        for planned in &addition.hosts {
            let described = match existing.node_of(planned) {
                Some(node) => describe_node(node, PortCheckStanding::NamedNode)
                    .map(|it| PortCheckHost { role: it.role.max(self.role()), ..it }),
                None => self.describe_new_host(planned),
            };
            let Some(described) = described else { continue };
            let upload =
                planned.upload(&addition.programs).filter(|_| stage == PortCheckStage::BeforeJoin);
            let program = upload.map_or_else(
                || planned.host.facts.installation.program.clone(),
                ProgramUpload::path,
            );
            hosts.push(described);
            runners.push(Some((&planned.host.session, program)));
        }
        let is_named = |node: &ApiNode| {
            addition.hosts.iter().any(|it| it.membership == HostMembership::Member(node.id.clone()))
        };
        for node in tested_nodes(existing).filter(|node| !is_named(node)) {
            let Some(described) = describe_node(node, PortCheckStanding::OtherNode) else {
                continue;
            };
            let peer = addition
                .peers
                .iter()
                .find(|it| it.membership.as_ref().is_some_and(|it| it.node_id == node.id));
            hosts.push(described);
            runners.push(peer.map(|peer| (&peer.session, peer.facts.installation.program.clone())));
        }
        let check = PortCheck {
            hosts,
            data_path_port: existing.data_path_port,
            is_encrypted: existing.is_encrypted(),
        };
        let findings = check.run(stage, &runners).await?;
        for warning in &findings.warnings {
            out.note(format_args!("WARNING: {warning}"))?;
        }
        Ok(findings.obstacles)
    }

    fn describe_new_host(&self, planned: &PlannedHost) -> Option<PortCheckHost> {
        let ip = planned.address.as_ref()?.ip;
        let port =
            advertise::port_of(&self.address.advertise_addr).unwrap_or_else(|| self.listen_port());
        Some(PortCheckHost {
            name: planned.host.name().to_owned(),
            role: self.role(),
            control: SocketAddr::new(ip, port),
            data_path: advertise::resolve(
                &planned.host.facts.network,
                &self.address.data_path_addr,
            )
            .unwrap_or(ip),
            standing: PortCheckStanding::Joining,
            is_behind_nat: self.behind_nat,
        })
    }

    /// Joins or promotes a host, records its SSH address, and waits until it is ready.
    async fn join(
        &self,
        planned: &PlannedHost,
        existing: &ExistingCluster,
        shell: &mut CommandContext,
    ) -> anyhow::Result<()> {
        let (host, tokens) = (&planned.host, &existing.cluster.join_tokens);
        if planned.membership == HostMembership::Outside {
            let advertise_addr = planned.advertise_value(&self.address.advertise_addr);
            let address = NodeAddressFlags { advertise_addr, ..self.address.clone() };
            let managers: Vec<_> = existing.managers.iter().map(ToString::to_string).collect();
            let mut request = address.join_request(
                &managers,
                if self.manager { &tokens.manager } else { &tokens.worker },
            );
            request["BehindNat"] = self.behind_nat.into();
            host.client.join_swarm(&request).await?;
        }
        let id = host.client.system_info().await?.swarm.node_id;
        let promote = |spec: &mut NodeSpec| spec.role = spec.role.max(self.role());
        record_address(&shell.client, (&id, &host.session.target), promote).await?;
        let ready =
            retry_until(READY_TIMEOUT, async || check_node_ready(&shell.client, &id).await).await;
        ready.context("the node did not become ready; see `swarm status`")?;
        let role = shell.client.inspect_node(&id).await?.spec.role.as_str();
        Ok(shell.out.line(format_args!("{} is ready as a {role}", host.name()))?)
    }

    /// Adds the new managers to the SSH context in use, so that it survives the loss of a manager.
    fn extend_context(&self, shell: &mut CommandContext) -> anyhow::Result<()> {
        let Address::Ssh(endpoint) = shell.client.address() else { return Ok(()) };
        let store = ContextStore::for_current_user();
        let extend =
            |known: &mut _| contexts::add_managers(known, endpoint.targets(), &self.targets);
        let changed = extend(&mut store.read()?);
        if !changed.is_empty() {
            store.change(|known| {
                extend(known);
                Ok(())
            })?;
        }
        for name in changed {
            shell.out.line(format_args!(
                "Context {name:?} now uses the first of its managers that responds."
            ))?;
        }
        Ok(())
    }
}

/// Returns the nodes against which the ports of new hosts are tested.
fn tested_nodes(existing: &ExistingCluster) -> impl Iterator<Item = &ApiNode> {
    existing.nodes.iter().filter(|node| not_ready_reason(node).is_none()).take(MAX_TESTED_NODES)
}

fn describe_node(node: &ApiNode, standing: PortCheckStanding) -> Option<PortCheckHost> {
    let machine = &node.description.machine;
    let of_manager = node.manager_status.as_ref().and_then(|it| it.addr.parse::<SocketAddr>().ok());
    let control =
        of_manager.or_else(|| Some(SocketAddr::new(node.status.addr.parse().ok()?, NODE_PORT)))?;
    Some(PortCheckHost {
        name: machine.hostname.clone(),
        role: node.spec.role,
        control,
        data_path: machine.data_path_addr.unwrap_or_else(|| control.ip()),
        standing,
        is_behind_nat: machine.nat_addr.is_some(),
    })
}

async fn print_summary(
    shell: &mut CommandContext,
    existing: &ExistingCluster,
) -> anyhow::Result<()> {
    let nodes = shell.client.list_nodes(&FilterArgs::default()).await?;
    let managers = nodes.iter().filter(|node| node.spec.role == Role::Manager).count();
    shell.out.line(format_args!(
        "Nodes: {}, of which managers: {managers}. See `swarm node ls`.",
        nodes.len()
    ))?;
    if managers == 2 {
        shell
            .out
            .note("WARNING: with two managers, the loss of either stops the swarm: add a third")?;
    }
    let direct = nodes.iter().filter_map(|node| describe_node(node, PortCheckStanding::OtherNode));
    if !existing.is_encrypted()
        && direct.filter(|it| !it.is_behind_nat).any(|it| advertise::is_public(it.data_path))
    {
        shell.out.note("WARNING: tasks talk unencrypted between public addresses: run `swarm update --encrypt`")?;
    }
    Ok(())
}
