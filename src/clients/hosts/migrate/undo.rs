//! `swarm migrate --undo`: makes the hosts leave the new cluster, and brings Docker Swarm back from its saved state.
//!
//! That state is in `swarm-before-migration`, in the engine's root directory. Afterwards `docker service rollback` has no
//! previous version, and Docker Swarm gives a task any free cluster volume of its group, as at every restart. Only a cluster
//! that responds can tell that a node was added since the migration. Cluster volumes and snapshots that were added stay in
//! the storage system.

use anyhow::{Context as _, anyhow, bail};
use swarm_client::filters::FilterArgs;
use swarm_console::command_context::{CommandContext, OutputStreams};
use swarm_console::os;
use swarm_console::unlock_key::read_unlock_key;
use swarm_domain::cluster_image::ContentDigest;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::departure::with_grace_note;
use super::docker_swarm::is_ready;
use super::either_cluster::{set_availability, wait_until_running};
use super::host_state::HostState;
use super::record::{MigrationPhase, MigrationRecord, RecordedNode};
use super::review::UndoReview;
use super::standalone::{self, AttachmentStep, ContainerProblems};
use super::{MigrateRequest, confirm, plugin_warmup, restart, verify, volume_handover};
use crate::facts::FactLines;
use crate::session::printable;
use crate::survey::SurveyedHost;
use crate::{READY_TIMEOUT, refuse_obstacles, retry_until};

/// How often an engine is restarted whose overlay networks do not start.
const MAX_ENGINE_RESTARTS: usize = 3;

/// Returns to Docker Swarm, or continues that.
pub(super) async fn undo(
    args: &MigrateRequest,
    mut hosts: ClusterHosts,
    ctx: &mut CommandContext,
) -> anyhow::Result<()> {
    hosts.require_all()?;
    let phase = hosts.record.phase;
    let review = match phase {
        MigrationPhase::Switching | MigrationPhase::Migrated => {
            Some(UndoReview::read(&hosts).await?)
        }
        MigrationPhase::Pausing | MigrationPhase::Undoing => None,
    };
    review.iter().try_for_each(|it| print_review(it, &mut ctx.out))?;
    if args.is_dry_run() {
        return Ok(ctx.out.line("Dry run: nothing was changed.")?);
    }
    if phase == MigrationPhase::Pausing {
        resume_docker_swarm(&hosts).await?;
        return Ok(ctx.out.line("Docker Swarm runs as before; none of its tasks was stopped.")?);
    }
    if review.as_ref().is_some_and(|it| !it.changes.is_empty()) && !args.yes {
        if !os::is_interactive() {
            bail!(
                "there is no terminal to prompt for confirmation: run `{} --undo --yes`",
                hosts.command()
            );
        }
        confirm("Discard these changes?", &mut ctx.out)?;
    }
    let mut key = String::new();
    if let Some(digest) = &hosts.record.unlock_key_digest {
        key = read_unlock_key("Please enter Docker Swarm's unlock key: ", &mut ctx.out).await?;
        if ContentDigest::of(key.as_bytes()).hex() != *digest {
            bail!(
                "that is not the key that `docker swarm unlock-key` printed: type it, or pass it on standard input; nothing was changed"
            );
        }
    }
    if let Some(UndoReview { containers, idle, stop_time, has_cluster_volumes, .. }) = review {
        hosts.record.needs_volume_drain = has_cluster_volumes;
        hosts.record.services.iter_mut().for_each(|it| it.is_idle = idle.contains(&it.name));
        (hosts.record.containers, hosts.record.stop_time) = (containers, stop_time);
    }
    hosts.record.phase = MigrationPhase::Undoing;
    hosts.save().await?;
    let failures = restore(&mut hosts, &key, &mut ctx.out).await.map_err(|error| {
        anyhow!("{error:#}\nSolve this and repeat `{} --undo`.", hosts.command())
    })?;
    if !failures.is_empty() {
        bail!(
            "Docker Swarm is back, but not everything works as before:\n  {}",
            failures.join("\n  ")
        );
    }
    Ok(ctx.out.line("Docker Swarm runs again. swarm stays installed on the hosts, and is idle.")?)
}

/// Prints what has changed since the migration. Fails if Docker Swarm cannot be brought back safely.
fn print_review(review: &UndoReview, out: &mut OutputStreams) -> anyhow::Result<()> {
    match review.changes.as_slice() {
        [] => out.line("Nothing was changed since the migration.")?,
        all => {
            out.line("Changed since the migration, and lost in Docker Swarm:")?;
            all.iter().try_for_each(|it| out.line(format_args!("  {}", printable(it))))?;
        }
    }
    refuse_obstacles(&review.obstacles)?;
    Ok(out.line("All tasks, engines and standalone containers restart. The data in volumes stays as it is now.")?)
}

/// Gives the nodes of a running Docker Swarm their availability back, and ends the migration.
pub(super) async fn resume_docker_swarm(hosts: &ClusterHosts) -> anyhow::Result<()> {
    let engine = hosts.first_manager()?.1.session.engine_client();
    for node in &hosts.record.nodes {
        set_availability(&engine, &node.id, node.spec.availability).await?;
    }
    hosts.forget().await
}

/// Brings Docker Swarm back, and returns a message for each service that does not run there.
async fn restore(
    hosts: &mut ClusterHosts,
    unlock_key: &str,
    out: &mut OutputStreams,
) -> anyhow::Result<Vec<String>> {
    out.line("Stopping the tasks of the swarm")?;
    volume_handover::drain(hosts, out).await?;
    let record = &hosts.record;
    let leave = on_each(hosts.members(), async |node, host| leave_swarm(record, node, host).await);
    with_grace_note(record.stop_time, out, leave).await?;
    out.line("Restarting the engines with the state of Docker Swarm")?;
    let mut failures = restart_engines(hosts, unlock_key).await?;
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
    plugin_warmup::begin(hosts).await?;
    let completed = restart::start_services(&engine, record).await?;
    // Docker Swarm gives no address to a container on a paused node.
    let problems = standalone::connect(hosts, AttachmentStep::JoinOld).await?;
    problems.warnings.iter().try_for_each(|it| out.note(format_args!("WARNING: {it}")))?;
    let census = wait_until_running(&engine, record, &completed, out).await?;
    restart::remove_constraints(&engine, record, &census.missing).await?;
    // A proxy may have exited because it could not resolve its services yet.
    let started = on_each(hosts.members(), async |node, host| {
        let state = HostState::read_containers(node, host).await?;
        let has_failed = |id: &&str| {
            state.containers.iter().any(|it| it.id == *id && !it.is_running && it.exit_code != 0)
        };
        let ids = record
            .containers_on(node)
            .filter(|it| it.is_running)
            .map(|it| it.id.as_str())
            .filter(has_failed);
        host.session.call(&Vec::from_iter(["start_containers"].into_iter().chain(ids))).await
    });
    started.await?;
    failures.extend(problems.failures);
    failures.extend(verify::compare(&engine, hosts, &census, &completed, out).await?);
    if let Err(error) = plugin_warmup::end(hosts).await {
        out.note(format_args!("WARNING: {error:#}"))?;
    }
    let constrained = |name| {
        format!(
            "service {name}: constraints on node.id hold it with its data: remove them once it runs"
        )
    };
    failures.extend(census.missing.keys().map(constrained));
    resume_docker_swarm(hosts).await.map(|()| failures)
}

/// Restarts the engines with their state of Docker Swarm, and starts the containers that need no overlay network. Returns a
/// message for each that fails.
async fn restart_engines(hosts: &ClusterHosts, unlock_key: &str) -> anyhow::Result<Vec<String>> {
    let record = &hosts.record;
    let restore = async |node: &RecordedNode, host: &SurveyedHost| {
        host.session.call(&["restore_docker_swarm", &node.engine_root]).await?;
        unlock(host, unlock_key).await
    };
    on_each(hosts.managers(), restore).await?;
    // A worker that finds no manager's gossip port at its start stays apart for minutes, with all its containers.
    on_each(hosts.managers(), async |_, host| ensure_gossip(host, unlock_key).await).await?;
    on_each(hosts.members().filter(|(node, _)| !node.is_manager()), restore).await?;
    let started = on_each(hosts.members(), async |node, host| {
        let later = record.containers_on(node).map(|it| it.id.as_str());
        let output = host
            .session
            .call(&Vec::from_iter(["start_interrupted_containers"].into_iter().chain(later)))
            .await?;
        Ok(ContainerProblems::parse(record, node, &output).failures)
    });
    Ok(started.await?.concat())
}

async fn unlock(host: &SurveyedHost, key: &str) -> anyhow::Result<()> {
    let engine = host.session.engine_client();
    if engine.system_info().await?.swarm.local_node_state == "locked" {
        engine.unlock_swarm(key).await.context("cannot unlock Docker Swarm")?;
    }
    Ok(())
}

/// Waits until a manager's overlay networks can work. An engine that was unlocked sometimes fails to start them until
/// its next restart.
async fn ensure_gossip(host: &SurveyedHost, unlock_key: &str) -> anyhow::Result<()> {
    for _ in 0..MAX_ENGINE_RESTARTS {
        if !FactLines(&host.session.call(&["wait_for_gossip"]).await?).has("lacks_gossip") {
            break;
        }
        host.session.call(&["restart_docker_swarm"]).await?;
        unlock(host, unlock_key).await?;
    }
    Ok(())
}

/// Makes a host leave the new cluster, and removes all that would keep Docker Swarm from working there.
async fn leave_swarm(
    record: &MigrationRecord,
    node: &RecordedNode,
    host: &SurveyedHost,
) -> anyhow::Result<()> {
    host.session.call(&["remove_docker_contexts"]).await?;
    if host.membership.is_some() || host.facts.installation.has_membership_record {
        // An earlier request may still be in progress.
        let leave = async || match host.client.system_info().await?.swarm.local_node_state.as_str()
        {
            "inactive" => Ok(()),
            _ => host.client.leave_swarm_with_grace().await,
        };
        retry_until(READY_TIMEOUT.saturating_add(record.stop_time), leave)
            .await
            .context("cannot leave the swarm")?;
    }
    // The daemon has disconnected only the containers that run.
    standalone::run_step(record, node, host, AttachmentStep::LeaveNew).await?;
    host.session.call(&["remove_swarm_remains"]).await.map(drop)
}
