//! `swarm node promote`, `demote` and `replace`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use swarm_api_types::errors::ErrorCode;
use swarm_client::filters::FilterArgs;
use swarm_client::observer::note_if_slow;
use swarm_client::{Client, reply};
use swarm_domain::node::Role;

use super::{change, resolve};
use crate::command_context::CommandContext;
use crate::os::{self, MonotonicInstant};
use crate::swarm::admin::{JoinRole, print_join_command};

pub(super) async fn promote(ctx: &mut CommandContext, names: &[String]) -> anyhow::Result<()> {
    change_role(ctx, names, Role::Manager).await
}

pub(super) async fn demote(ctx: &mut CommandContext, names: &[String]) -> anyhow::Result<()> {
    let names = demotion_order(&ctx.client, names).await?;
    change_role(ctx, &names, Role::Worker).await
}

/// Sorts the managers that are to be demoted so that the current node comes last, since it cannot serve further requests
/// as a worker. Fails, before anything is changed, if no manager would remain.
async fn demotion_order(client: &Client, names: &[String]) -> anyhow::Result<Vec<String>> {
    let info = client.system_info().await?;
    let nodes = client.list_nodes(&FilterArgs::default()).await?;
    let is_manager = |node: &&reply::ApiNode| node.spec.role == Role::Manager;
    let mut left: BTreeSet<String> =
        nodes.iter().filter(is_manager).map(|node| node.id.clone()).collect();
    let (mut others, mut own) = (Vec::new(), Vec::new());
    for name in names {
        let id = resolve(client, name).await?;
        let node = client.inspect_node(&id).await?;
        left.remove(&node.id);
        let group = if node.id == info.swarm.node_id { &mut own } else { &mut others };
        group.push(name.clone());
    }
    if left.is_empty() {
        bail!(
            "attempting to demote the last manager of the swarm: keep at least one manager, or \
             promote another node first (`swarm node promote`); nothing was changed"
        );
    }
    others.append(&mut own);
    Ok(others)
}

async fn change_role(ctx: &mut CommandContext, names: &[String], role: Role) -> anyhow::Result<()> {
    for name in names {
        let changed = change(ctx, name, |spec| {
            let changes = spec.role != role;
            spec.role = role;
            changes
        })
        .await?;
        match (changed, role) {
            (true, Role::Manager) => {
                ctx.out.line(format_args!("Node {name} promoted to a manager in the swarm."))?;
            }
            (true, Role::Worker) => {
                ctx.out.line(format_args!("Manager {name} demoted in the swarm."))?;
            }
            (false, role) => {
                let role = role.as_str();
                ctx.out.line(format_args!("Node {name} is already a {role}."))?;
            }
        }
    }
    Ok(())
}

/// How long to wait until the managers have removed a demoted node from the Raft group.
const RAFT_REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay between two attempts of `swarm node replace` to remove a node from the swarm.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_millis(300);

/// Removes a node from the swarm and prints the command that rejoins its host.
pub(super) async fn replace(ctx: &mut CommandContext, name: &str) -> anyhow::Result<()> {
    let me = resolve(&ctx.client, "self").await?;
    let id = resolve(&ctx.client, name).await?;
    let node = ctx.client.inspect_node(&id).await?;
    let id = node.id.clone();
    if id == me {
        bail!("node {name} is the current node: run the command on another manager");
    }
    let role = match node.spec.role {
        Role::Manager => JoinRole::Manager,
        Role::Worker => JoinRole::Worker,
    };
    change_role(ctx, std::slice::from_ref(&id), Role::Worker).await?;
    let note = || ctx.out.note(format_args!("Waiting for the managers to remove {name}..."));
    note_if_slow(remove_demoted(&ctx.client, &id), note).await?;
    if ctx.client.list_nodes(&FilterArgs::default()).await?.iter().any(|it| is_successor(it, &node))
    {
        let text =
            format!("Node {id} was removed from the swarm. Its host has already joined again.");
        return Ok(ctx.out.line(text)?);
    }
    ctx.out.text(format_args!(
        "Node {id} was removed from the swarm. If its host still exists, run `swarm leave \
         --force` there.\n\n"
    ))?;
    print_join_command(ctx, &me, role).await
}

/// Whether a node runs on the host of a removed one, which must then not be told to leave.
fn is_successor(node: &reply::ApiNode, removed: &reply::ApiNode) -> bool {
    node.id != removed.id
        && node.status.state == "ready"
        && node.status.addr == removed.status.addr
        && node.description.machine.hostname == removed.description.machine.hostname
}

async fn remove_demoted(client: &Client, id: &str) -> anyhow::Result<()> {
    let since = MonotonicInstant::now();
    loop {
        match client.remove_node(id, true).await {
            // The demoted node is still a member of the managers' Raft group.
            Err(error)
                if swarm_client::has_code(&error, ErrorCode::NodeIsManager)
                    && since.elapsed() < RAFT_REMOVAL_TIMEOUT => {}
            result => return result,
        }
        os::sleep(REMOVAL_RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_ready_node_with_the_same_name_and_address_is_the_same_host() {
        let node = |id: &str, state: &str, addr: &str| -> reply::ApiNode {
            let (status, description) =
                (json!({"State": state, "Addr": addr}), json!({"Hostname": "h"}));
            serde_json::from_value(json!({"ID": id, "Status": status, "Description": description}))
                .unwrap()
        };
        let old = node("a", "down", "192.0.2.3");
        assert!(is_successor(&node("b", "ready", "192.0.2.3"), &old));
        assert!(!is_successor(&node("b", "ready", "192.0.2.4"), &old));
        assert!(!is_successor(&node("b", "down", "192.0.2.3"), &old));
    }
}
