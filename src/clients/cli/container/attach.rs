//! `swarm attach`: connects to the standard streams of a container's main process.

use anyhow::{Context as _, bail};
use clap::{ArgAction, Args};
use serde::Deserialize;
use swarm_client::Client;
use swarm_client::engine_api::containers::RemoteTerminal;

use super::detach_keys::DetachKeys;
use super::streams::{StreamSession, StreamSessionOutcome};
use super::target::TargetContainer;
use super::{RemoteExitStatus, terminal};
use crate::command_context::CommandContext;
use crate::os::{self, TerminationListener};

/// The arguments of `swarm attach`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm attach --no-stdin --sig-proxy=false web     watch the output until Ctrl-C
  swarm attach console.1                            Ctrl-P Ctrl-Q detaches from a terminal

The exit status is that of the container.")]
pub(crate) struct AttachArgs {
    /// Key sequence that detaches from the terminal [default: ctrl-p,ctrl-q]
    #[arg(long, value_name = "KEYS")]
    detach_keys: Option<DetachKeys>,
    /// Do not attach standard input
    #[arg(long)]
    no_stdin: bool,
    /// Forward signals, such as Ctrl-C, to a container without a terminal
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true,
          default_value_t = true, default_missing_value = "true")]
    sig_proxy: bool,
    /// Service, task (such as web.2) or container ID, optionally followed by /SIDECAR
    #[arg(value_name = "CONTAINER")]
    container: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerWaitResponse {
    status_code: i64,
}

impl AttachArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let detach_keys = DetachKeys::or_configured(self.detach_keys)?;
        let (client, name) = (ctx.client.clone(), &self.container);
        let target = TargetContainer::resolve(&client, name).await?;
        let container = client.inspect_container(&target.reference).await?;
        if !container.state.running {
            bail!("container {name} is not running: `swarm service logs` shows its last output");
        }
        if container.state.paused {
            bail!("container {name} is paused: run `swarm service unpause {name}` first");
        }
        let mut streams = container.config;
        streams.open_stdin &= !self.no_stdin;
        if streams.tty && streams.open_stdin {
            terminal::require_terminal("add --no-stdin")?;
        }
        target.announce(ctx)?;
        let reference = &target.reference;
        // The wait begins first, because a replacement task may take over the name once the container has exited.
        let mut exit = client.wait_for_container(reference).await?;
        let connection = client.attach_container(reference, streams, &detach_keys.text).await?;
        let session =
            StreamSession { streams, terminal: RemoteTerminal::Container(reference), detach_keys };
        let attached = async {
            if session.relay(ctx, connection).await? == StreamSessionOutcome::Detached {
                return Ok(());
            }
            let exit: Option<ContainerWaitResponse> = exit.next_object().await?;
            let exit =
                exit.context("the output is incomplete: the connection to the container was lost")?;
            RemoteExitStatus::check(exit.status_code)
        };
        if !self.sig_proxy || streams.tty {
            return attached.await;
        }
        let signals = TerminationListener::install().context("cannot handle signals")?;
        tokio::select! {
            outcome = attached => outcome,
            never = forward_signals(signals, &client, reference) => match never {},
        }
    }
}

async fn forward_signals(mut signals: TerminationListener, client: &Client, container: &str) -> ! {
    loop {
        let signal = signals.next().await.name;
        if let Err(error) = client.signal_container(container, signal).await {
            os::print_error(&format!("cannot send {signal} to the container: {error:#}"));
        }
    }
}
