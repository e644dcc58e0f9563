//! `swarm node advertise`: changes the address at which the other nodes reach a node.

use anyhow::bail;
use clap::Args;
use swarm_client::address::Address;
use swarm_values::UsageError;

use crate::command_context::CommandContext;

/// The arguments of `swarm node advertise`, which changes the advertised address of the node that the client is connected to.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm node advertise eth1
  swarm -H ssh://root@host-1 node advertise 203.0.113.5     a cloud host's public address

An address that the host does not have must be mapped to it by one-to-one NAT. Containers keep
running. Change managers one at a time, and check `swarm status` in between.")]
pub(crate) struct NodeAdvertiseArgs {
    /// New address
    #[arg(value_name = "IP|INTERFACE")]
    address: String,
    /// Accept a private address that the host does not have
    #[arg(short, long)]
    force: bool,
}

impl NodeAdvertiseArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if matches!(ctx.client.address(), Address::Ssh(it) if it.targets().len() > 1) {
            bail!(UsageError(
                "the context has several managers: name the node with -H ssh://USER@HOST"
                    .to_owned()
            ));
        }
        let change = ctx.client.set_advertised_address(&self.address, self.force).await?;
        let address = ctx.client.system_info().await?.swarm.node_addr;
        if change.pending {
            return Ok(ctx.out.note(format_args!(
                "WARNING: this node now advertises {address}, but reaches no leader, so the cluster may not have the \
                 address yet: see `swarm status`"
            ))?);
        }
        Ok(ctx.out.line(format_args!("This node now advertises {address}. Use `swarm status` to check that the others reach it."))?)
    }
}
