//! `swarm node add`, `swarm upgrade` and `swarm migrate`, and the flags that they share with other commands that set up nodes.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;
use swarm_client::address::SshTarget;
use swarm_domain::Nanos;
use swarm_domain::node::Availability;
use swarm_hosts::{
    HostSetupOptions, MigrateRequest, NodeAddRequest, NodeAddressOptions, NodeSetupOptions,
    UpgradeRequest, parse_host,
};
use swarm_values::{UsageError, number};

/// The maximum number of hosts of one command, all pairs of which are tested.
const MAX_HOSTS: usize = 50;

/// The arguments of `swarm node add`, which installs swarm on hosts over SSH and joins them to the cluster.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm node add --manager ssh://root@host-2 ssh://root@host-3
  swarm node add ssh://ubuntu@203.0.113.7             a worker; the user needs sudo
  swarm node add --dry-run ssh://root@host-4          check the host and print the plan
  swarm node add --open-ports ssh://root@host-4       also configure ufw or firewalld

Checks all hosts first, installs Docker Engine where it is missing, uploads this program, and tests
the ports and the network between tasks. Repeating the command continues where it stopped.")]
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
    setup: NodeSetupFlags,
}

impl NodeAddArgs {
    pub(crate) fn into_request(self) -> NodeAddRequest {
        NodeAddRequest {
            targets: self.targets,
            manager: self.manager,
            behind_nat: self.behind_nat,
            address: self.address.options(),
            setup: self.setup.options(),
        }
    }
}

/// The arguments of `swarm upgrade`, which upgrades all nodes over SSH.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm upgrade                                     install this program on all nodes
  swarm upgrade --dry-run --release ./v0.9.0        check the nodes and print the order
  swarm upgrade --ssh host-4=ssh://root@10.0.0.4    for a node that was joined by hand

Takes a backup, then upgrades one worker, the other workers in batches, and the managers one at a
time, the leader last. Containers keep running. A node that does not become healthy gets its old
program back, and the upgrade stops. Repeating the command continues where it stopped.")]
pub(crate) struct UpgradeArgs {
    /// SSH address of a node that `swarm node add` did not record; it is stored in the node's label
    #[arg(long = "ssh", value_name = "NODE=ssh://HOST", value_parser = parse_node_address)]
    addresses: Vec<(String, SshTarget)>,
    /// Leave a node out, such as one that is down
    #[arg(long, value_name = "NODE")]
    skip: Vec<String>,
    /// Number of workers that are upgraded at a time, after the first
    #[arg(long, value_name = "COUNT", default_value = "3")]
    batch_size: NonZeroUsize,
    /// How long a node may take to become healthy after its restart
    #[arg(long, value_name = "DURATION", default_value = "90s", value_parser = number::duration)]
    timeout: Nanos,
    #[command(flatten)]
    setup: HostSetupFlags,
}

impl UpgradeArgs {
    pub(crate) fn into_request(self) -> UpgradeRequest {
        UpgradeRequest {
            addresses: self.addresses,
            skip: self.skip,
            batch_size: self.batch_size,
            timeout: self.timeout,
            setup: self.setup.options(),
        }
    }
}

fn parse_node_address(text: &str) -> Result<(String, SshTarget), String> {
    let (node, address) = text.split_once('=').ok_or("expected NODE=ssh://[USER@]HOST[:PORT]")?;
    Ok((node.to_owned(), parse_host(address)?))
}

/// The arguments of `swarm migrate`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm migrate ssh://root@manager-1 --dry-run   print the plan, and change nothing
  swarm migrate ssh://root@manager-1
  swarm migrate --undo                           return to Docker Swarm
  swarm migrate --finish                         delete Docker Swarm's state

Installs swarm on all nodes while Docker Swarm runs. Then stops all tasks, and starts them again
on the same nodes, with the same networks, secrets, configs, images and volumes. Fails unless the
same ports and names answer afterwards. Repeating the command continues where it stopped.")]
#[expect(clippy::struct_excessive_bools, reason = "one for each flag")]
pub(crate) struct MigrateArgs {
    /// A manager of Docker Swarm, then the nodes that ssh does not reach as the same user at their name or address
    #[arg(value_name = "ssh://[USER@]HOST[:PORT]", value_parser = parse_host, required_unless_present_any = ["undo", "finish"])]
    targets: Vec<SshTarget>,
    /// Return to Docker Swarm as it was, with the data as it is now
    #[arg(long)]
    undo: bool,
    /// Delete Docker Swarm's state from the nodes; there is no way back afterwards
    #[arg(long, conflicts_with = "undo")]
    finish: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
    /// List all objects in the plan
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    setup: NodeSetupFlags,
}

impl MigrateArgs {
    pub(crate) fn into_request(self) -> MigrateRequest {
        MigrateRequest {
            targets: self.targets,
            undo: self.undo,
            finish: self.finish,
            yes: self.yes,
            verbose: self.verbose,
            setup: self.setup.options(),
        }
    }
}

/// The flags of the commands that install the program on hosts.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
struct HostSetupFlags {
    /// Check the hosts and print the planned changes, without making any
    #[arg(long)]
    dry_run: bool,
    /// Linux program to install on hosts, in place of this one; repeat it for each architecture
    #[arg(long, value_name = "FILE", conflicts_with = "release")]
    binary: Vec<PathBuf>,
    /// Directory or https:// address with the archives of a release and their SHA256SUMS
    #[arg(long, value_name = "DIR|URL")]
    release: Option<String>,
}

impl HostSetupFlags {
    fn options(&self) -> HostSetupOptions {
        let Self { dry_run, binary, release } = self.clone();
        HostSetupOptions { dry_run, binary, release }
    }
}

/// The flags of the commands that make hosts nodes.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeSetupFlags {
    #[command(flatten)]
    program: HostSetupFlags,
    /// Open the ports between nodes in the hosts' ufw or firewalld, to all sources
    #[arg(long)]
    open_ports: bool,
}

impl NodeSetupFlags {
    pub(crate) fn options(&self) -> NodeSetupOptions {
        NodeSetupOptions { program: self.program.options(), open_ports: self.open_ports }
    }

    /// Fails if a flag is given although `command` installs nothing.
    pub(crate) fn refuse_without_host(&self, command: &str) -> Result<(), UsageError> {
        if *self == Self::default() {
            return Ok(());
        }
        Err(UsageError(format!(
            "--dry-run, --binary, --release and --open-ports need a host: {command} ssh://root@HOST"
        )))
    }
}

/// The address and availability flags of `swarm init` and `swarm join`.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct NodeAddressFlags {
    /// The address at which other nodes reach this node.
    #[arg(
        long,
        value_name = "ADDR",
        default_value = "",
        hide_default_value = true,
        help = "Advertised address (format: <ip|interface>[:port]); detected automatically by \
             default"
    )]
    pub(crate) advertise_addr: String,
    /// The address on which this node listens for other nodes.
    #[arg(
        long,
        value_name = "ADDR",
        default_value = "0.0.0.0:2377",
        help = "Listen address (format: <ip|interface>[:port])"
    )]
    pub(crate) listen_addr: String,
    /// Address or interface to use for data path traffic (default: the advertised address)
    #[arg(long, value_name = "ADDR", default_value = "", hide_default_value = true)]
    pub(crate) data_path_addr: String,
    /// Availability of the node: active, pause or drain
    #[arg(long, value_name = "WORD", default_value = "active", value_parser = parse_availability)]
    pub(crate) availability: Availability,
}

impl NodeAddressFlags {
    pub(crate) fn options(&self) -> NodeAddressOptions {
        let Self { advertise_addr, listen_addr, data_path_addr, availability } = self.clone();
        NodeAddressOptions { advertise_addr, listen_addr, data_path_addr, availability }
    }
}

/// Parses `active`, `pause` or `drain`.
pub(crate) fn parse_availability(text: &str) -> Result<Availability, String> {
    serde_json::from_value(text.to_lowercase().into()).map_err(|_| {
        format!("invalid availability {text:?}, only active, pause, and drain are supported")
    })
}
