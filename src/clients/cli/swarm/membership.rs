//! `swarm init`, `swarm join`, `swarm leave`.

use clap::{Args, ValueEnum};
use swarm_api_types::membership::SwarmInitBody;
use swarm_client::address::SshTarget;
use swarm_client::observer::note_if_slow;
use swarm_console::unlock_key::print_unlock_command;
use swarm_domain::SpecPolicy;
use swarm_domain::cluster::ClusterSpec;
use swarm_hosts::{InitRequest, NODE_PORT, PreparedHost};

use super::admin::{self, ClusterSpecFlags};
use super::start;
use crate::command_context::CommandContext;
use crate::hosts::{NodeAddressFlags, NodeSetupFlags};

/// The default UDP port for overlay network traffic.
const DEFAULT_DATA_PATH_PORT: u16 = 4789;
/// The default prefix length of a network's subnet.
const DEFAULT_SUBNET_PREFIX_LENGTH: u8 = 24;

/// The initial security policy of a new swarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum InitialSecurityPolicy {
    /// Allow all host access, as Docker Swarm does.
    Everything,
    /// Refuse host mounts, devices and other privileged options, unless `swarm policy allow` permits them.
    Restricted,
}

/// The arguments of `swarm init`, which creates a swarm with this node as its first manager.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm init ssh://root@host-1                   install swarm on that host, and use it from here
  swarm init                                     on this host, if it has a single network address
  swarm init --advertise-addr 10.0.0.1           choose the address that other nodes use
  swarm init --advertise-addr eth1 --autolock    choose by interface; require an unlock key
  swarm init --default-addr-pool 10.20.0.0/16    allocate container addresses from this range
  swarm init --policy restricted                 refuse privileged options unless allowed

With an SSH address, checks the host, installs Docker Engine if it is missing, uploads this program,
and makes the new swarm the current context. The other flags then apply to that host.

Otherwise starts the daemon if it is not running: through the systemd unit if one is installed, or
as a background process that logs to daemon.log in the state directory.")]
pub(crate) struct InitArgs {
    /// Host on which to install swarm and create the swarm [default: this machine]
    #[arg(value_name = "ssh://[USER@]HOST[:PORT]", value_parser = swarm_hosts::parse_host)]
    pub(crate) target: Option<SshTarget>,
    #[command(flatten)]
    pub(crate) setup: NodeSetupFlags,
    #[command(flatten)]
    pub(crate) address: NodeAddressFlags,
    /// Default address pool in CIDR format, from which networks get their subnets
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub(crate) default_addr_pool: Vec<String>,
    /// Default address pool subnet mask length
    #[arg(long, value_name = "BITS", default_value_t = DEFAULT_SUBNET_PREFIX_LENGTH)]
    default_addr_pool_mask_length: u8,
    /// UDP port to use for data path traffic, on all nodes
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_DATA_PATH_PORT)]
    pub(crate) data_path_port: u16,
    /// Enable manager autolocking (requiring an unlock key to start a stopped manager)
    #[arg(long)]
    autolock: bool,
    /// Force create a new cluster from current state (see `swarm recover`, which shows a preview first)
    #[arg(long)]
    pub(crate) force_new_cluster: bool,
    /// Security policy for services' access to hosts (see `swarm policy`)
    #[arg(long, value_enum, value_name = "WORD", default_value = "everything", ignore_case = true)]
    policy: InitialSecurityPolicy,
    #[command(flatten)]
    spec: ClusterSpecFlags,
}

/// The arguments of `swarm join`, which adds this node to an existing swarm.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm join --token SWMTKN-1-… 10.0.0.1:2377
  swarm join --token SWMTKN-1-… 10.0.0.1          the port defaults to 2377
  swarm join --token SWMTKN-1-… --behind-nat 10.0.0.1     a worker with only outbound connectivity

Run `swarm join-token worker` (or manager) on a manager to get a token. The token sets the role.")]
pub(crate) struct JoinArgs {
    /// Address of a manager
    #[arg(value_name = "HOST[:PORT]")]
    manager: String,
    /// Token for entry into the swarm
    #[arg(long, value_name = "TOKEN", env = "SWARM_JOIN_TOKEN", hide_env_values = true)]
    token: String,
    /// This host accepts no inbound connections (detected automatically behind NAT; required behind a firewall)
    #[arg(long)]
    behind_nat: bool,
    #[command(flatten)]
    address: NodeAddressFlags,
}

/// The arguments of `swarm leave`, which removes this node from its swarm.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm leave            on a worker: its tasks are rescheduled on other nodes
  swarm leave --force    on a manager; on the last one this erases the cluster

Demote a manager before it leaves (`swarm node demote NODE` on another manager), so that it no
longer counts towards the quorum.")]
pub(crate) struct LeaveArgs {
    /// Force this node to leave the swarm, ignoring warnings
    #[arg(short, long)]
    force: bool,
}

impl InitArgs {
    /// Creates a cluster with this node, or the host at the SSH address, as its first manager.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if let Some(target) = self.target.clone() {
            return self.run_over_ssh(&target, ctx).await;
        }
        self.setup.refuse_without_host("swarm init")?;
        start::ensure_daemon_running(ctx).await?;
        let id = self.create_cluster(ctx).await?;
        ctx.out
            .text(format_args!("Swarm initialized: current node ({id}) is now a manager.\n\n"))?;
        admin::print_join_command(ctx, &id, admin::JoinRole::Worker).await?;
        ctx.out.text(
            "To add a manager to this swarm, run 'swarm join-token manager' and follow the \
             instructions.\n\n",
        )?;
        self.print_follow_up(ctx).await
    }

    async fn run_over_ssh(
        &self,
        target: &SshTarget,
        ctx: &mut CommandContext,
    ) -> anyhow::Result<()> {
        let setup = self.setup.options();
        let address = self.address.options();
        let request = InitRequest {
            setup: &setup,
            address: address.request(),
            data_path_port: self.data_path_port,
            address_pools: &self.default_addr_pool,
            force_new_cluster: self.force_new_cluster,
        };
        let create = async |host: PreparedHost, ctx: &mut CommandContext| {
            let mut args = Self { default_addr_pool: host.address_pools, ..self.clone() };
            [args.address.advertise_addr, args.address.listen_addr] = host.addresses;
            let id = match host.node {
                Some(id) => id,
                None => args.create_cluster(ctx).await?,
            };
            args.print_follow_up(ctx).await.map(|()| id)
        };
        swarm_hosts::init_over_ssh(request, target, ctx, create).await
    }

    fn cluster_spec(&self) -> ClusterSpec {
        let mut spec = ClusterSpec::default();
        self.spec.apply(&mut spec);
        spec.encryption_config.auto_lock_managers = self.autolock;
        spec.policy = Some(match self.policy {
            InitialSecurityPolicy::Everything => SpecPolicy::everything(),
            InitialSecurityPolicy::Restricted => SpecPolicy::default(),
        });
        spec
    }

    /// Asks a running daemon to create the cluster, and returns the ID of its node.
    pub(crate) async fn create_cluster(&self, ctx: &mut CommandContext) -> anyhow::Result<String> {
        self.warn_about_ignored_flags(ctx).await?;
        let body = SwarmInitBody {
            listen_addr: self.address.listen_addr.clone(),
            advertise_addr: self.address.advertise_addr.clone(),
            data_path_addr: self.address.data_path_addr.clone(),
            data_path_port: self.data_path_port,
            default_addr_pool: self.default_addr_pool.clone(),
            subnet_size: self.default_addr_pool_mask_length,
            force_new_cluster: self.force_new_cluster,
            auto_lock_managers: self.autolock,
            availability: self.address.availability.as_str().to_owned(),
            spec: self.cluster_spec(),
            ..SwarmInitBody::default()
        };
        ctx.client.init_swarm(&body).await
    }

    /// Prints what the user must know because of the flags of a new cluster, such as its unlock key.
    pub(crate) async fn print_follow_up(&self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if self.force_new_cluster {
            super::access_review::print_access_review(ctx).await?;
        }
        if self.autolock {
            let key = ctx.client.swarm_unlock_key().await?;
            // A repeated `swarm init ssh://` keeps a cluster that may have no key.
            if !key.unlock_key.is_empty() {
                print_unlock_command(ctx, &key.unlock_key)?;
            }
        }
        self.spec.warn(ctx, &self.cluster_spec())
    }

    /// Warns about flags that have no effect because `--force-new-cluster` keeps the existing swarm.
    async fn warn_about_ignored_flags(&self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if !self.force_new_cluster {
            return Ok(());
        }
        let info = ctx.client.system_info().await?;
        let given = [
            ("--default-addr-pool", !self.default_addr_pool.is_empty()),
            (
                "--default-addr-pool-mask-length",
                self.default_addr_pool_mask_length != DEFAULT_SUBNET_PREFIX_LENGTH,
            ),
            ("--data-path-port", self.data_path_port != DEFAULT_DATA_PATH_PORT),
            ("--data-path-addr", !self.address.data_path_addr.is_empty()),
        ];
        let given: Vec<&str> = given.iter().filter(|(_, is)| *is).map(|(flag, _)| *flag).collect();
        if info.swarm.local_node_state != "inactive" && !given.is_empty() {
            let flags = given.join(", ");
            let text = "the swarm keeps its existing network settings";
            ctx.out.note(format_args!("ignored with --force-new-cluster: {flags} ({text})"))?;
        }
        Ok(())
    }
}

impl JoinArgs {
    /// Makes this node a member of a cluster.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        start::ensure_daemon_running(ctx).await?;
        let mut body =
            self.address.options().join_request(&[with_port(&self.manager)], &self.token);
        body.behind_nat = self.behind_nat;
        let note = || {
            ctx.out.note(format_args!(
                "Waiting for the manager {} to accept this node...",
                self.manager
            ))
        };
        note_if_slow(ctx.client.join_swarm(&body), note).await?;
        let info = ctx.client.system_info().await?;
        let role = if info.swarm.control_available { "manager" } else { "worker" };
        ctx.out.line(format_args!("This node joined a swarm as a {role}."))?;
        Ok(())
    }
}

/// Adds the default port to an address without a port.
fn with_port(address: &str) -> String {
    if address.parse::<std::net::Ipv6Addr>().is_ok() {
        return format!("[{address}]:{NODE_PORT}");
    }
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| {
        !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit())
    });
    if has_port { address.to_owned() } else { format!("{address}:{NODE_PORT}") }
}

impl LeaveArgs {
    /// Makes this node leave the swarm.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let note = || ctx.out.note("Waiting for the tasks of this node to stop...");
        note_if_slow(ctx.client.leave_swarm(self.force), note).await?;
        ctx.out.line("Node left the swarm.")?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_added_where_it_is_missing() {
        for (given, full) in [
            ("10.0.0.1", "10.0.0.1:2377"),
            ("10.0.0.1:4000", "10.0.0.1:4000"),
            ("manager.local", "manager.local:2377"),
            ("fe80::1", "[fe80::1]:2377"),
            ("[fe80::1]", "[fe80::1]:2377"),
            ("[fe80::1]:99", "[fe80::1]:99"),
        ] {
            assert_eq!(with_port(given), full);
        }
        assert!(
            crate::hosts::parse_availability("sleeping")
                .unwrap_err()
                .contains("only active, pause, and drain")
        );
    }
}
