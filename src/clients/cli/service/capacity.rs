//! The confirmation prompt for scaling a service beyond the cluster's capacity, where one mistyped digit would fill every
//! node.

use std::io::IsTerminal;

use anyhow::bail;
use clap::Args;
use swarm_api_types::services::ServiceCapacityResponse;
use swarm_domain::service::scale_risk::{MAX_UNCONFIRMED_REPLICAS, ScaleRisk};

use crate::command_context::CommandContext;
use crate::os;

/// The `--yes` flag, which skips the confirmation prompt when the requested replicas exceed the cluster's capacity.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct CapacityConfirmationFlags {
    /// Do not prompt for confirmation if the replicas exceed the cluster's capacity
    #[arg(short = 'y', long)]
    yes: bool,
}

/// Returns a message that the requested replica count exceeds the cluster's capacity, or `None` if all tasks fit.
fn excess(capacity: ServiceCapacityResponse, name: &str, count: u64) -> Option<String> {
    let ServiceCapacityResponse { running, room } = capacity;
    (ScaleRisk::of(running, count, room) == Some(ScaleRisk::ExceedsCapacity)).then(|| {
        format!("{name}: the cluster has capacity for {room} tasks, but {count} are requested")
    })
}

impl CapacityConfirmationFlags {
    /// Prompts for confirmation if `count` exceeds the cluster's capacity. Without a terminal it returns a warning
    /// instead, so that scripts continue.
    pub(crate) async fn confirm(
        &self,
        ctx: &mut CommandContext,
        name: &str,
        count: u64,
    ) -> anyhow::Result<Option<String>> {
        if count <= MAX_UNCONFIRMED_REPLICAS {
            return Ok(None);
        }
        // Errors are ignored: older daemons lack this route, and a missing service is reported later.
        let Ok(room) = ctx.client.service_capacity(name).await else { return Ok(None) };
        let Some(excess) = excess(room, name, count).filter(|_| !self.yes) else { return Ok(None) };
        if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
            return Ok(Some(format!("{excess}: the remaining tasks stay pending")));
        }
        ctx.out.error_bytes(format!("{excess}. Continue? [y/N] ").as_bytes())?;
        match os::line().await?.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(None),
            _ => bail!("canceled: the service was not changed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_counts_beyond_capacity_need_confirmation() {
        let room = ServiceCapacityResponse { running: 3, room: 3_000 };
        assert_eq!(excess(room, "web", 3_000), None);
        let text = excess(room, "web", 99_999).unwrap();
        assert_eq!(text, "web: the cluster has capacity for 3000 tasks, but 99999 are requested");
        assert_eq!(
            excess(ServiceCapacityResponse { running: 3, room: 2 }, "web", 3),
            None,
            "they run"
        );
    }
}
