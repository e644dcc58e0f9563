//! `swarm node add`: installs swarm on hosts and joins them to the cluster.

use std::net::IpAddr;

use anyhow::{Context as _, bail};
use swarm_client::address::{Address, SshTarget};
use swarm_client::context::ContextStore;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::{ApiNode, SwarmInfo};
use swarm_console::command_context::{CommandContext, OutputStreams};
use swarm_domain::cluster::{ClusterSpec, MAX_MANAGERS};
use swarm_domain::network::nat::is_public;
use swarm_domain::node::{NodeSpec, Role};

use super::connectivity::{ConnectivityCheck, describe_node, goal_of};
use super::existing::{ExistingCluster, manager_address};
use super::install::{self, PlannedHost};
use super::manager_route::{self, ManagerMove};
use super::plan::{HostMembership, NodeGoal};
use super::port_check::{PortCheckFindings, PortCheckStage, PortCheckStanding};
use super::program::{NodePrograms, NodeSetupOptions};
use super::survey::{self, SurveyedHost};
use super::{
    READY_TIMEOUT, advertise, check_node_ready, contexts, record_address, recorded_address,
    refuse_obstacles, retry_until,
};
use crate::node_address::NodeAddressOptions;

/// A request to install swarm on hosts over SSH, and to join them to the cluster.
#[derive(Debug)]
pub struct NodeAddRequest {
    pub targets: Vec<SshTarget>,
    /// Whether the hosts become managers.
    pub manager: bool,
    /// Whether the hosts accept no inbound connections.
    pub behind_nat: bool,
    pub address: NodeAddressOptions,
    pub setup: NodeSetupOptions,
}

/// The hosts of one `swarm node add`, and the cluster that they join.
struct NodeAddition {
    existing: ExistingCluster,
    hosts: Vec<PlannedHost>,
    programs: NodePrograms,
    /// The other nodes to which this command is logged in, for the network checks.
    peers: Vec<SurveyedHost>,
    manager_move: Option<ManagerMove>,
}

impl NodeAddition {
    /// Returns all hosts to which this command is logged in, each with what it needs of its firewall.
    fn logged_in(&mut self) -> impl Iterator<Item = (&mut SurveyedHost, NodeGoal)> {
        let existing = &self.existing;
        let peers = self.peers.iter_mut().filter_map(|host| {
            let node = existing.nodes.iter().find(|it| host.node_id() == Some(&it.id))?;
            Some((host, goal_of(node, existing)))
        });
        self.hosts.iter_mut().map(|it| (&mut it.host, it.goal)).chain(peers)
    }

    /// Makes the only manager advertise the address that the new hosts can reach, and waits until the cluster has it.
    async fn move_manager(&self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let Some(ManagerMove { node, to, encrypts, .. }) = &self.manager_move else {
            return Ok(());
        };
        let mut hosts = self.peers.iter().chain(self.hosts.iter().map(|it| &it.host));
        let host =
            hosts.find(|it| it.node_id() == Some(node)).context("the manager's host is unknown")?;
        if *encrypts {
            let cluster = ctx.client.inspect_swarm().await?;
            let spec = ClusterSpec { encrypt_networks: Some(true), ..cluster.spec };
            ctx.client.update_swarm(cluster.version, &spec, None).await?;
        }
        host.client.set_advertised_address(&to.to_string(), true).await?;
        let has_moved = async || {
            let shown = ctx.client.inspect_node(node).await?;
            if manager_address(&shown) != Some(*to) || shown.status.addr != to.ip().to_string() {
                bail!(
                    "{} now advertises {to}, but the managers still list its old address: see `swarm status`",
                    host.name()
                );
            }
            check_node_ready(&ctx.client, node).await
        };
        retry_until(READY_TIMEOUT, has_moved).await?;
        Ok(ctx.out.line(format_args!("{} now advertises {}", host.name(), to.ip()))?)
    }
}

/// Prints the warnings of a network check, and returns its obstacles.
fn report(findings: PortCheckFindings, out: &mut OutputStreams) -> std::io::Result<Vec<String>> {
    findings
        .warnings
        .iter()
        .try_for_each(|warning| out.note(format_args!("WARNING: {warning}")))?;
    Ok(findings.obstacles)
}

impl NodeAddRequest {
    pub async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let existing = ExistingCluster::read(&ctx.client).await?;
        let mut addition = self.plan(existing, &mut ctx.out).await?;
        self.print_plan(&mut addition, &mut ctx.out)?;
        if self.setup.program.dry_run {
            return Ok(ctx
                .out
                .line("Dry run: nothing was changed, and only a manager's port was tested.")?);
        }
        install::upload_programs(&addition.hosts, &addition.programs, &mut ctx.out).await?;
        for (host, goal) in addition.logged_in().filter(|_| self.setup.open_ports) {
            host.open_firewall(goal, &mut ctx.out).await?;
        }
        let NodeAddition { existing, hosts, programs, peers, .. } = &addition;
        let check = ConnectivityCheck { hosts, peers, existing, address: &self.address };
        ctx.out.line("Testing the ports between the nodes")?;
        refuse_obstacles(&report(
            check.check_ports(PortCheckStage::BeforeJoin, programs).await?,
            &mut ctx.out,
        )?)?;
        install::install_all(hosts, programs, &mut ctx.out).await?;
        addition.move_manager(ctx).await?;
        let mut ids = Vec::new();
        for planned in hosts {
            let joined = self.join(planned, existing, ctx).await;
            ids.push(joined.with_context(|| format!("cannot add {}", planned.host.name()))?);
        }
        if self.manager {
            self.extend_context(ctx)?;
        }
        ctx.out.line("Testing the network between tasks")?;
        let mut problems =
            report(check.check_ports(PortCheckStage::AfterJoin, programs).await?, &mut ctx.out)?;
        if problems.is_empty() {
            problems = report(check.check_task_network(&ids).await, &mut ctx.out)?;
        }
        if !problems.is_empty() {
            bail!(
                "the hosts have joined, but their tasks cannot reach all other tasks; solve this and repeat the command:\n  {}",
                problems.join("\n  ")
            );
        }
        print_summary(ctx, existing).await
    }

    const fn role(&self) -> Role {
        if self.manager { Role::Manager } else { Role::Worker }
    }

    async fn plan(
        &self,
        existing: ExistingCluster,
        out: &mut OutputStreams,
    ) -> anyhow::Result<NodeAddition> {
        let names: Vec<_> = self.targets.iter().map(ToString::to_string).collect();
        out.line(format_args!("Checking {}", names.join(", ")))?;
        let recorded = existing.tested_nodes().filter_map(|node| recorded_address(node)?.ok());
        let all: Vec<_> = self
            .targets
            .iter()
            .cloned()
            .chain(recorded.filter(|it| !self.targets.contains(it)))
            .collect();
        let mut surveyed = survey::survey(&all, out).await?;
        let peers = surveyed.split_off(self.targets.len()).into_iter().flatten().collect();
        let architectures: Vec<_> =
            surveyed.iter().flatten().map(|it| it.facts.architecture.as_str()).collect();
        let programs = NodePrograms::find(&self.setup.program, architectures, out).await;
        let goal = NodeGoal {
            role: self.role(),
            listen_port: self.address.request().listen_port(),
            data_path_port: existing.data_path_port,
            is_behind_nat: self.behind_nat,
        };
        let (mut hosts, mut obstacles) = (Vec::new(), Vec::new());
        for (target, host) in self.targets.iter().zip(surveyed) {
            match host {
                Ok(host) => {
                    let is_own = |report: &SwarmInfo| {
                        existing.nodes.iter().any(|node| node.id == report.node_id)
                    };
                    let membership =
                        HostMembership::of(&host.facts, host.membership.as_ref(), is_own);
                    hosts.push(PlannedHost::new(host, membership, &programs, goal));
                }
                Err(error) => obstacles.push(format!("{}: {error:#}", target.host())),
            }
        }
        let is_new_manager = |it: &&PlannedHost| {
            existing.node_of(it).is_none_or(|node| node.spec.role == Role::Worker)
        };
        let managers = existing.nodes.iter().filter(|node| node.spec.role == Role::Manager).count()
            + hosts.iter().filter(is_new_manager).count();
        if self.manager && managers > MAX_MANAGERS {
            obstacles.push(format!("the swarm would have {managers} managers, but the maximum is {MAX_MANAGERS}: add workers"));
        }
        let mut addition = NodeAddition { existing, hosts, programs, peers, manager_move: None };
        // The addresses depend on where a manager can be reached, so the nodes' firewalls are opened first.
        let may_proceed =
            obstacles.is_empty() && addition.hosts.iter().all(|it| it.plan.obstacles.is_empty());
        if self.setup.open_ports && !self.setup.program.dry_run && may_proceed {
            for (host, goal) in addition
                .logged_in()
                .filter(|(host, _)| host.node_id().is_some_and(|id| !id.is_empty()))
            {
                host.open_firewall(goal, out).await?;
            }
        }
        self.choose_addresses(&mut addition).await;
        obstacles.extend(addition.hosts.iter().flat_map(PlannedHost::obstacles));
        refuse_obstacles(&obstacles)?;
        Ok(addition)
    }

    /// Finds the address at which the new hosts reach the managers, and chooses their own. Failures become obstacles.
    async fn choose_addresses(&self, addition: &mut NodeAddition) {
        let NodeAddition { existing, hosts, peers, manager_move, .. } = addition;
        let (new, named): (Vec<_>, Vec<_>) =
            hosts.iter().partition(|it| it.membership == HostMembership::Outside);
        let nodes: Vec<_> = peers.iter().chain(named.iter().map(|it| &it.host)).collect();
        let manager = existing.managers[0];
        let goal = NodeGoal {
            role: Role::Manager,
            listen_port: manager.port(),
            data_path_port: existing.data_path_port,
            is_behind_nat: false,
        };
        let will_open = self.setup.open_ports
            && nodes.iter().any(|it| it.missing_firewall_rules(goal).is_some());
        let new: Vec<_> = new.iter().map(|it| &it.host).collect();
        let routes =
            manager_route::find(&new, existing, &nodes, |host| host.firewall_remedy(goal)).await;
        if let Some(change) = &routes.manager_move {
            existing.move_manager(change.from, change.to);
            if change.encrypts {
                existing.cluster.spec.encrypt_networks = Some(true);
            }
        }
        *manager_move = routes.manager_move;
        let mut probes = routes.probes.into_iter();
        for index in 0..hosts.len() {
            let (earlier, [planned, ..]) = hosts.split_at_mut(index) else { continue };
            let Some(probe) =
                (planned.membership == HostMembership::Outside).then(|| probes.next()).flatten()
            else {
                continue;
            };
            if self.behind_nat {
                planned.host.facts.network.translated_address = None;
            }
            planned.choose_address(self.address.request(), Some(probe.route));
            let conflicts = match (probe.has_failed, will_open) {
                (false, _) => self.conflicts(planned, earlier, &existing.nodes),
                (true, false) => vec![routes.obstacle.clone()],
                (true, true) => {
                    planned.plan.warnings.push(
                        "the address may differ once the manager's firewall is open".to_owned(),
                    );
                    Vec::new()
                }
            };
            planned.plan.obstacles.extend(conflicts);
            planned
                .plan
                .obstacles
                .extend(planned.address.iter().flat_map(|it| existing.address_obstacles(it)));
        }
    }

    fn print_plan(
        &self,
        addition: &mut NodeAddition,
        out: &mut OutputStreams,
    ) -> anyhow::Result<()> {
        for planned in &addition.hosts {
            planned.print(out, &self.setup, &self.last_step(planned, &addition.existing))?;
        }
        if let Some(ManagerMove { from, to, encrypts, .. }) = &addition.manager_move {
            let more = if *encrypts { " All networks will be encrypted." } else { "" };
            out.line(format_args!(
                "The manager will advertise {}, because not all hosts can reach {}.{more}",
                to.ip(),
                from.ip()
            ))?;
        }
        let named = addition.hosts.len();
        for (host, goal) in addition.logged_in().skip(named).filter(|_| self.setup.open_ports) {
            if let Some(change) = host.missing_firewall_rules(goal) {
                out.line(format_args!("{}:\n  - open {}:{change}", host.name(), change.program()))?;
            }
        }
        Ok(())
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
        match data_path.map(|flag| advertise::resolve(&facts.network, flag)) {
            Some(Ok(ip)) if !advertise::is_own(&facts.network, ip) => {
                conflicts.push(format!("--data-path-addr {ip} is not an address of the host"))
            }
            Some(Err(reason)) => conflicts.push(reason),
            Some(Ok(_)) | None => {}
        }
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

    /// Joins or promotes a host, records its SSH address, and waits until it is ready. Returns the ID of its node.
    async fn join(
        &self,
        planned: &PlannedHost,
        existing: &ExistingCluster,
        ctx: &mut CommandContext,
    ) -> anyhow::Result<String> {
        let (host, tokens) = (&planned.host, &existing.cluster.join_tokens);
        if planned.membership == HostMembership::Outside {
            let [advertise_addr, listen_addr] =
                self.address.request().complete(planned.address.as_ref());
            let address =
                NodeAddressOptions { advertise_addr, listen_addr, ..self.address.clone() };
            let managers: Vec<_> = existing.managers.iter().map(ToString::to_string).collect();
            let mut request = address.join_request(
                &managers,
                if self.manager { &tokens.manager } else { &tokens.worker },
            );
            request.behind_nat = self.behind_nat;
            host.client.join_swarm(&request).await?;
        }
        let id = host.client.system_info().await?.swarm.node_id;
        let promote = |spec: &mut NodeSpec| spec.role = spec.role.max(self.role());
        record_address(&ctx.client, &id, &host.session.target, promote).await?;
        let ready =
            retry_until(READY_TIMEOUT, async || check_node_ready(&ctx.client, &id).await).await;
        ready.context("the node did not become ready; see `swarm status`")?;
        let role = ctx.client.inspect_node(&id).await?.spec.role.as_str();
        ctx.out.line(format_args!("{} is ready as a {role}", host.name()))?;
        Ok(id)
    }

    /// Adds the new managers to the SSH context in use, so that it survives the loss of a manager.
    fn extend_context(&self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let Address::Ssh(endpoint) = ctx.client.address() else { return Ok(()) };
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
            ctx.out.line(format_args!(
                "Your commands now go to the first manager that responds (context {name:?})."
            ))?;
        }
        Ok(())
    }
}

async fn print_summary(ctx: &mut CommandContext, existing: &ExistingCluster) -> anyhow::Result<()> {
    let nodes = ctx.client.list_nodes(&FilterArgs::default()).await?;
    let managers = nodes.iter().filter(|node| node.spec.role == Role::Manager).count();
    ctx.out.line(format_args!(
        "Nodes: {}, of which managers: {managers}. See `swarm node ls`.",
        nodes.len()
    ))?;
    if managers == 2 {
        ctx.out
            .note("WARNING: with two managers, the loss of either stops the swarm: add a third")?;
    }
    let direct = nodes.iter().filter_map(|node| describe_node(node, PortCheckStanding::OtherNode));
    if !existing.is_encrypted()
        && direct.filter(|it| !it.is_behind_nat).any(|it| is_public(it.data_path))
    {
        ctx.out.note("WARNING: tasks talk unencrypted between public addresses: run `swarm update --encrypt`")?;
    }
    Ok(())
}
