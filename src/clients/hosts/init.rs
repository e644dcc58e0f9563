//! `swarm init ssh://HOST`: installs swarm on a host, creates a cluster there, and makes it the current context.

use swarm_client::address::SshTarget;
use swarm_console::command_context::CommandContext;
use swarm_domain::network::nat::is_public;

use super::advertise;
use super::first_manager::{FirstManager, FirstManagerRequest, survey_host};
use super::install::PlannedHost;
use super::plan::HostMembership;
use crate::{AddressRequest, NodeSetupOptions};

/// The address pool of a cluster whose first host has a public address. Hosts of other clouds may join it, and the default
/// networks of Azure, Oracle and Hetzner begin at 10.0.0.0, those of Google and DigitalOcean above 10.96.0.0.
const CLOUD_ADDRESS_POOL: &str = "10.64.0.0/11";

/// The flags of `swarm init` that decide how its host is set up.
#[derive(Clone, Copy, Debug)]
pub struct InitRequest<'a> {
    /// How the program is installed.
    pub setup: &'a NodeSetupOptions,
    /// The addresses that the user has asked for.
    pub address: AddressRequest<'a>,
    /// The UDP port of overlay networks.
    pub data_path_port: u16,
    pub address_pools: &'a [String],
    /// Whether a manager becomes the only one of its swarm.
    pub force_new_cluster: bool,
}

/// A host whose daemon runs, with what was chosen for its cluster.
#[derive(Debug)]
pub struct PreparedHost {
    /// The ID of the host's node, if it keeps the swarm that it already manages.
    pub node: Option<String>,
    /// The advertise and the listen address.
    pub addresses: [String; 2],
    /// The address pools; empty for the default.
    pub address_pools: Vec<String>,
}

/// Runs `swarm init` for a host that is reached over SSH. `create` creates the cluster, and returns the ID of the host's node.
pub async fn init_over_ssh(
    args: InitRequest<'_>,
    target: &SshTarget,
    ctx: &mut CommandContext,
    create: impl AsyncFnOnce(PreparedHost, &mut CommandContext) -> anyhow::Result<String>,
) -> anyhow::Result<()> {
    let (options, address) = (args.setup, args.address);
    let request = FirstManagerRequest { options, address, data_path_port: args.data_path_port };
    let host = survey_host(target, &mut ctx.out).await?;
    let mut manager =
        FirstManager::plan(host, request, |it| it.control_available, &mut ctx.out).await?;
    let planned = &manager.planned;
    let existing = match &planned.membership {
        HostMembership::Member(id) if !args.force_new_cluster => Some(id.clone()),
        HostMembership::Member(_) | HostMembership::Outside | HostMembership::Unusable(_) => None,
    };
    let last_step = match (&existing, &planned.address) {
        (Some(_), _) => {
            "keep the swarm that the host already manages, with its settings".to_owned()
        }
        (None, Some(address)) => format!("create a swarm at {address}"),
        (None, None) => "make the host the only manager of its swarm".to_owned(),
    };
    planned.print(&mut ctx.out, options, &last_step)?;
    let mut address_pools = args.address_pools.to_vec();
    if address_pools.is_empty() && suits_cloud_pool(planned) {
        ctx.out.line(format_args!("  - give tasks addresses in {CLOUD_ADDRESS_POOL}"))?;
        address_pools.push(CLOUD_ADDRESS_POOL.to_owned());
    }
    if options.program.dry_run {
        return Ok(ctx.out.line("Dry run: nothing was changed.")?);
    }
    let chosen = planned.address.clone();
    manager.upload(&mut ctx.out).await?;
    ctx.client = manager.install(&mut ctx.out).await?;
    let addresses = address.complete(chosen.as_ref());
    let id = create(PreparedHost { node: existing, addresses, address_pools }, ctx).await?;
    manager.wait_until_ready(&id).await?;
    ctx.out.line(format_args!("Swarm initialized: {} ({id}) is a manager.", target.host()))?;
    manager.use_context(&mut ctx.out).await?;
    let is_encrypted = ctx.client.inspect_swarm().await?.spec.encrypt_networks == Some(true);
    if !is_encrypted && chosen.is_some_and(|it| is_public(it.ip)) {
        ctx.out.note("The address is public: encrypt the traffic between nodes with `swarm update --encrypt`.")?;
    }
    Ok(ctx.out.line(
        "\nNext:\n  swarm node add --manager ssh://USER@HOST ...   add hosts; three managers survive the loss of one\n  \
         swarm stack deploy NAME                        deploy the Compose file in this directory",
    )?)
}

/// Whether a new cluster on a host gets [`CLOUD_ADDRESS_POOL`]: the host has a public address, and no network in that pool.
fn suits_cloud_pool(planned: &PlannedHost) -> bool {
    let network = &planned.host.facts.network;
    let is_free = |pool: ipnet::IpNet| {
        !network.addresses.iter().any(|(_, own)| pool.contains(own) || own.contains(&pool))
    };
    let is_in_cloud = |chosen: &advertise::AdvertisedAddress| {
        is_public(chosen.ip) || advertise::outside_address(network).is_some_and(is_public)
    };
    planned.address.as_ref().is_some_and(is_in_cloud)
        && CLOUD_ADDRESS_POOL.parse().is_ok_and(is_free)
}
