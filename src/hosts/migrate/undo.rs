//! `swarm migrate --undo`: makes the hosts leave the new cluster, and brings Docker Swarm back from its saved state.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, bail};
use serde_json::json;
use swarm_api_types::volumes::ApiVolume;
use swarm_client::Client;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::container::MountKind;
use swarm_domain::service::changes::spec_fields;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::docker_swarm::is_ready;
use super::either_cluster::{object_ids, set_availability};
use super::record::{MigrationPhase, MigrationRecord, RecordedNode};
use super::{MigrateArgs, restart};
use crate::survey::SurveyedHost;
use crate::{READY_TIMEOUT, refuse_obstacles, retry_until};
use swarm_console::os;
use swarm_console::shell::{CommandContext, OutputStreams};
use swarm_console::unlock_key::read_unlock_key;

/// Returns to Docker Swarm, or continues that.
pub(super) async fn undo(
    args: &MigrateArgs,
    mut hosts: ClusterHosts,
    shell: &mut CommandContext,
) -> anyhow::Result<()> {
    hosts.require_all()?;
    let phase = hosts.record.phase;
    let changes = match phase {
        MigrationPhase::Switching | MigrationPhase::Migrated => {
            review(&hosts, &mut shell.out).await?
        }
        MigrationPhase::Pausing | MigrationPhase::Undoing => Vec::new(),
    };
    if args.is_dry_run() {
        return Ok(shell.out.line("Dry run: nothing was changed.")?);
    }
    if phase == MigrationPhase::Pausing {
        resume_docker_swarm(&hosts).await?;
        return Ok(shell
            .out
            .line("Docker Swarm runs as before; none of its tasks was stopped.")?);
    }
    if !changes.is_empty() && !args.yes {
        if !os::is_interactive() {
            bail!(
                "there is no terminal to prompt for confirmation: run `swarm migrate --undo --yes`"
            );
        }
        shell.out.text("Discard these changes? [y/N] ")?;
        if !os::read_confirmation() {
            bail!("nothing was changed");
        }
    }
    let mut key = String::new();
    if let Some(digest) = &hosts.record.unlock_key_digest {
        key = read_unlock_key("Please enter Docker Swarm's unlock key: ", &mut shell.out).await?;
        if ContentDigest::of(key.as_bytes()).hex() != *digest {
            bail!(
                "that is not the key that `docker swarm unlock-key` printed: type it, or pass it on standard input; nothing was changed"
            );
        }
    }
    hosts.record.phase = MigrationPhase::Undoing;
    hosts.save().await?;
    let failures = restore(&hosts, &key, &mut shell.out).await.map_err(|error| {
        anyhow!(
            "{error:#}\nSolve this and repeat `swarm migrate --undo {}`.",
            hosts.record.nodes[0].ssh
        )
    })?;
    if !failures.is_empty() {
        bail!(
            "{}\nDocker Swarm is back. These services keep constraints on node.id that hold them with their data: remove those \
             once the tasks run.",
            failures.join("\n")
        );
    }
    Ok(shell
        .out
        .line("Docker Swarm runs again. swarm stays installed on the hosts, and is idle.")?)
}

/// Gives the nodes of a running Docker Swarm their availability back, and ends the migration.
pub(super) async fn resume_docker_swarm(hosts: &ClusterHosts) -> anyhow::Result<()> {
    let engine = hosts.first_manager()?.1.session.engine_client();
    for node in &hosts.record.nodes {
        set_availability(&engine, &node.id, node.spec.availability).await?;
    }
    hosts.forget().await
}

/// Prints and returns what has changed since the migration. Fails if Docker Swarm cannot be brought back safely.
async fn review(hosts: &ClusterHosts, out: &mut OutputStreams) -> anyhow::Result<Vec<String>> {
    let checked = on_each(hosts.members(), async |node, host| {
        if host.membership.is_none() && host.facts.installation.has_membership_record {
            bail!("the swarm daemon is stopped, and cannot stop its tasks: start it");
        }
        host.session.call(&["check_docker_restore", &node.engine_root]).await
    });
    let mut obstacles: Vec<_> = checked
        .await
        .err()
        .iter()
        .flat_map(|it| it.to_string().lines().map(str::to_owned).collect::<Vec<_>>())
        .collect();
    let (record, mut changes) = (&hosts.record, Vec::new());
    if record.phase == MigrationPhase::Migrated {
        let cluster = &hosts.first_manager()?.1.client;
        let read = async {
            anyhow::Ok((
                fingerprints(cluster).await?,
                cluster.list_volumes(&FilterArgs::default(), false).await?,
            ))
        };
        match read.await {
            Ok((now, volumes)) => {
                changes = changes_between(&record.baseline, &now);
                obstacles.extend(added_nodes(record, &now).chain(moved_volumes(record, &volumes)));
            }
            Err(error) => changes.push(format!(
                "unknown, as are moved volumes, because the swarm cannot be read: {error:#}"
            )),
        }
    }
    match changes.as_slice() {
        [] => out.line("Nothing was changed since the migration.")?,
        all => out.line(format_args!(
            "Changed since the migration, and not in Docker Swarm:\n  {}",
            all.join("\n  ")
        ))?,
    }
    refuse_obstacles(&obstacles)?;
    out.line("All tasks and all engines restart. The data in volumes stays as it is now; what Docker Swarm lacks, such as accounts, \
         network policy and cluster images, is deleted.")?;
    Ok(changes)
}

/// Returns a digest of each object of the new cluster, by kind and name.
pub(super) async fn fingerprints(cluster: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let (all, mut found) = (FilterArgs::default(), BTreeMap::new());
    let digest = |value: serde_json::Value| ContentDigest::of(value.to_string().as_bytes()).hex();
    for kind in [ObjectKind::Network, ObjectKind::Secret, ObjectKind::Config] {
        found.extend(
            object_ids(cluster, kind)
                .await?
                .into_iter()
                .map(|(name, id)| (format!("{} {name}", kind.as_str()), id)),
        );
    }
    for node in cluster.list_nodes(&all).await? {
        found.insert(
            format!("node {}", node.description.machine.hostname),
            digest(json!(node.spec)),
        );
    }
    let tasks = cluster.list_tasks(&all.clone().with("desired-state", "running")).await?;
    for service in cluster.list_services(&all).await? {
        let spec = &service.spec;
        found.insert(
            format!("service {}", spec.name),
            digest(json!(spec_fields(spec, &BTreeMap::new()))),
        );
        let mounts = &spec.task_template.container_spec.mounts;
        if !spec.mode.is_per_node()
            && mounts.iter().any(|it| it.kind == MountKind::Bind && !it.read_only)
        {
            let nodes: BTreeSet<_> = tasks
                .iter()
                .filter(|it| it.service_id == service.id)
                .map(|it| &it.node_id)
                .collect();
            found.insert(
                format!("the set of nodes on whose host paths {} writes", spec.name),
                digest(json!(nodes)),
            );
        }
    }
    Ok(found)
}

pub(super) fn changes_between(
    before: &BTreeMap<String, String>,
    now: &BTreeMap<String, String>,
) -> Vec<String> {
    let all: BTreeSet<_> = before.keys().chain(now.keys()).collect();
    let change = |name: &String| match (before.get(name), now.get(name)) {
        (None, _) => Some(format!("{name} was added")),
        (_, None) => Some(format!("{name} was removed")),
        (old, new) => (old != new).then(|| format!("{name} was changed")),
    };
    all.into_iter().filter_map(change).collect()
}

/// Returns an obstacle for each node that Docker Swarm does not have, and whose tasks would therefore keep running.
fn added_nodes(
    record: &MigrationRecord,
    now: &BTreeMap<String, String>,
) -> impl Iterator<Item = String> {
    let names = now.keys().filter_map(|it| it.strip_prefix("node "));
    let added =
        names.filter(|name| !record.nodes.iter().any(|it| it.hostname == *name && !it.is_left_out));
    added.map(|name| format!("{name} has joined since the migration: drain it, run `swarm leave` there, and `swarm node rm {name}`"))
}

/// Returns an obstacle for each volume whose current data is no longer on the node on which Docker Swarm would use it.
pub(super) fn moved_volumes(record: &MigrationRecord, volumes: &[ApiVolume]) -> BTreeSet<String> {
    let current: Vec<_> =
        volumes.iter().filter(|it| it.standing.as_deref() == Some("current")).collect();
    let moved = record.services.iter().flat_map(|it| &it.volumes).filter_map(|(node, name)| {
        let home = &record.nodes.iter().find(|it| it.id == *node && !it.is_left_out)?.hostname;
        let copies: Vec<_> = current.iter().filter(|it| it.name == *name).map(|it| &it.hostname).collect();
        let other = copies.first().filter(|_| !copies.contains(&home))?;
        Some(format!("the volume {name} has moved from {home} to {other}: run `swarm volume move {other}/{name} {home}`"))
    });
    moved.collect()
}

/// Brings Docker Swarm back, and returns a message for each service that does not run there.
async fn restore(
    hosts: &ClusterHosts,
    unlock_key: &str,
    out: &mut OutputStreams,
) -> anyhow::Result<Vec<String>> {
    out.line("Stopping the tasks of the swarm")?;
    on_each(hosts.members(), leave_swarm).await?;
    out.line("Restarting the engines with the state of Docker Swarm")?;
    let stopped = on_each(hosts.members(), async |node, host| {
        let stopped = host.session.call(&["restore_docker_swarm", &node.engine_root]).await?;
        let engine = host.session.engine_client();
        if engine.system_info().await?.swarm.local_node_state == "locked" {
            engine.unlock_swarm(unlock_key).await.context("cannot unlock Docker Swarm")?;
        }
        Ok(stopped
            .lines()
            .map(|id| format!("WARNING: {}: the container {id} did not start again", node.hostname))
            .collect::<Vec<_>>())
    });
    stopped.await?.concat().iter().try_for_each(|warning| out.note(warning))?;
    let engine = hosts.first_manager()?.1.session.engine_client();
    let all_ready = async || {
        let nodes = engine.list_nodes(&FilterArgs::default()).await?;
        let missing = hosts
            .members()
            .find(|(node, _)| !nodes.iter().any(|it| it.id == node.id && is_ready(it)));
        missing.map_or(Ok(()), |(node, _)| {
            bail!("{} has not returned to Docker Swarm: see its engine's log", node.hostname)
        })
    };
    retry_until(READY_TIMEOUT, all_ready).await?;
    out.line("Starting the tasks on their former nodes")?;
    let failures = restart::restart_services(&engine, &hosts.record).await?;
    resume_docker_swarm(hosts).await.map(|()| failures)
}

async fn leave_swarm(_: &RecordedNode, host: &SurveyedHost) -> anyhow::Result<()> {
    if host.membership.is_none() && !host.facts.installation.has_membership_record {
        return Ok(());
    }
    // An earlier command's request may still be in progress.
    let leave = async || match host.client.system_info().await?.swarm.local_node_state.as_str() {
        "inactive" => Ok(()),
        _ => host.client.leave_swarm(true).await,
    };
    retry_until(READY_TIMEOUT, leave).await.context("cannot leave the swarm")
}
