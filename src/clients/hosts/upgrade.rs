//! `swarm upgrade`: replaces the program on all nodes over SSH, a few at a time, and restores it on a node that fails.

use std::num::NonZeroUsize;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use futures::future::join_all;
use swarm_api_types::status::StatusResponse;
use swarm_client::address::SshTarget;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::ApiNode;
use swarm_client::{Client, combine_failures};
use swarm_console::command_context::{CommandContext, OutputStreams};
use swarm_console::os;
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::connectivity::abbreviated_list;
use swarm_domain::{Format, Nanos};
use swarm_values::UsageError;

use super::facts::{DaemonSupervisor, ProgramOrigin};
use super::program::{HostSetupOptions, NodePrograms};
use super::survey::{self, SurveyedHost};
use super::upgrade_plan::{UpgradeRank, batch_sizes, check_host, quorum_obstacle};
use super::upload::{ProgramUpload, upload_all};
use super::{
    check_node_ready, not_ready_reason, record_address, recorded_address, refuse_obstacles,
    retry_until,
};

/// The name under which a host keeps the program that it ran before the upgrade, beside the new one.
const PREVIOUS_PROGRAM_NAME: &str = ".swarm-previous";
/// How long a restarted node is left running before its health is checked a second time. It exceeds the time after which
/// the leader marks an unresponsive node as down.
const SETTLE_TIME: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct UpgradeRequest {
    /// The SSH addresses that the user has given, each with its node's name or ID.
    pub addresses: Vec<(String, SshTarget)>,
    /// The nodes that are left out.
    pub skip: Vec<String>,
    /// The number of workers that are upgraded at a time, after the first.
    pub batch_size: NonZeroUsize,
    /// How long a node may take to become healthy after its restart.
    pub timeout: Nanos,
    pub setup: HostSetupOptions,
}

fn is_named(node: &ApiNode, name: &str) -> bool {
    node.id == name || node.description.machine.hostname == name
}

struct CheckedNode {
    node: ApiNode,
    host: SurveyedHost,
    /// The supervisor that restarts the node's daemon; `None` if the node runs the new program already.
    supervisor: Option<DaemonSupervisor>,
}

#[derive(Clone, Copy)]
struct NodeUpgrade<'a> {
    node: &'a ApiNode,
    upload: ProgramUpload<'a>,
    supervisor: DaemonSupervisor,
}

/// What the restart of a node needs to know about the cluster.
struct RestartContext<'a> {
    cluster: &'a Client,
    /// The key that unlocks a restarted manager; empty unless the cluster uses autolock.
    unlock_key: &'a str,
    timeout: Duration,
}

impl UpgradeRequest {
    /// Upgrades the nodes that run another program than the given one.
    pub async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let (nodes, programs) = self.check(ctx).await?;
        let upgrades: Vec<_> = nodes.iter().filter_map(|it| it.upgrade(&programs)).collect();
        let batches = self.batches(&upgrades);
        for (number, batch) in batches.iter().enumerate() {
            let names: Vec<_> = batch.iter().map(NodeUpgrade::describe).collect();
            ctx.out.line(format_args!("  {}. {}", number + 1, names.join(", ")))?;
        }
        note_packaged_nodes(&upgrades, &mut ctx.out)?;
        if !self.setup.dry_run {
            for CheckedNode { node, host, .. } in &nodes {
                record_address(&ctx.client, &node.id, &host.session.target, |_| {}).await?;
            }
        }
        if upgrades.is_empty() {
            return Ok(ctx.out.line("All checked nodes run this program already.")?);
        }
        if self.setup.dry_run {
            return Ok(ctx
                .out
                .line("Dry run: nothing was changed. Versions are compared after the upload.")?);
        }
        upload_and_refuse_downgrades(&upgrades, &mut ctx.out).await?;
        let mut unlock_key = String::new();
        if ctx.client.inspect_swarm().await?.spec.encryption_config.auto_lock_managers {
            unlock_key = ctx.client.swarm_unlock_key().await?.unlock_key;
        }
        back_up(&nodes, &unlock_key, &mut ctx.out).await?;
        let context = RestartContext {
            cluster: &ctx.client,
            unlock_key: &unlock_key,
            timeout: Duration::from_nanos(self.timeout.0),
        };
        for batch in batches {
            upgrade_batch(batch, &context, &mut ctx.out).await?;
        }
        Ok(ctx.out.line(format_args!(
            "Upgrade complete. Nodes upgraded: {}. See `swarm status`.",
            upgrades.len()
        ))?)
    }

    fn batches<'a, 'b>(&self, mut upgrades: &'a [NodeUpgrade<'b>]) -> Vec<&'a [NodeUpgrade<'b>]> {
        let ranks: Vec<_> = upgrades.iter().map(|it| UpgradeRank::of(it.node)).collect();
        let sizes = batch_sizes(&ranks, self.batch_size.get());
        sizes.into_iter().filter_map(|size| upgrades.split_off(..size)).collect()
    }

    /// Checks the cluster and all hosts, and returns the nodes in the order of the upgrade.
    async fn check(
        &self,
        ctx: &mut CommandContext,
    ) -> anyhow::Result<(Vec<CheckedNode>, NodePrograms)> {
        let mut nodes = ctx.client.list_nodes(&FilterArgs::default()).await?;
        nodes.dyn_sort_by_key(|node| {
            (UpgradeRank::of(node), node.description.machine.hostname.clone())
        });
        let mut named = self.skip.iter().chain(self.addresses.iter().map(|(name, _)| name));
        if let Some(unknown) = named.find(|name| !nodes.iter().any(|node| is_named(node, name))) {
            bail!(UsageError(format!("node {unknown} not found: see `swarm node ls`")));
        }
        let mut obstacles = check_cluster(ctx).await?;
        let (mut reachable, mut targets) = (Vec::new(), Vec::new());
        for node in
            nodes.into_iter().filter(|node| !self.skip.iter().any(|name| is_named(node, name)))
        {
            match self.address_of(&node) {
                Ok(target) => {
                    reachable.push(node);
                    targets.push(target);
                }
                Err(reason) => {
                    obstacles.push(format!("{}: {reason}", node.description.machine.hostname))
                }
            }
        }
        ctx.out.line("Checking the nodes over SSH")?;
        let surveyed = survey::survey(&targets, &mut ctx.out).await?;
        let architectures: Vec<_> =
            surveyed.iter().flatten().map(|it| it.facts.architecture.as_str()).collect();
        let programs = NodePrograms::find(&self.setup, architectures, &mut ctx.out).await;
        let mut checked = Vec::new();
        for (node, host) in reachable.into_iter().zip(surveyed) {
            let result = host.map_err(|error| format!("{error:#}")).and_then(|host| {
                let program = programs.get(&host.facts.architecture)?;
                Ok((check_host(&node.id, &host.facts, host.membership.as_ref(), program)?, host))
            });
            match result {
                Ok((supervisor, host)) => checked.push(CheckedNode { node, host, supervisor }),
                Err(reason) => {
                    obstacles.push(format!("{}: {reason}", node.description.machine.hostname))
                }
            }
        }
        refuse_obstacles(&obstacles)?;
        Ok((checked, programs))
    }

    /// Returns the SSH address of a node that can be upgraded, or the obstacle.
    fn address_of(&self, node: &ApiNode) -> Result<SshTarget, String> {
        if let Some(reason) = not_ready_reason(node) {
            return Err(format!("{reason}: repair the node, or leave it out with --skip"));
        }
        let given = self.addresses.iter().rfind(|(name, _)| is_named(node, name));
        let recorded =
            || recorded_address(node).unwrap_or_else(|| Err("it was not recorded".to_owned()));
        given.map_or_else(recorded, |(_, target)| Ok(target.clone())).map_err(|reason| {
            let name = &node.description.machine.hostname;
            format!(
                "the node has no usable SSH address ({reason}): pass --ssh {name}=ssh://USER@HOST"
            )
        })
    }
}

impl CheckedNode {
    fn upgrade<'a>(&'a self, programs: &'a NodePrograms) -> Option<NodeUpgrade<'a>> {
        let program = programs.get(&self.host.facts.architecture).ok()?;
        let upload = ProgramUpload { host: &self.host, program };
        Some(NodeUpgrade { node: &self.node, upload, supervisor: self.supervisor? })
    }
}

/// Tells the user what an upgrade means for the nodes that were installed from the package.
fn note_packaged_nodes(
    upgrades: &[NodeUpgrade<'_>],
    out: &mut OutputStreams,
) -> std::io::Result<()> {
    let packaged = upgrades
        .iter()
        .filter(|it| it.upload.host.facts.installation.origin == ProgramOrigin::Package);
    let names: Vec<_> = packaged.map(|it| it.name().to_owned()).collect();
    if names.is_empty() {
        return Ok(());
    }
    out.note(format_args!(
        "On {}, the program of the package swarm-node is replaced. Its version and manual stay until you install a newer package.",
        abbreviated_list(&names)
    ))
}

/// Returns the obstacles of the cluster as a whole, and warns about its other problems.
async fn check_cluster(ctx: &mut CommandContext) -> anyhow::Result<Vec<String>> {
    let status: StatusResponse = serde_json::from_slice(&ctx.client.status_raw().await?)?;
    if let Some(format) = status.raft.as_ref().map(|it| Format::reported(it.format))
        && let Err(skipped) = format.check_supported()
    {
        bail!("the cluster version is {}, so nothing was changed: {skipped}", format.version());
    }
    if let Some(reason) = quorum_obstacle(&status) {
        return Ok(vec![reason]);
    }
    if !status.well {
        ctx.out
            .note(format_args!("WARNING: `swarm status` reports a problem: {}", status.verdict))?;
    }
    Ok(Vec::new())
}

/// Uploads the programs. Only a host can tell the release of a program for its architecture, so downgrades are found here.
async fn upload_and_refuse_downgrades(
    upgrades: &[NodeUpgrade<'_>],
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let uploads: Vec<_> = upgrades.iter().map(|it| it.upload).collect();
    let mut obstacles = Vec::new();
    for (upgrade, release) in upgrades.iter().zip(upload_all(&uploads, out).await?) {
        let host = upgrade.upload.host;
        let running = host.facts.installation.daemon.as_ref().map(|daemon| &daemon.release);
        if let Some(running) = running.filter(|running| release.is_older_than(running)) {
            host.session.call(&["discard", &upgrade.upload.path()]).await?;
            obstacles.push(format!(
                "{}: the node runs {running}, which is newer than {release}: use a newer program, or downgrade by hand",
                upgrade.name()
            ));
        }
    }
    refuse_obstacles(&obstacles)
}

/// Writes a backup on a manager's own disk, so that the cluster's secrets stay on its hosts. With autolock, the passphrase is
/// the unlock key, because a key file beside the backup would defeat the lock.
async fn back_up(
    nodes: &[CheckedNode],
    unlock_key: &str,
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let Some(manager) = nodes.iter().rfind(|it| UpgradeRank::of(&it.node) != UpgradeRank::Worker)
    else {
        return Ok(out.note("WARNING: all managers are left out, so no backup is taken")?);
    };
    let (host, name) = (&manager.host, &manager.node.description.machine.hostname);
    let file = host.session.call(&["back_up", &host.facts.installation.program, unlock_key]).await;
    let file =
        file.with_context(|| format!("the backup on {name} failed, so no node was upgraded"))?;
    let passphrase =
        if unlock_key.is_empty() { "in /etc/swarm/backup.key there" } else { "the unlock key" };
    Ok(out.line(format_args!("Backup: {file} on {name}; its passphrase is {passphrase}"))?)
}

async fn upgrade_batch(
    batch: &[NodeUpgrade<'_>],
    context: &RestartContext<'_>,
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let names: Vec<_> = batch.iter().map(NodeUpgrade::name).collect();
    out.line(format_args!("Upgrading {}", names.join(", ")))?;
    let results = join_all(batch.iter().map(|upgrade| upgrade.run(context))).await;
    let mut failures = Vec::new();
    for (name, result) in names.iter().zip(results) {
        match result {
            Ok(()) => out.line(format_args!("{name} is upgraded and healthy"))?,
            Err(error) => failures.push(format!("{name}: {error:#}")),
        }
    }
    if !failures.is_empty() {
        failures.push(
            "The upgrade has stopped; later nodes are unchanged. Repeat the command to continue."
                .to_owned(),
        );
    }
    combine_failures(&failures)
}

impl NodeUpgrade<'_> {
    fn name(&self) -> &str {
        &self.node.description.machine.hostname
    }

    fn describe(&self) -> String {
        let rank = match UpgradeRank::of(self.node) {
            UpgradeRank::Worker => "worker",
            UpgradeRank::Follower => "manager",
            UpgradeRank::Leader => "leader",
        };
        format!("{} ({rank})", self.name())
    }

    async fn run(&self, context: &RestartContext<'_>) -> anyhow::Result<()> {
        let host = self.upload.host;
        if UpgradeRank::of(self.node) != UpgradeRank::Worker {
            // Another manager may have failed since the first check.
            let status: StatusResponse =
                serde_json::from_slice(&context.cluster.status_raw().await?)?;
            if let Some(reason) = quorum_obstacle(&status) {
                bail!(reason);
            }
        }
        let previous = host.beside_program(PREVIOUS_PROGRAM_NAME);
        host.session
            .call(&["keep_running_program", &previous])
            .await
            .context("cannot keep the old program")?;
        let Err(error) = self.switch_to(&self.upload.path(), context).await else { return Ok(()) };
        let log = host.daemon_log(self.supervisor).await;
        let outcome = match self.switch_to(&previous, context).await {
            Ok(()) => "The node has its old program back, and is healthy.".to_owned(),
            Err(error) => format!(
                "Restoring the old program failed as well: {error:#}\nIf {previous} still exists on the host, move it to {} and restart the daemon.",
                host.facts.installation.program
            ),
        };
        Err(anyhow!("the new program failed: {error:#}; {log}\n{outcome}"))
    }

    /// Installs a file as the node's program, restarts the daemon, and waits until the node is healthy and stays so.
    async fn switch_to(&self, file: &str, context: &RestartContext<'_>) -> anyhow::Result<()> {
        let (session, program) =
            (&self.upload.host.session, &self.upload.host.facts.installation.program);
        session.call(&["switch_program", file, program, self.supervisor.as_str()]).await?;
        let stays_healthy = async || {
            self.check_health(context).await?;
            let process = session.call(&["daemon_process"]).await?;
            os::sleep(SETTLE_TIME).await;
            if session.call(&["daemon_process"]).await? != process {
                bail!("the daemon keeps restarting");
            }
            self.check_health(context).await
        };
        retry_until(context.timeout, stays_healthy).await
    }

    /// Fails unless both the node and the cluster regard the node as healthy. Unlocks a locked manager.
    async fn check_health(&self, context: &RestartContext<'_>) -> anyhow::Result<()> {
        let client = &self.upload.host.client;
        let status =
            client.status_raw().await.map_err(|_| anyhow!("the daemon does not respond"))?;
        let status: StatusResponse = serde_json::from_slice(&status)?;
        if status.state == "locked" {
            client.unlock_swarm(context.unlock_key).await?;
        }
        if !status.ready {
            bail!(status.not_ready.unwrap_or(status.verdict));
        }
        check_node_ready(context.cluster, &self.node.id).await
    }
}
