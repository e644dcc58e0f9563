//! The volumes of a node that is about to be drained: their services stop, unless the volumes move first.

use anyhow::{Context as _, bail};

use super::ApiVolume;
use super::transfer::{plan_move, relocate};
use crate::cli::os;
use crate::cli::shell::{Screen, Shell};
use crate::client::filters::FilterArgs;
use crate::client::{ApiPath, reply};

/// The volumes that keep services on a node.
async fn tied(shell: &Shell, node: &str) -> anyhow::Result<Vec<ApiVolume>> {
    let node: reply::ApiNode = shell.client.get(&ApiPath::new(["nodes", node])).await?;
    let route =
        ApiPath::new(["x", "v1", "volumes"]).filters(&FilterArgs::default().with("node", &node.id));
    // A daemon of an earlier release knows no claims.
    let mut found: Vec<ApiVolume> = shell.client.get(&route).await.unwrap_or_default();
    found.retain(|it| !it.tied.is_empty());
    Ok(found)
}

/// Says which services a drain would stop, and asks a person at a terminal.
pub(crate) async fn confirm_stop(shell: &mut Shell, node: &str) -> anyhow::Result<()> {
    let volumes = tied(shell, node).await?;
    let Some(host) = volumes.first().map(|it| it.hostname.clone()) else { return Ok(()) };
    for volume in &volumes {
        let (services, name) = (volume.tied.join(", "), &volume.name);
        shell.out.note(format!(
            "{services} stops and waits for {host}, where its data is (volume {name})"
        ))?;
    }
    shell.out.note(format!(
        "to take the data to other nodes first: swarm node drain --move-volumes {host}"
    ))?;
    if matches!(shell.out.screen(), Screen::Terminal(_)) && os::is_interactive() {
        shell.out.text(format!("Drain {host} and stop these services? [y/N] "))?;
        if !os::said_yes() {
            bail!("nothing was changed");
        }
    }
    Ok(())
}

/// Moves the volumes that keep services on a node to the node `to`, or each to the best one. All moves are checked first.
pub(crate) async fn move_away(shell: &mut Shell, node: &str, to: &str) -> anyhow::Result<()> {
    let volumes = tied(shell, node).await?;
    for volume in &volumes {
        let planned = plan_move(shell, (&volume.node, &volume.name), to).await;
        planned.with_context(|| {
            format!("nothing was changed, as volume {} cannot move", volume.name)
        })?;
    }
    let mut moved: Vec<String> = Vec::new();
    for volume in &volumes {
        if !moved.contains(&volume.name) {
            // Earlier moves have used room, so the best node is chosen only now.
            let from = (volume.node.as_str(), volume.name.as_str());
            let plan = plan_move(shell, from, to).await?;
            relocate(shell, from, &plan.node).await.context("the node is not drained")?;
            moved.extend(plan.volumes);
        }
    }
    Ok(())
}
