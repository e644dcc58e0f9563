//! `swarm volume copy` and `move`.

use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use swarm_api_types::volumes::MovePlan;
use swarm_client::ApiError;
use swarm_client::extensions::volumes::{VolumeOnNode, VolumeTransferKind};
use swarm_domain::Nanos;
use swarm_domain::text::duration;
use swarm_domain::volume::short_duration;
use swarm_values::number;

use super::steps::{ConnectionLost, follow_transfer, planned};
use crate::command_context::CommandContext;
use crate::os;

/// The maximum number of times that a volume transfer is retried after the connection to the daemon is lost. Retries are
/// `RETRY_DELAY` apart, since a daemon restarts within seconds.
const MAX_RETRIES: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The destination of a move for which the daemon chooses the node.
const BEST_NODE: &str = "*";

/// The volume, the destination node and the bandwidth limit of a copy or move.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeTransferArgs {
    /// Volume name; prefix it with the node if several nodes have a volume of this name
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// Destination node
    #[arg(value_name = "NODE")]
    node: String,
    /// Bandwidth limit in bytes per second, such as 50MB [default: no limit]
    #[arg(long, value_name = "BYTES", value_parser = number::bytes)]
    limit: Option<i64>,
}

/// The arguments of `swarm volume copy`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeCopyArgs {
    #[command(flatten)]
    transfer: VolumeTransferArgs,
    /// Keep the copy up to date by syncing changes at this interval, such as 15m; 0 stops syncing
    #[arg(long, value_name = "TIME", value_parser = duration::parse_extended)]
    every: Option<Nanos>,
    /// Switch to the copy automatically when the volume's node is lost
    #[arg(long, requires = "every")]
    failover: bool,
    /// Oldest that the copy may be when its node is lost [default: 3 intervals, at least 1m]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_extended, requires = "failover")]
    max_age: Option<Nanos>,
}

impl VolumeCopyArgs {
    /// Runs `swarm volume copy`, which creates a standby copy of a volume: a copy on another node that a service can
    /// later switch to.
    pub(super) async fn copy(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let [every, max_age] = [self.every, self.max_age].map(|it| Some(it?.duration().as_secs()));
        let kind = match every {
            Some(every) if self.failover => VolumeTransferKind::Failover { every, max_age },
            _ => VolumeTransferKind::Copy { every },
        };
        self.transfer.transfer(ctx, kind).await?;
        let VolumeTransferArgs { volume, node, .. } = self.transfer;
        let failover = if self.failover { " and takes over automatically" } else { "" };
        let text = match self.every {
            None => format!("{node} has a standby copy of {volume}; no container uses it"),
            Some(Nanos(0)) => format!("the copy of {volume} on {node} is no longer synced"),
            Some(every) => {
                let every = short_duration(every.duration());
                format!(
                    "{node} has a standby copy of {volume}, which is synced every {every}{failover}"
                )
            }
        };
        Ok(ctx.out.line(text)?)
    }
}

/// Whether the daemon rejected a request with a 4xx status, so that a retry would fail too.
fn is_permanent_error(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|refusal| (400..500).contains(&refusal.status))
}

/// Checks with a dry run whether a volume can be moved, and returns the node to which it would move.
pub(super) async fn plan_move(
    ctx: &CommandContext,
    volume: VolumeOnNode<'_>,
    to: &str,
) -> anyhow::Result<MovePlan> {
    planned(ctx.client.plan_volume_move(volume, to).await?).await
}

/// Moves a volume to another node as a step of another command, such as a node drain, and reports the result on standard
/// error.
pub(super) async fn relocate(
    ctx: &mut CommandContext,
    volume: VolumeOnNode<'_>,
    to: &str,
) -> anyhow::Result<()> {
    let VolumeOnNode { node: from, name } = volume;
    let flags =
        VolumeTransferArgs { volume: format!("{from}/{name}"), node: to.to_owned(), limit: None };
    let to = flags.transfer(ctx, VolumeTransferKind::Move).await?;
    Ok(ctx.out.note(format!("{name} is on {to} now"))?)
}

impl VolumeTransferArgs {
    /// Runs `swarm volume move`, which moves a volume and its services to another node.
    pub(super) async fn relocate(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let node = self.transfer(ctx, VolumeTransferKind::Move).await?;
        let volume = self.volume;
        let text =
            format!("{volume} is on {node} now; the previous copy is kept until you remove it");
        Ok(ctx.out.line(text)?)
    }

    /// Runs a transfer, and returns the name of its destination.
    async fn transfer(
        &self,
        ctx: &mut CommandContext,
        kind: VolumeTransferKind,
    ) -> anyhow::Result<String> {
        let source = VolumeOnNode::parse(&self.volume);
        let (volume, limit) = (source.name, self.limit.unwrap_or_default());
        let (mut tries, mut node) = (0, self.node.clone());
        loop {
            let mut announced = None;
            let followed = match ctx.client.transfer_volume(source, &node, kind, limit).await {
                Ok(steps) => follow_transfer(ctx, steps, &mut announced).await.map(drop),
                Err(error) if tries > 0 && !is_permanent_error(&error) => {
                    Err(error.context(ConnectionLost))
                }
                Err(error) => return Err(error),
            };
            // A retry resumes the move to the node that the daemon has chosen.
            if let Some(chosen) = announced.filter(|_| node == BEST_NODE) {
                node = chosen;
            }
            match followed {
                Err(error) if error.is::<ConnectionLost>() && tries < MAX_RETRIES => {
                    tries += 1;
                    ctx.out.note("the connection to the daemon was lost; retrying")?;
                    os::sleep(RETRY_DELAY).await;
                }
                ended => {
                    ended.with_context(|| format!("cannot transfer {volume} to {node}"))?;
                    return Ok(node);
                }
            }
        }
    }
}
