//! `swarm route`: manages the reverse proxy's routes from ports 80 and 443 to services.

mod import;
mod ls;
mod pause;

use clap::Subcommand;
pub(super) use ls::traffic;

use super::command_context::CommandContext;

/// The subcommands of `swarm route`, which list and pause the reverse proxy's routes, and import TLS certificates.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// List routes with their services, traffic and certificates
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm route ls
  swarm route ls --format '{{.Address}} {{.Errors}}'"
    )]
    Ls(ls::ListRoutesArgs),
    /// Respond to a host name's requests with status 503 and a maintenance page, while its tasks keep running
    Pause(pause::RoutePauseArgs),
    /// Serve a paused host name again
    Resume(pause::RouteResumeArgs),
    /// Import TLS certificates from Traefik's acme.json
    Import(import::RouteImportArgs),
}

impl RouteCommand {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Ls(command) => command.run(ctx).await,
            Self::Pause(command) => command.run(ctx).await,
            Self::Resume(command) => command.run(ctx).await,
            Self::Import(command) => command.run(ctx).await,
        }
    }
}
