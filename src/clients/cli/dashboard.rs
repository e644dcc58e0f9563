//! `swarm dashboard`: shows the cluster in a browser while the command runs.
//!
//! The daemon serves the page. This process is a reverse proxy for it on the loopback interface (`proxy`), and reaches the
//! daemon like every other command. The printed URL has a single-use token, which starts the browser's `session`.

mod proxy;
mod publish;
mod session;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context, bail};
use clap::Args;
use hyper_util::rt::TokioIo;
use swarm_api_types::status::StatusResponse;
use tokio::net::TcpListener;

use crate::command_context::CommandContext;
use crate::os::{self, StdoutKind};
use proxy::DashboardProxy;
use publish::DashboardRouteCommand;
use session::DashboardSession;

/// The arguments of `swarm dashboard`, which serves the web dashboard on this machine.
#[derive(Args, Clone, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  swarm dashboard
  swarm -H ssh://root@host-1 dashboard
  swarm dashboard publish swarm.example.com

In a terminal, the command opens the default browser, or the one that BROWSER names.
Press Ctrl-C to stop the dashboard."
)]
pub(crate) struct DashboardArgs {
    /// Port to listen on, on the loopback interface (default: any free port)
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Only print the URL, and do not open a browser
    #[arg(long)]
    no_browser: bool,
    #[command(subcommand)]
    command: Option<DashboardRouteCommand>,
}

impl DashboardArgs {
    /// Serves the web dashboard until the user stops the command.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if let Some(command) = self.command {
            return command.run(ctx).await;
        }
        let status: StatusResponse = serde_json::from_slice(&ctx.client.status_raw().await?)
            .context("cannot parse the daemon's status")?;
        if status.cluster.is_none() {
            // This request fails with the reason why there is nothing to show: the node is not a manager, or is not part
            // of a swarm.
            ctx.client.inspect_swarm().await?;
        }
        let addr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), self.port);
        let listener = match TcpListener::bind(addr).await {
            Ok(listener) => listener,
            Err(error) => bail!("cannot listen on {addr}: {error}; choose another --port"),
        };
        let addr = listener.local_addr().context("cannot get the listener's address")?;
        let session = DashboardSession::new()?;
        let url = format!("http://{addr}/?token={}", session.token);
        let proxy = Arc::new(DashboardProxy { client: ctx.client.clone(), session });
        ctx.out.line(&url)?;
        // A program that reads the URL needs its single-use token for itself.
        let wants_browser = !self.no_browser && ctx.out.screen() != StdoutKind::Plain;
        ctx.out.note(if wants_browser && os::open_in_browser(&url) {
            "Opening this single-use URL in your browser. Press Ctrl-C to stop the dashboard."
        } else {
            "Open this single-use URL in a browser on this machine. Press Ctrl-C to stop the \
             dashboard."
        })?;
        tokio::select! {
            biased;
            () = os::interrupted() => Ok(()),
            error = accept(&listener, &proxy) => Err(error).context("the dashboard stopped accepting connections"),
        }
    }
}

/// Accepts connections until an error occurs.
async fn accept(listener: &TcpListener, proxy: &Arc<DashboardProxy>) -> std::io::Error {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => return error,
        };
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY on a browser connection");
        }
        let proxy = Arc::clone(proxy);
        os::spawn(async move {
            let service = hyper::service::service_fn(|request| {
                let proxy = Arc::clone(&proxy);
                async move { Ok::<_, !>(proxy.handle(request).await) }
            });
            let connection = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .with_upgrades();
            if let Err(error) = connection.await {
                tracing::debug!(%error, "browser connection failed");
            }
        });
    }
}
