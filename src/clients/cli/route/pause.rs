//! `swarm route pause` and `resume`: begin and end the maintenance of a site.

use clap::Args;
use swarm_api_types::routes::{PauseHostRequest, PauseHostResponse};
use swarm_domain::route::pause::parse_host;

use crate::command_context::CommandContext;

/// The arguments of `swarm route pause`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm route pause shop.example.com
  swarm route pause shop.example.com --allow 203.0.113.7 --allow 10.0.0.0/8

Waits until all nodes refuse new requests. The pause outlasts deployments and rollbacks.")]
pub(crate) struct RoutePauseArgs {
    /// The host name or wildcard of a route
    #[arg(value_parser = parse_host)]
    host: String,
    /// Keep serving the clients with this address or in this range; replaces those of an earlier pause
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    allow: Vec<String>,
}

/// The arguments of `swarm route resume`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm route resume shop.example.com")]
pub(crate) struct RouteResumeArgs {
    /// The paused host name or wildcard
    #[arg(value_parser = parse_host)]
    host: String,
}

impl RoutePauseArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let response =
            ctx.client.pause_host(&self.host, &PauseHostRequest { allow: self.allow }).await?;
        print(ctx, &self.host, "Paused", &response)
    }
}

impl RouteResumeArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let response = ctx.client.resume_host(&self.host).await?;
        print(ctx, &self.host, "Resumed", &response)
    }
}

fn print(
    ctx: &mut CommandContext,
    host: &str,
    verb: &str,
    response: &PauseHostResponse,
) -> anyhow::Result<()> {
    ctx.out.changed(host, format_args!("{verb} the routes of {host}"))?;
    Ok(response.warnings.iter().try_for_each(|warning| ctx.out.note(warning))?)
}
