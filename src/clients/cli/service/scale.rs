//! `swarm service scale` and `swarm service rollback`.

use anyhow::bail;
use clap::Args;
use swarm_client::service_actions;
use swarm_values::UsageError;

use super::capacity::CapacityConfirmationFlags;
use super::follow::{self, SubmitAndWaitFlags};
use crate::command_context::CommandContext;

/// The arguments of `swarm service scale`, which sets the replica counts of services.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service scale web=5
  swarm service scale --detach web=5 api=2")]
pub(crate) struct ScaleArgs {
    /// Services and their desired numbers of replicas
    #[arg(value_name = "SERVICE=REPLICAS", required = true)]
    wishes: Vec<String>,
    #[command(flatten)]
    room: CapacityConfirmationFlags,
    #[command(flatten)]
    follow: SubmitAndWaitFlags,
}

/// The arguments of `swarm service rollback`, which reverts a service to its previous spec.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service rollback web")]
pub(crate) struct ServiceRollbackArgs {
    /// Service name or ID
    service: String,
    #[command(flatten)]
    follow: SubmitAndWaitFlags,
}

/// Parses a service name and a replica count, such as `web=5`.
fn parse_scale_target(text: &str) -> anyhow::Result<(&str, u64)> {
    let Some((name, count)) = text.split_once('=').filter(|(name, _)| !name.is_empty()) else {
        let text =
            format!("invalid scale specifier '{text}': expected SERVICE=REPLICAS, such as web=5");
        bail!(UsageError(text));
    };
    let Ok(number) = count.parse() else {
        let text = format!("{name}: invalid replicas value {count}: expected a number");
        bail!(UsageError(text));
    };
    Ok((name, number))
}

impl ScaleArgs {
    /// Scales the services and waits until they converge.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let wishes = self
            .wishes
            .iter()
            .map(|text| parse_scale_target(text))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut scaled = Vec::new();
        let mut failures = Vec::new();
        for (name, count) in wishes {
            let done = match self.room.confirm(ctx, name, count).await {
                Ok(warning) => {
                    warning.iter().try_for_each(|warning| ctx.out.note(warning))?;
                    service_actions::scale(&ctx.client, name, count).await
                }
                Err(refusal) => Err(refusal),
            };
            match done {
                Ok(version) => {
                    ctx.out.line(format_args!("{name} scaled to {count}"))?;
                    scaled.push(version);
                }
                Err(error) => failures.push(format!("{name}: {error:#}")),
            }
        }
        for version in scaled {
            follow::wait_for_convergence(ctx, version, &self.follow).await?;
        }
        swarm_client::combine_failures(&failures)
    }
}

impl ServiceRollbackArgs {
    /// Rolls the service back to its previous spec and waits until it converges.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let (version, updated) = service_actions::roll_back(&ctx.client, &self.service).await?;
        for warning in updated.warnings.iter().flatten() {
            ctx.out.warn(warning)?;
        }
        ctx.out.changed(&self.service, format_args!("Rolling back service {}", self.service))?;
        follow::wait_for_convergence(ctx, version, &self.follow).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scale_target_is_parsed_into_service_and_count() {
        assert_eq!(parse_scale_target("web=5").unwrap(), ("web", 5));
        assert!(parse_scale_target("web").unwrap_err().to_string().contains("SERVICE=REPLICAS"));
        assert!(
            parse_scale_target("web=many")
                .unwrap_err()
                .to_string()
                .contains("invalid replicas value")
        );
    }
}
