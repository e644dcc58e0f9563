//! Handles the volumes of a node that is about to be drained. Their services stop unless the volumes have failover, or are
//! moved first.

use anyhow::{Context as _, bail};
use swarm_api_types::volumes::ApiVolume;
use swarm_client::extensions::volumes::VolumeOnNode;
use swarm_client::filters::FilterArgs;
use swarm_domain::text::shell;

use super::transfer::{plan_move, relocate};
use crate::command_context::CommandContext;
use crate::node::drain::budget::{DisruptionBudgetWaitDeadline, until_stop_is_allowed};
use crate::os::{self, StdoutKind};

async fn pinning_volumes(ctx: &CommandContext, node: &str) -> anyhow::Result<Vec<ApiVolume>> {
    let node = ctx.client.inspect_node(node).await?;
    let filters = FilterArgs::default().with("node", &node.id);
    let mut found = ctx.client.list_volumes(&filters, false).await?;
    found.retain(|it| !it.tied.is_empty());
    Ok(found)
}

/// The host to whose standby copy a drain hands a volume over.
fn standby_host(volume: &ApiVolume) -> Option<&str> {
    let copy = volume.copy.as_ref().filter(|it| volume.failover.is_some() && it.of.is_some());
    copy?.node.as_deref()
}

/// A volume that is still on a drained node, and is to go to its standby node.
pub(crate) struct PendingHandover {
    pub(crate) volume: String,
    /// Why it does not go now.
    pub(crate) obstacle: Option<String>,
}

/// Returns the first volume of a drained node that has yet to be handed over.
pub(crate) async fn pending_handover(
    ctx: &CommandContext,
    node: &str,
) -> anyhow::Result<Option<PendingHandover>> {
    let volumes = pinning_volumes(ctx, node).await?;
    Ok(volumes.into_iter().find(|it| standby_host(it).is_some()).map(|it| {
        let error = it.copy.map(|it| it.error).filter(|it| !it.is_empty());
        PendingHandover {
            volume: it.name,
            obstacle: it.failover.and_then(|it| it.reason).or(error),
        }
    }))
}

/// Lists the services that a drain would stop, and prompts for confirmation on a terminal.
pub(crate) async fn confirm_stop(ctx: &mut CommandContext, node: &str) -> anyhow::Result<()> {
    let mut volumes = pinning_volumes(ctx, node).await?;
    for volume in volumes.extract_if(.., |it| standby_host(it).is_some()) {
        let (services, to) = (volume.tied.join(", "), standby_host(&volume).unwrap_or_default());
        ctx.out.note(format!("{services} moves to the standby copy of {} on {to}", volume.name))?;
    }
    let Some(host) = volumes.first().map(|it| it.hostname.clone()) else { return Ok(()) };
    for volume in &volumes {
        let (services, name) = (volume.tied.join(", "), &volume.name);
        ctx.out.note(format!(
            "{services} will stop until {host} is available again, because its data is there \
             (volume {name})"
        ))?;
    }
    ctx.out.note(format!(
        "to move the data to other nodes first: `swarm node drain --move-volumes {}`",
        shell::quote(node)
    ))?;
    if matches!(ctx.out.screen(), StdoutKind::Terminal(_)) && os::is_interactive() {
        ctx.out.text(format!("Drain {host} and stop these services? [y/N] "))?;
        if !os::read_confirmation() {
            bail!("nothing was changed");
        }
    }
    Ok(())
}

/// Moves away every volume that pins a service to the node that is about to be drained. The destination is the node named
/// by `to`, or for each volume the best node that can take it if `to` is `*`. All moves are validated before the first one
/// starts. A move restarts the tasks that use the volume, so it first waits until their disruption budgets allow that.
pub(crate) async fn move_away(
    ctx: &mut CommandContext,
    node: &str,
    to: &str,
    deadline: DisruptionBudgetWaitDeadline,
) -> anyhow::Result<()> {
    let volumes = pinning_volumes(ctx, node).await?;
    for volume in &volumes {
        let planned =
            plan_move(ctx, VolumeOnNode { node: &volume.node, name: &volume.name }, to).await;
        planned.with_context(|| {
            format!("nothing was changed, because volume {} cannot be moved", volume.name)
        })?;
    }
    let mut moved: Vec<String> = Vec::new();
    for volume in &volumes {
        if !moved.contains(&volume.name) {
            let allowed = until_stop_is_allowed(ctx, &volume.node, &volume.tied, deadline).await;
            allowed.context("the node was not drained")?;
            // The volumes that move together may have changed during the wait.
            let from = VolumeOnNode { node: &volume.node, name: &volume.name };
            let plan = plan_move(ctx, from, to).await?;
            relocate(ctx, from, to).await.context("the node was not drained")?;
            moved.extend(plan.volumes);
        }
    }
    Ok(())
}
