//! `swarm info` and `swarm version`.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use swarm_client::reply;
use swarm_domain::Nanos;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::collections::DynSort as _;

use crate::command_context::CommandContext;
use crate::inspect;
use crate::text::report::ReportArgs;
use crate::text::units;

/// The arguments of `swarm info`, which displays information about this node and its swarm.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm info
  swarm info --format '{{.Swarm.LocalNodeState}}'")]
pub(crate) struct InfoArgs {
    #[command(flatten)]
    report: ReportArgs,
}

/// The arguments of `swarm version`, which shows the client and daemon versions.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm version
  swarm version --format '{{.Client.Version}}'")]
pub(crate) struct VersionArgs {
    #[command(flatten)]
    report: ReportArgs,
}

impl InfoArgs {
    /// Prints information about this node and its cluster.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let raw = ctx.client.system_info_raw().await?;
        let text = String::from_utf8_lossy(&raw).trim().to_owned();
        if let Some(format) = self.report.format() {
            return Ok(ctx.out.line(inspect::format_one(format, &text)?)?);
        }
        let info: reply::SystemInfo = serde_json::from_slice(text.as_bytes())?;
        Ok(ctx.out.text(pretty(&info))?)
    }
}

fn pretty(info: &reply::SystemInfo) -> String {
    let swarm = &info.swarm;
    let mut lines = vec![
        format!("Server Version: {}", info.server_version),
        format!("Swarm: {}", swarm.local_node_state),
    ];
    if matches!(swarm.local_node_state.as_str(), "" | "inactive" | "locked") {
        return lines.join("\n") + "\n";
    }
    lines.push(format!(" NodeID: {}", swarm.node_id));
    if !swarm.error.is_empty() {
        lines.push(format!(" Error: {}", swarm.error));
    }
    lines.push(format!(" Is Manager: {}", swarm.control_available));
    if let Some(cluster) = swarm.cluster.as_ref().filter(|_| swarm.control_available) {
        cluster_lines(swarm, cluster, &mut lines);
    }
    lines.push(format!(" Node Address: {}", swarm.node_addr));
    let mut managers: Vec<&str> =
        swarm.remote_managers.iter().flatten().map(|manager| manager.addr.as_str()).collect();
    managers.dyn_sort();
    if !managers.is_empty() {
        lines.push(" Manager Addresses:".to_owned());
        lines.extend(managers.into_iter().map(|addr| format!("  {addr}")));
    }
    lines.join("\n") + "\n"
}

fn cluster_lines(swarm: &reply::SwarmInfo, cluster: &reply::ClusterInfo, lines: &mut Vec<String>) {
    lines.push(format!(" ClusterID: {}", cluster.id));
    lines.push(format!(" Managers: {}", swarm.managers));
    lines.push(format!(" Nodes: {}", swarm.nodes));
    if let Some(pools) = cluster.default_addr_pool.as_ref().filter(|pools| !pools.is_empty()) {
        lines.push(format!(" Default Address Pool: {}", pools.join("  ")));
        lines.push(format!(" SubnetSize: {}", cluster.subnet_size));
    }
    if cluster.data_path_port > 0 {
        lines.push(format!(" Data Path Port: {}", cluster.data_path_port));
    }
    let limit = cluster.spec.orchestration.task_history_retention_limit;
    let words = |nanos: Nanos| units::human_duration(nanos.duration());
    let exactly =
        |it: Duration| units::go_duration(u64::try_from(it.as_nanos()).unwrap_or(u64::MAX));
    let period = cluster.spec.dispatcher.heartbeat_period.duration();
    let timing = Timing::DEFAULT
        .for_nodes(usize::try_from(swarm.nodes).unwrap_or(usize::MAX))
        .with_heartbeat_period(period);
    lines.extend([
        " Orchestration:".to_owned(),
        format!("  Task History Retention Limit: {limit}"),
        " Dispatcher:".to_owned(),
        format!("  Heartbeat Period: {}", exactly(period.max(timing.agent_heartbeat))),
        format!("  Node Down After: {}", exactly(timing.lease)),
        " CA Configuration:".to_owned(),
        format!("  Expiry Duration: {}", words(cluster.spec.ca.node_cert_expiry)),
        format!(" Autolock Managers: {}", cluster.spec.encryption_config.auto_lock_managers),
        format!(" Root Rotation In Progress: {}", cluster.root_rotation_in_progress),
    ]);
}

impl VersionArgs {
    /// Prints the versions of client and daemon; without a daemon, only the client's.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let client = json!({
            "Version": env!("CARGO_PKG_VERSION"),
            "ApiVersion": "1.41",
            "Os": std::env::consts::OS,
            "Arch": go_architecture(),
        });
        let server = ctx.client.server_version().await;
        if let Some(format) = self.report.format() {
            let server = server.as_ref().ok().cloned().unwrap_or_default();
            let both = json!({ "Client": client, "Server": server }).to_string();
            return Ok(ctx.out.line(inspect::format_one(format, &both)?)?);
        }
        ctx.out.text(section("Client", &client))?;
        match server {
            Ok(server) => {
                // Docker's clients expect the engine's version as the server's version; the daemon
                // is one of the components.
                let parts = server["Components"].as_array().into_iter().flatten();
                let daemon = parts.rev().find(|part| part["Name"] == "Swarm");
                let daemon = daemon.and_then(|it| it["Version"].as_str()).unwrap_or("unknown");
                let engine = section("Server (Docker Engine)", &server);
                Ok(ctx.out.text(format_args!("\nDaemon:\n Version:     {daemon}\n\n{engine}"))?)
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns Go's name (`GOARCH`) for this machine's architecture.
const fn go_architecture() -> &'static str {
    if cfg!(target_arch = "x86_64") {
        "amd64"
    } else if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        std::env::consts::ARCH
    }
}

fn section(title: &str, value: &Value) -> String {
    let member = |name: &str| value.get(name).and_then(Value::as_str).unwrap_or_default();
    format!(
        "{title}:\n Version:     {}\n API version: {}\n OS/Arch:     {}/{}\n",
        member("Version"),
        member("ApiVersion"),
        member("Os"),
        member("Arch")
    )
}
