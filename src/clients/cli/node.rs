//! `swarm node`: adds, lists, inspects, updates, drains and removes nodes.

mod advertise;
mod devices;
pub(crate) mod drain;
mod reachability;
pub(crate) mod rebalance;
mod role;

use anyhow::bail;
use clap::{Args, Subcommand};
use swarm_client::filters::FilterArgs;
use swarm_client::{Client, reply};
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::{Availability, NodeSpec, Role};
use swarm_template::capital;
use swarm_values::env::pairs;

use self::drain::DrainFlags;
use super::command_context::CommandContext;
use super::hosts::{NodeAddArgs, parse_availability};
use super::inspect::InspectResults;
use super::task::tasks::{self, PsArgs};
use super::text::list::{FilterMatch, ListArgs, ListDefinition};
use super::text::rows::{OutputRow, TableLayout};
use super::text::units;

/// The subcommands of `swarm node`, which manage the nodes of the swarm.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Install swarm on hosts over SSH, and join them to the swarm
    Add(NodeAddArgs),
    /// Change the address at which the other nodes reach this node
    Advertise(advertise::NodeAdvertiseArgs),
    /// List nodes in the swarm
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm node ls
  swarm node ls --filter role=manager -q
  swarm node ls --format '{{.Hostname}} {{.Status}}'"
    )]
    Ls(ListArgs),
    /// Display detailed information on one or more nodes
    #[command(after_help = "Examples:
  swarm node inspect self --pretty
  swarm node inspect --format '{{.Status.Addr}}' worker1")]
    Inspect(NodeInspectArgs),
    /// List tasks running on one or more nodes, defaults to current node
    #[command(after_help = "Examples:
  swarm node ps
  swarm node ps --filter desired-state=running worker1 worker2")]
    Ps {
        /// Node names or IDs; `self` is the current node
        #[arg(value_name = "NODE", default_value = "self")]
        nodes: Vec<String>,
        #[command(flatten)]
        args: PsArgs,
    },
    /// Update a node
    #[command(after_help = "Examples:
  swarm node update --availability drain worker1     move its tasks away and wait until it is empty
  swarm node update --availability active worker1
  swarm node update --label-add zone=a worker1")]
    Update(NodeUpdateArgs),
    /// Drain one or more nodes: move all their tasks to other nodes, such as for maintenance
    #[command(after_help = "Examples:
  swarm node drain worker1
  swarm node drain --timeout 10m worker1     fail after 10 minutes; the drain continues
  swarm node update --availability active worker1     schedule tasks on it again

Waits until no task runs on the node. With `--update-order start-first`, a task stops only after its
replacement runs. So does the last working replica while the others are down with their hosts,
unless it runs at most once or writes to a volume. If no replacement can start, the task stays and
the command reports why.")]
    Drain {
        /// Node names or IDs; `self` is the current node
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
        #[command(flatten)]
        wait: DrainFlags,
    },
    /// Promote one or more nodes to manager in the swarm
    #[command(after_help = "Examples:
  swarm node promote worker1 worker2")]
    Promote(NodeNameArgs),
    /// Demote one or more nodes from manager in the swarm
    #[command(after_help = "Examples:
  swarm node demote manager3")]
    Demote(NodeNameArgs),
    /// Remove a node whose state is lost or corrupt, and print how to rejoin its host
    #[command(after_help = "Examples:
  swarm node replace manager3     on another manager; then run the printed commands on the host

If the node is a manager, it is demoted first. The command waits until the node has left the Raft
group, and then removes it.")]
    Replace {
        /// Node name or ID
        node: String,
    },
    /// Remove one or more nodes from the swarm
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  swarm node rm worker1             remove a node that has left or is down
  swarm node rm --force worker1     remove a node that will not come back"
    )]
    Rm {
        #[command(flatten)]
        nodes: NodeNameArgs,
        /// Force remove a node from the swarm
        #[arg(short, long)]
        force: bool,
    },
}

/// The nodes that a command operates on.
#[derive(Args, Clone, Debug)]
pub(crate) struct NodeNameArgs {
    /// Node names or IDs; `self` is the current node
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

/// The arguments of `swarm node inspect`.
#[derive(Args, Clone, Debug)]
pub(crate) struct NodeInspectArgs {
    /// Node names or IDs; `self` is the current node
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    /// Output format: 'json', or a Go template such as '{{.Status.State}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
}

/// The arguments of `swarm node update`.
#[derive(Args, Clone, Debug)]
pub(crate) struct NodeUpdateArgs {
    /// Node name or ID; `self` is the current node
    node: String,
    /// Availability of the node: active, pause or drain
    #[arg(long, value_name = "WORD", value_parser = parse_availability)]
    availability: Option<Availability>,
    /// Role of the node: worker or manager
    #[arg(long, value_name = "ROLE", value_parser = parse_role)]
    role: Option<Role>,
    /// Add or update a node label (key=value)
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a node label if exists
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Add a taint: only tasks that tolerate it (swarm.tolerate=WORD) are scheduled on the node; running tasks stay
    #[arg(long, value_name = "WORD", value_parser = taint)]
    taint: Vec<String>,
    /// Remove a taint
    #[arg(long, value_name = "WORD")]
    taint_rm: Vec<String>,
    #[command(flatten)]
    wait: DrainFlags,
}

/// Drains all nodes before it waits for any, so that no task moves from one of them to the next.
async fn drain(
    ctx: &mut CommandContext,
    nodes: &[String],
    wait: &DrainFlags,
) -> anyhow::Result<()> {
    let mut ids = Vec::new();
    for node in nodes {
        let id = resolve(&ctx.client, node).await?;
        ctx.client.inspect_node(&id).await?;
        ids.push(id);
    }
    for (node, id) in nodes.iter().zip(&ids) {
        wait.prepare(ctx, id).await?;
        change(ctx, id, |spec| {
            std::mem::replace(&mut spec.availability, Availability::Drain) != Availability::Drain
        })
        .await?;
        ctx.out.changed(node, format_args!("Draining node {node}"))?;
    }
    for id in &ids {
        wait.until_empty(ctx, id).await?;
    }
    Ok(())
}

/// Parses a taint, which is one word.
fn taint(text: &str) -> Result<String, String> {
    let is_word = !text.is_empty() && !text.contains([',', ' ', '=']);
    is_word.then(|| text.to_owned()).ok_or_else(|| "expected a single word, such as gpu".to_owned())
}

fn parse_role(text: &str) -> Result<Role, String> {
    serde_json::from_value(text.to_lowercase().into())
        .map_err(|_| format!("invalid role {text:?}, only worker and manager are supported"))
}

const NODE_TABLE: TableLayout = TableLayout {
    template: "{{.ID}} {{if .Self}}*{{else}} {{ end }}\t{{.Hostname}}\t{{.Status}}\t\
               {{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}",
    headings: &[
        ("ID", "ID"),
        ("Self", ""),
        ("Hostname", "HOSTNAME"),
        ("Status", "STATUS"),
        ("Availability", "AVAILABILITY"),
        ("ManagerStatus", "MANAGER STATUS"),
        ("EngineVersion", "ENGINE VERSION"),
        ("Reached", "REACHED"),
        ("TLSStatus", "TLS STATUS"),
        ("Labels", "LABELS"),
    ],
};

const NODE_LIST: ListDefinition = ListDefinition {
    table: NODE_TABLE,
    identifier: "{{.ID}}",
    filters: &[
        ("id", FilterMatch::Daemon),
        ("label", FilterMatch::Daemon),
        ("membership", FilterMatch::Daemon),
        ("name", FilterMatch::Daemon),
        ("node.label", FilterMatch::Daemon),
        ("role", FilterMatch::Daemon),
    ],
};

/// The table template of `swarm node ls` that is used if any node is behind NAT. Its extra column REACHED shows how other
/// nodes reach each node.
const NAT_TABLE_TEMPLATE: &str = "{{.ID}} {{if .Self}}*{{else}} {{ end }}\t{{.Hostname}}\t{{.Status}}\t\
                            {{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}\t{{.Reached}}";

impl NodeCommand {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Add(args) => args.into_request().run(ctx).await,
            Self::Advertise(args) => args.run(ctx).await,
            Self::Ls(args) => list(ctx, &args).await,
            Self::Inspect(args) => inspect(ctx, &args).await,
            Self::Ps { nodes, args } => ps(ctx, &nodes, &args).await,
            Self::Update(args) => update(ctx, &args).await,
            Self::Drain { nodes, wait } => drain(ctx, &nodes, &wait).await,
            Self::Promote(args) => role::promote(ctx, &args.nodes).await,
            Self::Demote(args) => role::demote(ctx, &args.nodes).await,
            Self::Replace { node } => role::replace(ctx, &node).await,
            Self::Rm { nodes, force } => remove(ctx, &nodes.nodes, force).await,
        }
    }
}

/// Resolves the name `self` to the current node's ID, and returns any other name unchanged.
pub(crate) async fn resolve(client: &Client, name: &str) -> anyhow::Result<String> {
    if name != "self" {
        return Ok(name.to_owned());
    }
    let info = client.system_info().await?;
    if info.swarm.node_id.is_empty() {
        bail!(
            "node ID not found in /info: this node is not part of a swarm; use `swarm init` or \
             `swarm join` to connect it"
        );
    }
    Ok(info.swarm.node_id)
}

async fn list(ctx: &mut CommandContext, args: &ListArgs) -> anyhow::Result<()> {
    let query = args.query(NODE_LIST)?;
    let mut nodes = ctx.client.list_nodes(&query.daemon_filters()).await?;
    nodes.dyn_sort_by(|a, b| {
        (&a.description.machine.hostname, &a.id).cmp(&(&b.description.machine.hostname, &b.id))
    });
    if query.is_quiet() {
        let rows = nodes.iter().map(|node| OutputRow::default().with("ID", node.id.as_str()));
        return query.print(&mut ctx.out, rows);
    }
    let info = ctx.client.system_info().await?;
    let reached = |node: &reply::ApiNode| reachability::reached(node, &nodes);
    let rows = nodes.iter().map(|it| row(it, &info.swarm).with("Reached", reached(it)));
    let is_special = nodes.iter().any(|node| node.description.machine.nat_addr.is_some());
    let template = if is_special { NAT_TABLE_TEMPLATE } else { NODE_TABLE.template };
    query.with_table_template(template).print(&mut ctx.out, rows)
}

fn row(node: &reply::ApiNode, swarm: &reply::SwarmInfo) -> OutputRow {
    let manager = node.manager_status.as_ref().map_or_else(String::new, |manager| {
        if manager.leader { "Leader".to_owned() } else { capital(&manager.reachability) }
    });
    OutputRow::default()
        .with("ID", node.id.as_str())
        .with("Self", node.id == swarm.node_id)
        .with("Hostname", node.description.machine.hostname.as_str())
        .with("Status", status(node))
        .with("Availability", capital(node.spec.availability.as_str()))
        .with("ManagerStatus", manager)
        .with("EngineVersion", node.description.machine.engine.engine_version.as_str())
        .with("TLSStatus", tls_status(node, swarm))
        .with_labels(&node.spec.labels)
}

/// Returns the TLS status column of `docker node ls` for a node, which shows whether the node's TLS information matches
/// the cluster's current root CA.
fn tls_status(node: &reply::ApiNode, swarm: &reply::SwarmInfo) -> &'static str {
    let own = &node.description.tls_info;
    match swarm.cluster.as_ref().map(|cluster| &cluster.tls_info) {
        Some(wanted) if *wanted == reply::TlsInfo::default() => "Unknown",
        None => "Unknown",
        Some(_) if *own == reply::TlsInfo::default() => "Unknown",
        Some(wanted) if wanted == own => "Ready",
        Some(_) => "Needs Rotation",
    }
}

/// Returns the node's state, with a suffix if the node is degraded.
fn status(node: &reply::ApiNode) -> String {
    let state = capital(&node.status.state);
    if node.description.machine.degraded.is_empty() { state } else { format!("{state} (degraded)") }
}

async fn inspect(ctx: &mut CommandContext, args: &NodeInspectArgs) -> anyhow::Result<()> {
    let mut found = InspectResults::default();
    for name in &args.nodes {
        let id = resolve(&ctx.client, name).await?;
        found.add(ctx.client.inspect_node_raw(&id).await)?;
    }
    if !args.pretty {
        found.print(&mut ctx.out, args.format.as_deref())?;
        return found.end();
    }
    for object in &found.objects {
        let node: reply::ApiNode = serde_json::from_slice(object.as_bytes())?;
        let nodes = ctx.client.list_nodes(&FilterArgs::default()).await?;
        ctx.out.text(pretty(&node, &nodes))?;
    }
    found.end()
}

fn pretty(node: &reply::ApiNode, nodes: &[reply::ApiNode]) -> String {
    let mut text = format!("ID:\t\t\t{}\n", node.id);
    let mut line = |line: String| {
        text.push_str(&line);
        text.push('\n');
    };
    if !node.spec.name.is_empty() {
        line(format!("Name:\t\t\t{}", node.spec.name));
    }
    if !node.spec.labels.is_empty() {
        line("Labels:".to_owned());
        for (key, value) in &node.spec.labels {
            line(format!(" - {key}={value}"));
        }
    }
    let description = &node.description.machine;
    line(format!("Hostname:              \t{}", description.hostname));
    line(format!("Joined at:             \t{}", node.created_at));
    line("Status:".to_owned());
    line(format!(" State:\t\t\t{}", capital(&node.status.state)));
    if !node.status.message.is_empty() {
        line(format!(" Message:\t\t{}", capital(&node.status.message)));
    }
    line(format!(" Availability:         \t{}", capital(node.spec.availability.as_str())));
    line(format!(" Address:\t\t{}", node.status.addr));
    if let Some(local) = node.description.machine.local_addr {
        line(format!(" One-to-one NAT to:\t{local}"));
    }
    if node.description.machine.nat_addr.is_some() {
        reachability::lines(node, nodes).into_iter().for_each(&mut line);
    }
    if let Some(manager) = &node.manager_status {
        line("Manager Status:".to_owned());
        line(format!(" Address:\t\t{}", manager.addr));
        line(format!(" Raft Status:\t\t{}", capital(&manager.reachability)));
        line(format!(" Leader:\t\t{}", if manager.leader { "Yes" } else { "No" }));
    }
    line("Platform:".to_owned());
    line(format!(" Operating System:\t{}", description.platform.os));
    line(format!(" Architecture:\t\t{}", description.platform.architecture));
    line("Resources:".to_owned());
    line(format!(" CPUs:\t\t\t{}", units::cpus(description.resources.nano_cpus)));
    line(format!(" Memory:\t\t{}", units::bytes_size(description.resources.memory_bytes)));
    devices::lines(node).into_iter().for_each(&mut line);
    let plugins = &description.engine.plugins;
    if !plugins.is_empty() {
        line("Plugins:".to_owned());
        for kind in ["Log", "Network", "Volume"] {
            let named = plugins.iter().filter(|plugin| plugin.kind == kind);
            let names: Vec<&str> = named.map(|plugin| plugin.name.as_str()).collect();
            if !names.is_empty() {
                let tabs = if kind == "Log" { "\t\t" } else { "\t" };
                line(format!(" {kind}:{tabs}{}", names.join(", ")));
            }
        }
    }
    line(format!("Engine Version:\t\t{}", description.engine.engine_version));
    if !description.agent_version.is_empty() {
        line(format!("Agent Version:\t\t{}", description.agent_version));
    }
    let tls = &node.description.tls_info;
    if !tls.trust_root.is_empty() {
        line("TLS Info:".to_owned());
        line(" TrustRoot:".to_owned());
        line(tls.trust_root.clone());
        line(format!(" Issuer Subject:\t{}", tls.cert_issuer_subject));
        line(format!(" Issuer Public Key:\t{}", tls.cert_issuer_public_key));
    }
    text
}

async fn ps(ctx: &mut CommandContext, names: &[String], args: &PsArgs) -> anyhow::Result<()> {
    let mut found = Vec::new();
    for name in names {
        let id = resolve(&ctx.client, name).await?;
        let node = ctx.client.inspect_node(&id).await?;
        let filters = args.filters(&ctx.client).await?.with("node", &node.id);
        let tasks = ctx.client.list_tasks(&filters).await?;
        found.extend(tasks);
    }
    tasks::print(ctx, found, args).await
}

async fn change(
    ctx: &CommandContext,
    name: &str,
    edit: impl FnOnce(&mut NodeSpec) -> bool,
) -> anyhow::Result<bool> {
    let id = resolve(&ctx.client, name).await?;
    let mut node = ctx.client.inspect_node(&id).await?;
    if !edit(&mut node.spec) {
        return Ok(false);
    }
    ctx.client.update_node(&node).await?;
    Ok(true)
}

async fn update(ctx: &mut CommandContext, args: &NodeUpdateArgs) -> anyhow::Result<()> {
    if !args.label_rm.is_empty() || !args.taint_rm.is_empty() {
        let id = resolve(&ctx.client, &args.node).await?;
        args.check_removals(&ctx.client.inspect_node(&id).await?.spec)?;
    }
    if args.availability == Some(Availability::Drain) {
        args.wait.prepare(ctx, &args.node).await?;
    } else if args.wait.moves_volumes() {
        bail!(swarm_values::UsageError("--move-volumes needs --availability drain".to_owned()));
    }
    change(ctx, &args.node, |spec| {
        spec.availability = args.availability.unwrap_or(spec.availability);
        spec.role = args.role.unwrap_or(spec.role);
        spec.labels.extend(pairs(&args.label_add));
        spec.labels.retain(|key, _| !args.label_rm.contains(key));
        if !args.taint.is_empty() || !args.taint_rm.is_empty() {
            spec.change_taints(&args.taint, &args.taint_rm);
        }
        true
    })
    .await?;
    ctx.out.changed(&args.node, format_args!("Updated node {}", args.node))?;
    if args.availability == Some(Availability::Drain) {
        args.wait.until_empty(ctx, &args.node).await?;
    }
    Ok(())
}

impl NodeUpdateArgs {
    /// Fails, as Docker's client does, if a `--…-rm` flag matches nothing in the node's spec.
    pub(super) fn check_removals(&self, spec: &NodeSpec) -> anyhow::Result<()> {
        if let Some(missing) = self.label_rm.iter().find(|key| !spec.labels.contains_key(*key)) {
            bail!("key {missing} doesn't exist in node's labels");
        }
        let has = |taint: &String| spec.taints().any(|known| known == taint);
        if let Some(missing) = self.taint_rm.iter().find(|taint| !has(taint)) {
            bail!("{} has no taint {missing}", self.node);
        }
        Ok(())
    }
}

#[expect(clippy::fn_params_excessive_bools, reason = "the value of --force")]
async fn remove(ctx: &mut CommandContext, names: &[String], force: bool) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    for name in names {
        let id = resolve(&ctx.client, name).await?;
        match ctx.client.remove_node(&id, force).await {
            Ok(()) => ctx.out.changed(name, format_args!("Removed node {name}"))?,
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    super::combine_failures(&failures)
}
