//! `swarm migrate`: takes over a running Docker Swarm on its own hosts, and returns to it.
//!
//! ```text
//! plan (pure) ─▶ install, read secrets, probe ─▶ pause nodes ─▶ all leave ─▶ init, join, import ─▶ compare ─▶ --finish
//!                                                Pausing        Switching                          Migrated └▶ --undo
//! ```
//!
//! The two clusters never run side by side, since they need the same ports and volumes: no task of one starts before all hosts
//! have stopped those of the other. The managers hold a record with the phase, which is written before the phase begins, and
//! every step can be repeated. `migrate.sh` contains what is executed on the hosts.
//!
//! Docker Swarm knows nothing of volumes. So its nodes are paused before the switch, and on the way back each service is
//! constrained to its former nodes until it runs.

mod addresses;
mod changes;
mod cluster_hosts;
mod cluster_volumes;
mod credentials;
mod departure;
mod differences;
mod docker_clients;
mod docker_swarm;
mod either_cluster;
mod expectations;
mod firewall_rules;
mod host_state;
mod installation;
mod kept_ids;
mod known_fields;
mod omissions;
mod plan;
mod plugin_warmup;
mod prepare;
mod record;
mod replicas;
mod report;
mod restart;
mod review;
mod standalone;
mod switch;
#[cfg(test)]
mod tests;
mod undo;
mod unsupported;
mod verify;
mod volume_handover;

use anyhow::{Context as _, bail};
use swarm_client::address::{Address, SshTarget};
use swarm_console::command_context::{CommandContext, OutputStreams};
use swarm_console::os;
use swarm_domain::text::shell::quote;
use swarm_values::UsageError;

use self::cluster_hosts::ClusterHosts;
use self::record::{MigrationPhase, MigrationRecord};
use super::facts::EngineFacts;
use super::first_manager::survey_host;
use super::program::NodeSetupOptions;

/// A request to begin, continue, undo or finish a migration from Docker Swarm.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "one for each flag")]
pub struct MigrateRequest {
    /// A manager, then the nodes whose SSH addresses cannot be derived; empty for the host of the current context.
    pub targets: Vec<SshTarget>,
    pub undo: bool,
    pub finish: bool,
    /// Whether the user has confirmed in advance.
    pub yes: bool,
    /// Whether the plan lists all objects.
    pub verbose: bool,
    pub setup: NodeSetupOptions,
}

impl MigrateRequest {
    /// Begins, continues, undoes or finishes the migration.
    pub async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let target = match (self.targets.first(), ctx.client.address()) {
            (Some(target), _) => target.clone(),
            (None, Address::Ssh(endpoint)) => {
                endpoint.targets().first().context("the context has no host")?.clone()
            }
            (None, Address::Socket(_) | Address::Tls(_)) => {
                bail!(UsageError(
                    "the current context does not use ssh: name a manager, as ssh://root@HOST"
                        .to_owned()
                ))
            }
        };
        let manager = survey_host(&target, &mut ctx.out).await?;
        if let Some(reason) = manager.facts.missing_root_reason() {
            bail!("{}: {reason}", manager.name());
        }
        let Some(record) = MigrationRecord::read(&manager).await? else {
            if self.undo || self.finish {
                bail!(
                    "there is no migration to finish or undo on {}: either it has ended already, or this host was not a manager of the \
                     migrated swarm; in that case, name one that was",
                    manager.name()
                );
            }
            let has_left = matches!(
                manager.facts.engine,
                EngineFacts::Running { is_in_swarm_mode: false, .. }
            );
            return match manager.membership.as_ref().filter(|it| has_left && it.local_node_state == "active") {
                Some(it) if it.control_available => Ok(ctx.out.line(format_args!(
                    "{} already manages a swarm: the migration is finished, and there is nothing to do.",
                    manager.name()
                ))?),
                Some(_) => bail!("{} is already a worker of a swarm: name one of its managers", manager.name()),
                None => prepare::migrate(&self, manager, ctx).await,
            };
        };
        let mut hosts = ClusterHosts::connect(record, &self.targets, &mut ctx.out).await?;
        match hosts.record.phase {
            _ if self.undo => undo::undo(&self, hosts, ctx).await,
            _ if self.finish => self.finish(&hosts, ctx).await,
            MigrationPhase::Undoing => bail!("the return to Docker Swarm is incomplete: continue it with `{} --undo`", hosts.command()),
            MigrationPhase::Pausing | MigrationPhase::Switching if self.is_dry_run() => {
                Ok(ctx.out.line("A migration was interrupted. Repeat the command without --dry-run, or with --undo.")?)
            }
            MigrationPhase::Pausing => {
                undo::resume_docker_swarm(&hosts).await?;
                prepare::migrate(&self, manager, ctx).await
            }
            MigrationPhase::Switching => {
                hosts.require_all()?;
                let definition = hosts.read_definition().await?;
                switch::switch(&mut hosts, &definition, ctx).await
            }
            MigrationPhase::Migrated => switch::add_returned_nodes(&self, hosts, ctx).await,
        }
    }

    const fn is_dry_run(&self) -> bool {
        self.setup.program.dry_run
    }

    async fn finish(&self, hosts: &ClusterHosts, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if hosts.record.phase != MigrationPhase::Migrated {
            bail!(
                "the migration is incomplete: continue it with `{}{}`",
                hosts.command(),
                if hosts.record.phase == MigrationPhase::Undoing { " --undo" } else { "" }
            );
        }
        for (node, reason) in &hosts.unreachable {
            let step = if node.is_left_out {
                format!(
                    "when it is back, run `docker swarm leave` there, and `swarm node add {}` here",
                    quote(&node.ssh)
                )
            } else {
                format!(
                    "remove {}/swarm-before-migration and /var/lib/swarm-migration there",
                    node.engine_root
                )
            };
            ctx.out.note(format_args!("WARNING: {}: {reason}; {step}", node.hostname))?;
        }
        if let Some((node, _)) = hosts.reached().find(|(node, _)| node.is_left_out) {
            bail!(
                "{} is back, and still belongs to Docker Swarm: run `{}` first",
                node.hostname,
                hosts.command()
            );
        }
        if self.is_dry_run() {
            return Ok(ctx.out.line("Dry run: Docker Swarm's state would be deleted.")?);
        }
        hosts.forget().await?;
        Ok(ctx.out.line(
            "Docker Swarm's state is deleted. Set \"live-restore\": true in /etc/docker/daemon.json and reload the engines, so \
             that containers survive their restarts.",
        )?)
    }
}

/// Asks a question on the terminal, and fails unless the user agrees.
fn confirm(question: &str, out: &mut OutputStreams) -> anyhow::Result<()> {
    out.text(format_args!("{question} [y/N] "))?;
    if os::read_confirmation() { Ok(()) } else { bail!("nothing was changed") }
}
