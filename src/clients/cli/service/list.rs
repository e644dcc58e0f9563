//! `swarm service ls`, `ps` and `inspect`.

use anyhow::bail;
use clap::Args;
use swarm_client::filters::FilterArgs;
use swarm_client::reply;
use swarm_domain::Timestamp;
use swarm_domain::collections::DynSort as _;
use swarm_domain::service::progress::ReplicaCounts;
use swarm_domain::service::{PortConfig, PublishMode};

use super::{pretty, schedule};
use crate::command_context::CommandContext;
use crate::inspect::InspectResults;
use crate::task::tasks::{self, PsArgs, without_digest};
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

/// The arguments of `swarm service inspect`, which displays detailed information on services.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service inspect --pretty web
  swarm service inspect --format '{{json .Spec.TaskTemplate.ContainerSpec.Env}}' web")]
pub(crate) struct ServiceInspectArgs {
    /// Service names or IDs
    #[arg(value_name = "SERVICE", required = true)]
    services: Vec<String>,
    /// Output format: 'json', or a Go template such as '{{.Spec.Name}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
}

const SERVICE_TABLE: TableLayout = TableLayout {
    template: "{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}\t{{.Digest}}",
    headings: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Mode", "MODE"),
        ("Replicas", "REPLICAS"),
        ("Image", "IMAGE"),
        ("Ports", "PORTS"),
        ("Digest", "DIGEST"),
        ("CreatedAt", "CREATED"),
        ("Labels", "LABELS"),
    ],
};

const SERVICE_LIST: ListDefinition = ListDefinition {
    table: SERVICE_TABLE,
    identifier: "{{.ID}}",
    filters: &[
        ("id", FilterMatch::Daemon),
        ("label", FilterMatch::Daemon),
        ("mode", FilterMatch::Daemon),
        ("name", FilterMatch::Daemon),
        ("runtime", FilterMatch::Daemon),
    ],
};

/// A service that is reduced to its row as soon as it is parsed: a whole one takes several kilobytes.
#[derive(serde::Deserialize)]
#[serde(from = "reply::ApiService")]
struct ListedService {
    name: String,
    row: OutputRow,
}

impl From<reply::ApiService> for ListedService {
    fn from(service: reply::ApiService) -> Self {
        Self { row: row(&service, crate::os::now()), name: service.spec.name }
    }
}

/// Lists services.
pub(crate) async fn list(ctx: &mut CommandContext, args: &ListArgs) -> anyhow::Result<()> {
    let query = args.preferring_format().query(SERVICE_LIST)?;
    let mut services: Vec<ListedService> =
        ctx.client.list_service_summaries(&query.daemon_filters()).await?;
    services.dyn_sort_by(|a, b| a.name.cmp(&b.name));
    query.print(&mut ctx.out, services.into_iter().map(|it| it.row))
}

fn row(service: &reply::ApiService, now: Timestamp) -> OutputRow {
    let spec = &service.spec;
    let progress =
        || service.progress.clone().unwrap_or_else(|| progress_from_task_counts(service));
    let mut replicas = schedule::run_summary(service, now).unwrap_or_else(progress);
    let most = spec.task_template.placement.as_ref().map_or(0, |placement| placement.max_replicas);
    if most > 0 && !spec.mode.is_per_node() {
        replicas.push_str(&format!(" (max {most} per node)"));
    }
    let endpoint = spec.endpoint_spec.as_ref().map(|endpoint| endpoint.ports.as_slice());
    let ports = service.endpoint.ports.as_deref().or(endpoint).unwrap_or_default();
    OutputRow::default()
        .with("ID", units::short_id(&service.id))
        .with("Name", spec.name.as_str())
        .with("Mode", spec.mode.as_str().replace('-', " "))
        .with("Replicas", replicas)
        .with("Image", without_digest(&spec.task_template.container_spec.image))
        .with("Ports", format_ports(ports))
        .with("Digest", digest(&spec.task_template.container_spec.image))
        .with("CreatedAt", service.created_at.as_str())
        .with_labels(&spec.labels)
}

/// Formats a service's progress from Docker's task counts, for a daemon that sends no text for it.
fn progress_from_task_counts(service: &reply::ApiService) -> String {
    let status = service.service_status.clone().unwrap_or_default();
    let (running, wanted) = (status.running_tasks, status.desired_tasks);
    let (completed, is_job) = (status.completed_tasks, service.spec.mode.is_job());
    let total = service.spec.mode.extent().map_or(wanted + completed, |it| it.total);
    let completed = if is_job { completed } else { 0 };
    ReplicaCounts { running, wanted, completed, stopped: 0, total, is_job }.to_string()
}

/// Returns the short form of an image's digest, or an empty string if the reference has only a tag.
fn digest(image: &str) -> &str {
    let digest = image.split_once('@').map_or("", |(_, digest)| digest);
    units::short_id(digest.split_once(':').map_or(digest, |(_, hex)| hex))
}

/// Formats published ports as Docker does. Ports in host mode, which Docker omits here, are listed with the suffix
/// `(host)`.
fn format_ports(ports: &[PortConfig]) -> String {
    let texts: Vec<String> = ports
        .iter()
        .map(|port| {
            let (from, to) = (port.published_port, port.target_port);
            let protocol = port.protocol.as_str();
            match port.publish_mode {
                PublishMode::Ingress => format!("*:{from}->{to}/{protocol}"),
                PublishMode::Host if from == 0 => format!("{to}/{protocol} (host)"),
                PublishMode::Host => format!("{from}->{to}/{protocol} (host)"),
            }
        })
        .collect();
    texts.join(", ")
}

/// Lists the tasks of services.
pub(super) async fn ps(
    ctx: &mut CommandContext,
    names: &[String],
    args: &PsArgs,
) -> anyhow::Result<()> {
    let mut found = Vec::new();
    let mut missing = Vec::new();
    for name in names {
        match ctx.client.inspect_service(name).await {
            Ok(service) => {
                let filters = args.filters(&ctx.client).await?.with("service", &service.id);
                let tasks = ctx.client.list_tasks(&filters).await?;
                found.extend(tasks);
            }
            Err(error) if swarm_client::is_not_found(&error) => {
                missing.push(format!("no such service: {name}"));
            }
            Err(error) => return Err(error),
        }
    }
    if missing.len() < names.len() {
        tasks::print(ctx, found, args).await?;
    }
    if missing.is_empty() { Ok(()) } else { bail!("{}", missing.join("\n")) }
}

impl ServiceInspectArgs {
    /// Prints detailed information on the named services.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let mut found = InspectResults::default();
        for name in &self.services {
            found.add(ctx.client.inspect_service_raw(name).await)?;
        }
        if !self.pretty {
            found.print(&mut ctx.out, self.format.as_deref())?;
            return found.end();
        }
        for object in &found.objects {
            let mut service: reply::ApiService = serde_json::from_slice(object.as_bytes())?;
            resolve_network_names(ctx, &mut service).await?;
            ctx.out.text(pretty::service(&service, crate::os::now()))?;
        }
        found.end()
    }
}

/// Replaces network IDs with network names.
async fn resolve_network_names(
    ctx: &CommandContext,
    service: &mut reply::ApiService,
) -> anyhow::Result<()> {
    let networks = &mut service.spec.task_template.networks;
    if networks.is_empty() {
        return Ok(());
    }
    let known = ctx.client.list_networks(&FilterArgs::default()).await?;
    for network in networks {
        if let Some(found) = known.iter().find(|known| known.id == network.target) {
            network.target.clone_from(&found.name);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_show_their_publish_mode() {
        let ports: Vec<PortConfig> = serde_json::from_str(
            r#"[{"TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress"},
                {"TargetPort":81,"PublishedPort":8081,"PublishMode":"host","Protocol":"udp"}]"#,
        )
        .unwrap();
        assert_eq!(format_ports(&ports), "*:8080->80/tcp, 8081->81/udp (host)");
    }

    #[test]
    fn digests_are_short_and_may_be_unknown() {
        assert_eq!(digest("a:1@sha256:0123456789abcdef"), "0123456789ab");
        assert_eq!(digest("a:1"), "");
    }
}
