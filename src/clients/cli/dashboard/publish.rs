//! `swarm dashboard publish` and `unpublish`: the dashboard at a host name of the reverse proxy.

use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Subcommand;
use swarm_api_types::routes::RouteCertificate;
use swarm_domain::route::dashboard::DASHBOARD_SERVICE;

use crate::command_context::CommandContext;
use crate::os;

/// The interval between two checks of the dashboard's route and certificate.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of checks after which the command stops waiting for a certificate.
const MAX_POLLS: u32 = 300;

/// The subcommands of `swarm dashboard`, which add and remove the dashboard's route in the reverse proxy.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum DashboardRouteCommand {
    /// Serve the dashboard over HTTPS at a host name, on port 443 of every node
    #[command(after_help = "Examples:
  swarm dashboard publish swarm.example.com

The host name must resolve to one or more nodes. It gets a certificate like any route, and people
log in with their accounts. The command waits until the nodes have the route and the certificate.")]
    Publish {
        /// Host name, which no service may use
        host: String,
    },
    /// Stop serving the dashboard at its host name
    #[command(after_help = "Examples:
  swarm dashboard unpublish")]
    Unpublish,
}

impl DashboardRouteCommand {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Publish { host } => {
                ctx.client.publish_dashboard(&host).await?;
                wait_until_served(ctx).await
            }
            Self::Unpublish => {
                ctx.client.unpublish_dashboard().await?;
                Ok(ctx.out.note("The dashboard is not published at any host name.")?)
            }
        }
    }
}

/// Waits until the dashboard's route has a certificate, and prints its URL.
async fn wait_until_served(ctx: &mut CommandContext) -> anyhow::Result<()> {
    for poll in 0..MAX_POLLS {
        // Nodes report a port that another program holds only after they have applied the route.
        os::sleep(POLL_INTERVAL).await;
        let found = ctx.client.list_routes().await?;
        let route = found.routes.iter().find(|route| route.service == DASHBOARD_SERVICE);
        let route = route.context("somebody else has unpublished the dashboard meanwhile")?;
        let (host, certificate) = (&route.name, route.certificate.as_ref());
        let notes: Vec<_> =
            found.notes.iter().filter(|it| it.service == DASHBOARD_SERVICE).collect();
        if let Some(note) = notes.iter().find(|note| note.drops_route) {
            bail!(
                "the dashboard is published at {host}, but no node serves it: {}: {}",
                note.label,
                note.text
            );
        }
        match certificate.filter(|it| it.until.is_none()) {
            Some(RouteCertificate { error, .. }) if error.is_empty() => {
                if poll == 0 {
                    ctx.out.note(format!("Waiting for a certificate for {host}"))?;
                }
                continue;
            }
            Some(RouteCertificate { error, next_try: Some(_), .. }) => bail!(
                "the dashboard is published at {host}, but has no certificate: {error}; the order \
                 is retried, and `swarm route ls` shows its state"
            ),
            Some(RouteCertificate { error, .. }) => ctx.out.warn(&format!(
                "{host} has no certificate, so the trusted proxy must terminate TLS: {error}"
            ))?,
            None => {}
        }
        for note in notes {
            ctx.out.warn(&format!("{}: {}", note.label, note.text))?;
        }
        return Ok(ctx.out.line(format!("https://{host}/"))?);
    }
    bail!(
        "the dashboard is published, but its certificate has not been issued yet: `swarm route ls` \
         shows the state of the order"
    )
}
