//! Task listings for `service ps`, `node ps` and `stack ps`.

use std::collections::BTreeMap;

use clap::Args;
use swarm_client::filters::FilterArgs;
use swarm_client::{Client, is_not_found, reply};
use swarm_domain::Timestamp;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::auxiliary::{AuxiliaryRole, AuxiliarySpec};
use swarm_domain::service::PortConfig;
use swarm_domain::task::PauseReason;
use swarm_template::capital;

use crate::command_context::CommandContext;
use crate::os;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition, ListQuery};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

/// The maximum number of characters of an error that a table shows.
const MAX_ERROR_CHARS: usize = 30;

/// The flags that all `ps` commands share.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct PsArgs {
    #[command(flatten)]
    list: ListArgs,
    /// Do not truncate output
    #[arg(long)]
    pub(crate) no_trunc: bool,
    /// Do not map IDs to names
    #[arg(long)]
    pub(crate) no_resolve: bool,
}

impl PsArgs {
    /// Returns the filters for the request that lists tasks, with `node=self` resolved to this node's ID.
    pub(crate) async fn filters(&self, client: &Client) -> anyhow::Result<FilterArgs> {
        self.query()?;
        let mut given = self.list.filters.clone();
        for filter in given.iter_mut().filter(|filter| *filter == "node=self") {
            *filter = format!("node={}", crate::node::resolve(client, "self").await?);
        }
        FilterArgs::parse(&given)
    }

    fn query(&self) -> anyhow::Result<ListQuery> {
        self.list.preferring_format().query(TASK_LIST)
    }
}

const TASK_TABLE: TableLayout = TableLayout {
    template: "{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t\
               {{.Error}}\t{{.Ports}}",
    headings: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Image", "IMAGE"),
        ("Node", "NODE"),
        ("DesiredState", "DESIRED STATE"),
        ("CurrentState", "CURRENT STATE"),
        ("Error", "ERROR"),
        ("Ports", "PORTS"),
    ],
};

const TASK_LIST: ListDefinition = ListDefinition {
    table: TASK_TABLE,
    identifier: "{{.ID}}",
    filters: &[
        ("_up-to-date", FilterMatch::Daemon),
        ("desired-state", FilterMatch::Daemon),
        ("id", FilterMatch::Daemon),
        ("label", FilterMatch::Daemon),
        ("name", FilterMatch::Daemon),
        ("node", FilterMatch::Daemon),
        ("runtime", FilterMatch::Daemon),
        ("service", FilterMatch::Daemon),
    ],
};

/// A cache of service and node names by ID. The ID itself stands in for a removed service or node.
#[derive(Debug)]
pub(crate) struct ServiceAndNodeNameCache {
    client: Client,
    resolve: bool,
    services: BTreeMap<String, String>,
    nodes: BTreeMap<String, String>,
}

impl ServiceAndNodeNameCache {
    /// Creates a cache of service and node names that looks up unknown IDs on the daemon.
    pub(crate) const fn resolving(client: Client) -> Self {
        Self { client, resolve: true, services: BTreeMap::new(), nodes: BTreeMap::new() }
    }

    /// Creates a cache that returns IDs instead of names, for `--no-resolve`.
    pub(crate) const fn non_resolving(client: Client) -> Self {
        Self { client, resolve: false, services: BTreeMap::new(), nodes: BTreeMap::new() }
    }

    pub(crate) async fn service(&mut self, id: &str) -> anyhow::Result<String> {
        if !self.resolve {
            return Ok(id.to_owned());
        }
        if let Some(name) = self.services.get(id) {
            return Ok(name.clone());
        }
        let name = match self.client.inspect_service(id).await {
            Ok(service) => service.spec.name,
            Err(error) if is_not_found(&error) => id.to_owned(),
            Err(error) => return Err(error),
        };
        self.services.insert(id.to_owned(), name.clone());
        Ok(name)
    }

    pub(crate) async fn node(&mut self, id: &str) -> anyhow::Result<String> {
        if !self.resolve || id.is_empty() {
            return Ok(id.to_owned());
        }
        if let Some(name) = self.nodes.get(id) {
            return Ok(name.clone());
        }
        let name = match self.client.inspect_node(id).await {
            Ok(node) if !node.spec.name.is_empty() => node.spec.name,
            Ok(node) if !node.description.machine.hostname.is_empty() => {
                node.description.machine.hostname
            }
            Ok(_) => id.to_owned(),
            Err(error) if is_not_found(&error) => id.to_owned(),
            Err(error) => return Err(error),
        };
        self.nodes.insert(id.to_owned(), name.clone());
        Ok(name)
    }
}

/// Prints tasks grouped by slot, newest first.
pub(crate) async fn print(
    ctx: &mut CommandContext,
    mut tasks: Vec<reply::ApiTask>,
    args: &PsArgs,
) -> anyhow::Result<()> {
    tasks.dyn_sort_by(|a, b| {
        let slot = |task: &reply::ApiTask| {
            let node = if task.slot() == 0 { task.node_id.clone() } else { String::new() };
            (task.service_id.clone(), task.slot(), node)
        };
        slot(a).cmp(&slot(b)).then_with(|| b.created_at.cmp(&a.created_at))
    });
    tasks.dedup_by(|a, b| a.id == b.id);
    let query = args.query()?;
    let client = ctx.client.clone();
    let mut names = if args.no_resolve || query.is_quiet() {
        ServiceAndNodeNameCache::non_resolving(client)
    } else {
        ServiceAndNodeNameCache::resolving(client)
    };
    let now = os::now();
    let mut rows = Vec::new();
    let mut previous = String::new();
    for task in &tasks {
        let service = names.service(&task.service_id).await?;
        let name = if task.slot() == 0 {
            format!("{service}.{}", task.node_id)
        } else {
            format!("{service}.{}", task.slot())
        };
        let shown = if name == previous { format!(" \\_ {name}") } else { name.clone() };
        previous = name;
        let node = names.node(&task.node_id).await?;
        rows.push(row(task, &shown, &node, args, now));
        if query.is_default_table() && task.desired_state == "running" {
            rows.extend(
                task.spec.companions.iter().map(|it| auxiliary_container_row(task, it, &previous)),
            );
        }
    }
    query.print(&mut ctx.out, rows)
}

fn row(task: &reply::ApiTask, name: &str, node: &str, args: &PsArgs, now: Timestamp) -> OutputRow {
    let (id, image, error) = if args.no_trunc {
        (task.id.as_str(), task.spec.container_spec.image.clone(), task.status.err.clone())
    } else {
        let image = without_digest(&task.spec.container_spec.image).to_owned();
        (units::short_id(&task.id), image, units::ellipsis(&task.status.err, MAX_ERROR_CHARS))
    };
    let error = if error.is_empty() { error } else { format!("\"{error}\"") };
    let since = units::ago(&task.status.timestamp, now).to_lowercase();
    let is_paused = task.status.state == "running"
        && PauseReason::from_message(&task.status.message) == Some(PauseReason::User);
    let state = if is_paused { "paused" } else { &task.status.state };
    let ports = task.status.port_status.as_ref().and_then(|status| status.ports.as_deref());
    OutputRow::default()
        .with("ID", id)
        .with("Name", name)
        .with("Image", image)
        .with("Node", node)
        .with("DesiredState", capital(&task.desired_state))
        .with("CurrentState", format!("{} {since}", capital(state)))
        .with("Error", error)
        .with("Ports", ports.map(task_ports).unwrap_or_default())
}

/// Returns the row of a sidecar or init container, which is shown below the row of its task.
fn auxiliary_container_row(
    task: &reply::ApiTask,
    it: &AuxiliarySpec,
    task_name: &str,
) -> OutputRow {
    let is_blamed = task.status.err.contains(&format!("{}: ", it.name));
    let state = match (task.status.state.as_str(), it.role) {
        _ if is_blamed => "Failed",
        ("running", AuxiliaryRole::Beside) => "Running",
        ("running", AuxiliaryRole::Init) => "Complete",
        _ => "",
    };
    OutputRow::default()
        .with("ID", "")
        .with("Name", format!("{task_name}/{}", it.name))
        .with("Image", without_digest(&it.container_spec.image))
        .with("Node", "")
        .with("DesiredState", "")
        .with("CurrentState", state)
        .with("Error", "")
        .with("Ports", "")
}

/// Returns an image reference without its `@sha256:…` suffix.
pub(crate) fn without_digest(image: &str) -> &str {
    image.split_once('@').map_or(image, |(name, _)| name)
}

fn task_ports(ports: &[PortConfig]) -> String {
    let texts: Vec<String> = ports
        .iter()
        .map(|port| {
            let protocol = port.protocol.as_str();
            format!("*:{}->{}/{protocol}", port.published_port, port.target_port)
        })
        .collect();
    texts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_and_ports() {
        assert_eq!(without_digest("busybox:latest@sha256:ab"), "busybox:latest");
        assert_eq!(without_digest("busybox"), "busybox");
        let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
        assert_eq!(task_ports(&[port.clone(), port]), "*:8080->80/tcp,*:8080->80/tcp");
    }
}
