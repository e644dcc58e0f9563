//! `swarm join-token`, `update`, `unlock`, `unlock-key`.

use anyhow::{Context, bail};
use clap::{Args, ValueEnum};
use serde_json::json;
use swarm_client::engine_api::secrets_and_configs::SecretOrConfigKind;
use swarm_client::reply;
use swarm_console::unlock_key::{print_unlock_command, read_unlock_key};
use swarm_domain::Nanos;
use swarm_domain::access::swarm_api::{ENGINE, NODE};
use swarm_domain::cluster::{ClusterSpec, DispatcherSpec};
use swarm_domain::route::ProxySpec;
use swarm_domain::service::placement::labels::PLACEMENT;
use swarm_values::{UsageError, number};

use super::acme::AcmeFlags;
use crate::command_context::CommandContext;
use crate::os;
use crate::text::report::ReportArgs;

/// The role of the nodes that join with a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum JoinRole {
    /// A node that only runs tasks.
    Worker,
    /// A node that also stores the cluster state and manages the swarm.
    Manager,
}

/// Settings of the cluster that `init` and `update` share.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ClusterSpecFlags {
    /// Task history retention limit: terminated tasks kept per slot (default 5)
    #[arg(long, value_name = "COUNT")]
    task_history_limit: Option<i64>,
    /// Validity period for node certificates (ns|us|ms|s|m|h) (default 2160h)
    #[arg(long, value_name = "DURATION", value_parser = number::duration)]
    cert_expiry: Option<Nanos>,
    /// How long after expiry a node that was offline may still renew its certificate; 0s to disallow (default 2160h)
    #[arg(long, value_name = "DURATION", value_parser = number::duration)]
    cert_grace: Option<Nanos>,
    #[command(flatten)]
    acme: AcmeFlags,
    /// Trusted proxies in front of the reverse proxy, whose X-Forwarded-For header is accepted (comma-separated addresses
    /// or CIDR ranges; empty for none)
    #[arg(long, value_name = "RANGES", value_parser = ranges)]
    trusted_proxies: Option<IpRangeList>,
    /// Load balancers that connect to the reverse proxy with the PROXY protocol (comma-separated addresses or CIDR
    /// ranges; empty for none)
    #[arg(long, value_name = "RANGES", value_parser = ranges)]
    proxy_protocol: Option<IpRangeList>,
    /// Write the reverse proxy's access log to each node's log (true|false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    access_log: Option<bool>,
    /// Config with a custom error page for the reverse proxy; empty for the default pages
    #[arg(long, value_name = "CONFIG")]
    front_page: Option<String>,
    /// Default placement strategy: spread (least loaded node first) or pack (most loaded first); a service's label
    /// swarm.placement overrides it
    #[arg(long, value_name = "WORD", value_parser = ["spread", "pack"])]
    placement: Option<String>,
    /// Automatically move tasks to less loaded nodes, as `swarm rebalance` does (true|false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    rebalance: Option<bool>,
    /// Encrypt the traffic of all networks between nodes (true|false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    encrypt: Option<bool>,
    /// Block tasks from cloud metadata services and the hosts' administration ports, unless `swarm network allow` permits
    /// it (true|false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    guard_hosts: Option<bool>,
    /// Block tasks from the programs on their own host, unless `swarm network allow` permits it (true|false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    guard_own_host: Option<bool>,
    /// Serve published ports and routes only on nodes that meet this constraint, such as node.labels.ingress==true;
    /// repeatable, and "" for all nodes (default all nodes)
    #[arg(long, value_name = "CONSTRAINT")]
    ingress_constraint: Vec<String>,
    /// Allow root on workers to read the swarm's state, except secrets, through the local socket (true|false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    worker_reads: Option<bool>,
    /// What new containers get when they mount /var/run/docker.sock: their node's API as in Docker Swarm, the swarm's API
    /// with a role, or only the engine (default node)
    #[arg(long, value_name = "ACCESS", value_parser = [NODE, "viewer", "deployer", "operator", ENGINE])]
    socket_mounts: Option<String>,
    /// Remove unused images and anonymous volumes from nodes whose disk usage exceeds this percentage; 0 to disable
    /// (default 0)
    #[arg(long, value_name = "PERCENT")]
    clean_above: Option<u32>,
    /// A node is down after three such periods without a heartbeat, such as 5s; 0: the default, about 2 s in all
    #[arg(long, value_name = "DURATION", value_parser = number::duration)]
    dispatcher_heartbeat: Option<Nanos>,
    /// Number of log entries between Raft snapshots; stored for compatibility with Docker, but has no effect
    #[arg(long, value_name = "COUNT", hide = true)]
    snapshot_interval: Option<u64>,
    /// Number of additional Raft snapshots to retain; stored for compatibility with Docker, but has no effect
    #[arg(long, value_name = "COUNT", hide = true)]
    max_snapshots: Option<u64>,
}

impl ClusterSpecFlags {
    /// Writes the flags that the user gave into the cluster's spec.
    pub(crate) fn apply(&self, spec: &mut ClusterSpec) {
        if let Some(limit) = self.task_history_limit {
            spec.orchestration.task_history_retention_limit = limit;
        }
        if let Some(expiry) = self.cert_expiry {
            spec.ca.node_cert_expiry = expiry;
        }
        if self.cert_grace.is_some() {
            spec.ca.renewal_grace = self.cert_grace;
        }
        self.acme.apply(spec);
        if let Some(IpRangeList(trusted)) = &self.trusted_proxies {
            spec.front.get_or_insert_default().trusted_proxies.clone_from(trusted);
        }
        if let Some(IpRangeList(balancers)) = &self.proxy_protocol {
            spec.front.get_or_insert_default().proxy_protocol.clone_from(balancers);
        }
        if let Some(access_log) = self.access_log {
            spec.front.get_or_insert_default().access_log = access_log;
        }
        if let Some(page) = &self.front_page {
            spec.front.get_or_insert_default().page.clone_from(page);
        }
        if let Some(placement) = &self.placement {
            spec.labels.insert(PLACEMENT.to_owned(), placement.clone());
        }
        if let Some(setting) = &self.socket_mounts {
            spec.set_socket_mounts(setting);
        }
        if let Some(rebalance) = self.rebalance {
            spec.set_rebalance(rebalance);
        }
        spec.encrypt_networks = self.encrypt.or(spec.encrypt_networks);
        spec.guard_hosts = self.guard_hosts.or(spec.guard_hosts);
        spec.guard_own_host = self.guard_own_host.or(spec.guard_own_host);
        if !self.ingress_constraint.is_empty() {
            let given = self.ingress_constraint.iter().filter(|it| !it.is_empty());
            spec.ingress_constraints = Some(given.cloned().collect());
        }
        spec.worker_reads = self.worker_reads.or(spec.worker_reads);
        if self.clean_above.is_some() {
            spec.clean_above = self.clean_above;
        }
        if let Some(period) = self.dispatcher_heartbeat {
            // 0 is sent as it is: the default's five seconds would count as a choice.
            spec.dispatcher =
                DispatcherSpec { heartbeat_period: period, ..DispatcherSpec::chosen(period) };
        }
        if let Some(interval) = self.snapshot_interval {
            spec.raft.insert("SnapshotInterval".to_owned(), interval.into());
        }
        if let Some(count) = self.max_snapshots {
            spec.raft.insert("KeepOldSnapshots".to_owned(), count.into());
        }
    }

    /// Warns about the cluster settings that are stored only for compatibility with Docker and have no effect, if the
    /// user has just set one of them.
    pub(crate) fn warn(&self, ctx: &mut CommandContext, spec: &ClusterSpec) -> anyhow::Result<()> {
        let raft = self.snapshot_interval.or(self.max_snapshots);
        if self.dispatcher_heartbeat.is_some() || raft.is_some() {
            for text in spec.without_effect() {
                ctx.out.note(format_args!("WARNING: {text}"))?;
            }
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.task_history_limit.is_none()
            && self.cert_expiry.is_none()
            && self.cert_grace.is_none()
            && self.acme.is_empty()
            && self.trusted_proxies.is_none()
            && self.proxy_protocol.is_none()
            && self.access_log.is_none()
            && self.front_page.is_none()
            && self.placement.is_none()
            && self.rebalance.is_none()
            && self.encrypt.is_none()
            && self.guard_hosts.is_none()
            && self.guard_own_host.is_none()
            && self.ingress_constraint.is_empty()
            && self.worker_reads.is_none()
            && self.socket_mounts.is_none()
            && self.clean_above.is_none()
            && self.dispatcher_heartbeat.is_none()
            && self.snapshot_interval.is_none()
            && self.max_snapshots.is_none()
    }
}

/// A list of IP addresses and CIDR ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
struct IpRangeList(Vec<String>);

/// Parses a comma-separated list of IP addresses and CIDR ranges.
fn ranges(text: &str) -> Result<IpRangeList, String> {
    let words = text.split([',', ' ']).filter(|word| !word.is_empty());
    let trusted_proxies: Vec<String> = words.map(str::to_owned).collect();
    let spec = ProxySpec { trusted_proxies, ..ProxySpec::default() };
    spec.check().map_err(|(_, reason)| reason)?;
    Ok(IpRangeList(spec.trusted_proxies))
}

/// The arguments of `swarm join-token`, which prints or rotates the token with which nodes join the swarm.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm join-token worker              print the command that adds a worker
  swarm join-token -q manager          print only the token, for scripts
  swarm join-token --rotate worker     replace the token; the old one stops working")]
pub(crate) struct JoinTokenArgs {
    /// Role of the joining nodes
    #[arg(value_enum, ignore_case = true)]
    role: JoinRole,
    /// Rotate join token
    #[arg(long)]
    rotate: bool,
    /// Print only the token
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    report: ReportArgs,
}

/// The arguments of `swarm update`, which changes cluster-wide settings.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm update --task-history-limit 2
  swarm update --autolock              require an unlock key when a manager starts
  swarm update --cert-expiry 720h
  swarm update --encrypt               encrypt all network traffic between nodes
  swarm update --worker-reads          allow reads such as `swarm service ls` on workers
  swarm update --acme-server https://ca.internal/acme/acme/directory    use a private ACME CA")]
pub(crate) struct SwarmUpdateArgs {
    /// Change manager autolocking setting (true|false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    autolock: Option<bool>,
    /// CSI plugins whose detach ends a node's access, so that their volumes may leave a node that is
    /// down (comma-separated; empty for none)
    #[arg(long, value_name = "PLUGINS")]
    fencing_csi_plugins: Option<String>,
    #[command(flatten)]
    spec: ClusterSpecFlags,
}

/// The arguments of `swarm unlock-key`, which prints or rotates the key that unlocks autolocked managers.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm unlock-key
  swarm unlock-key -q > key.txt
  swarm unlock-key --rotate")]
pub(crate) struct UnlockKeyArgs {
    /// Rotate unlock key
    #[arg(long)]
    rotate: bool,
    /// Print only the key
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    report: ReportArgs,
}

/// The arguments of `swarm unlock`, which unlocks an autolocked manager after a restart.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm unlock                read the key from the first line of standard input
  swarm unlock < key.txt")]
pub(crate) struct UnlockArgs {}

impl JoinTokenArgs {
    /// Prints a join token, or the `swarm join` command that uses it.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        ctx.client.require_admin("join-token").await?;
        let is_for_script = self.quiet || self.report.format().is_some();
        if self.rotate {
            let cluster = ctx.client.inspect_swarm().await?;
            let rotated = match self.role {
                JoinRole::Worker => "rotateWorkerToken",
                JoinRole::Manager => "rotateManagerToken",
            };
            update(ctx, &cluster, &cluster.spec, Some(rotated)).await?;
            if !is_for_script {
                let role = role_name(self.role);
                ctx.out.text(format_args!("Successfully rotated {role} join token.\n\n"))?;
            }
        }
        if is_for_script {
            let cluster = ctx.client.inspect_swarm_with_join_tokens().await?;
            let token = token(&cluster, self.role);
            let fields = json!({"Role": role_name(self.role), "Token": token});
            return self.report.print(&mut ctx.out, &fields, || format!("{token}\n"));
        }
        let info = ctx.client.system_info().await?;
        print_join_command(ctx, &info.swarm.node_id, self.role).await
    }
}

const fn role_name(role: JoinRole) -> &'static str {
    match role {
        JoinRole::Worker => "worker",
        JoinRole::Manager => "manager",
    }
}

fn token(cluster: &reply::ApiCluster, role: JoinRole) -> &str {
    match role {
        JoinRole::Worker => &cluster.join_tokens.worker,
        JoinRole::Manager => &cluster.join_tokens.manager,
    }
}

/// Replaces the spec of the cluster, and rotates a token or key if requested.
pub(crate) async fn update(
    ctx: &CommandContext,
    cluster: &reply::ApiCluster,
    spec: &ClusterSpec,
    rotate: Option<&str>,
) -> anyhow::Result<()> {
    ctx.client.update_swarm(cluster.version, spec, rotate).await
}

/// Prints the command that joins a new node to the swarm.
pub(crate) async fn print_join_command(
    ctx: &mut CommandContext,
    node: &str,
    role: JoinRole,
) -> anyhow::Result<()> {
    let node = ctx.client.inspect_node(node).await?;
    let Some(manager) = node.manager_status else {
        bail!("this node is not a manager: run the command on a manager");
    };
    let cluster = ctx.client.inspect_swarm_with_join_tokens().await?;
    let token = token(&cluster, role);
    let role = role_name(role);
    ctx.out.text(format_args!(
        "To add a {role} to this swarm, run the following command:\n\n    \
         swarm join --token {token} {}\n\n",
        manager.addr
    ))?;
    Ok(())
}

impl SwarmUpdateArgs {
    /// Changes settings of the cluster.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if self.autolock.is_none() && self.fencing_csi_plugins.is_none() && self.spec.is_empty() {
            let text = "nothing to update: specify at least one setting, such as `swarm update \
                 --autolock`; see --help";
            bail!(UsageError(text.to_owned()));
        }
        let cluster = ctx.client.inspect_swarm().await?;
        let was_locked = cluster.spec.encryption_config.auto_lock_managers;
        let mut spec = cluster.spec.clone();
        if let Some(page) = self.spec.front_page.as_deref().filter(|it| !it.is_empty()) {
            // The request fails if the config does not exist.
            ctx.client.inspect_payload_raw(SecretOrConfigKind::Config, page).await?;
        }
        self.spec.apply(&mut spec);
        if let Some(autolock) = self.autolock {
            spec.encryption_config.auto_lock_managers = autolock;
        }
        if let Some(names) = &self.fencing_csi_plugins {
            let names = names.split([',', ' ']).filter(|it| !it.is_empty());
            spec.fencing_csi_plugins = Some(names.map(str::to_owned).collect());
        }
        let locks = spec.encryption_config.auto_lock_managers && !was_locked;
        update(ctx, &cluster, &spec, None).await?;
        ctx.out.line("Swarm updated.")?;
        self.spec.warn(ctx, &spec)?;
        if locks {
            let key = ctx.client.swarm_unlock_key().await?;
            print_unlock_command(ctx, &key.unlock_key)?;
        }
        Ok(())
    }
}

impl UnlockKeyArgs {
    /// Prints the unlock key.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let is_for_script = self.quiet || self.report.format().is_some();
        if self.rotate {
            let cluster = ctx.client.inspect_swarm().await?;
            if !cluster.spec.encryption_config.auto_lock_managers {
                bail!("cannot rotate because autolock is not turned on");
            }
            update(ctx, &cluster, &cluster.spec, Some("rotateManagerUnlockKey")).await?;
            if !is_for_script {
                ctx.out.text("Successfully rotated manager unlock key.\n\n")?;
            }
        }
        let key = ctx.client.swarm_unlock_key().await.context("could not fetch unlock key")?;
        if key.unlock_key.is_empty() {
            bail!("no unlock key is set");
        }
        if is_for_script {
            let key = &key.unlock_key;
            return self
                .report
                .print(&mut ctx.out, &json!({"UnlockKey": key}), || format!("{key}\n"));
        }
        print_unlock_command(ctx, &key.unlock_key)
    }
}

impl UnlockArgs {
    /// Unlocks this manager.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let info = ctx.client.system_info().await?;
        match info.swarm.local_node_state.as_str() {
            "inactive" => bail!("This node is not part of a swarm"),
            // A manager that is starting may turn out to be locked.
            "locked" | "pending" => {}
            _ => bail!("swarm is not locked"),
        }
        let key = read_unlock_key("Please enter unlock key: ", &mut ctx.out).await?;
        tokio::select! {
            unlocked = ctx.client.unlock_swarm(&key) => unlocked,
            () = os::interrupted() => bail!("interrupted; run `swarm info` to check whether the swarm is unlocked"),
        }
    }
}
