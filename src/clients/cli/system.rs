//! `swarm system dial-stdio`: proxies standard input and output to the daemon, for remote clients that connect over SSH,
//! as in Docker.

use std::process::Stdio;

use anyhow::{Context as _, bail};
use clap::Subcommand;
use swarm_client::address::Address;
use swarm_client::connection;
use swarm_domain::Format;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use super::command_context::CommandContext;
use super::os;

/// The size of the copy buffer, in bytes.
const COPY_BUFFER_BYTES: usize = 64 << 10;

/// The subcommands of `swarm system`, which remote clients run over SSH to reach the daemon.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum SystemCommand {
    /// Proxy standard input and output to the daemon (used by `swarm --host ssh://…`)
    #[command(after_help = "Examples:
  ssh root@host-1 swarm system dial-stdio")]
    DialStdio,
    /// Print the newest data format that this program supports (used by `swarm upgrade`)
    #[command(after_help = "Examples:
  ssh root@host-1 swarm system data-format")]
    DataFormat,
}

impl SystemCommand {
    /// Prints the data format, or copies bytes to the daemon and back until the daemon closes the connection.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if matches!(self, Self::DataFormat) {
            return Ok(ctx.out.line(Format::NEWEST.0)?);
        }
        let socket = match ctx.client.address() {
            Address::Socket(socket) => socket.clone(),
            Address::Ssh(remote) => {
                let [target] = remote.targets() else {
                    bail!("dial-stdio does not support several managers: pass one with --host");
                };
                let mut ssh = Command::new("ssh");
                ssh.args(remote.invocation(target).arguments).stdin(Stdio::inherit());
                let status = ssh.status().await.context("cannot run ssh")?;
                if status.success() {
                    return Ok(());
                }
                bail!("cannot reach the swarm daemon at {remote}: ssh exited with {status}");
            }
            Address::Tls(endpoint) => {
                bail!("dial-stdio does not support {endpoint}: connect to it directly")
            }
        };
        let (mut responses, mut requests) = tokio::io::split(connection::connect(&socket).await?);
        let mut input = os::input(COPY_BUFFER_BYTES);
        os::spawn(async move {
            while let Some(chunk) = input.recv().await {
                if requests.write_all(&chunk).await.is_err() {
                    return;
                }
            }
            // The client has closed its side. Pending responses still arrive, unless the daemon has closed its side too.
            requests.shutdown().await.ok();
        });
        let mut chunk = vec![0; COPY_BUFFER_BYTES];
        loop {
            match responses
                .read(&mut chunk)
                .await
                .context("the connection to the daemon was lost")?
            {
                0 => return Ok(()),
                length => ctx.out.bytes(&chunk[..length])?,
            }
        }
    }
}
