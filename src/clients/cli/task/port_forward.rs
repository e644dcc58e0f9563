//! `swarm port-forward`: forwards local ports to a task's ports while the command runs.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use futures::future::select_all;
use swarm_api_types::services::ForwardTarget;
use swarm_client::Client;
use swarm_client::log_frames::FrameDecoder;
use swarm_domain::text::media_type::MULTIPLEXED_STREAM;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::command_context::CommandContext;
use crate::os;

/// The size of the read buffer, in bytes.
const READ_BUFFER_BYTES: usize = 64 << 10;
const CONNECTION_LOST: &str =
    "a forwarded connection was reset: the task aborted it, or a daemon that relayed it stopped";

/// The arguments of `swarm port-forward`, which forwards local ports to a task.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm port-forward db 5432
  swarm port-forward web.2 8080:80 9090
  swarm -H ssh://root@host-1 port-forward db 15432:5432

Each connection is forwarded to a task that is running at that time. Press Ctrl-C to stop.")]
pub(crate) struct PortForwardArgs {
    /// Service, or a single task such as web.2
    #[arg(value_name = "SERVICE|TASK")]
    name: String,
    /// Task port, optionally preceded by a different local port; local port 0 picks a free one
    #[arg(value_name = "[LOCAL:]PORT", required = true)]
    ports: Vec<PortMapping>,
    /// Local address to listen on
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    address: IpAddr,
}

/// A local port and the task port that it forwards to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PortMapping {
    local: u16,
    target: u16,
}

impl FromStr for PortMapping {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let port = |text: &str| {
            text.parse::<u16>().map_err(|_| {
                format!("invalid port {text:?}: expected a port such as 80 or 8080:80")
            })
        };
        let (local, target) = text.split_once(':').unwrap_or((text, text));
        let (local, target) = (if local.is_empty() { 0 } else { port(local)? }, port(target)?);
        if target == 0 {
            Err("the task port must not be 0".to_owned())
        } else {
            Ok(Self { local, target })
        }
    }
}

impl PortForwardArgs {
    /// Forwards connections until the user presses Ctrl-C.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let mut listeners = Vec::new();
        for PortMapping { local, target } in &self.ports {
            let ForwardTarget { name } =
                ctx.client.find_forward_target(&self.name, *target).await?;
            let addr = SocketAddr::new(self.address, *local);
            let listener = match TcpListener::bind(addr).await {
                Ok(listener) => listener,
                Err(error) => {
                    bail!(
                        "cannot listen on {addr}: {error}; choose another local port, or \
                         0:{target} for any free one"
                    )
                }
            };
            let addr = listener.local_addr().context("cannot get the listener's address")?;
            ctx.out.line(format_args!("{addr} is forwarded to port {target} of {name}"))?;
            listeners.push((listener, *target));
        }
        let served = listeners.iter().map(|(listener, port)| {
            Box::pin(serve(listener, &self.name, *port, ctx.client.clone()))
        });
        tokio::select! {
            biased;
            () = os::interrupted() => Ok(()),
            (error, ..) = select_all(served) => Err(error).context("cannot accept connections"),
        }
    }
}

/// Accepts connections until `accept` fails, and returns the error.
async fn serve(listener: &TcpListener, name: &str, port: u16, client: Client) -> std::io::Error {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => return error,
        };
        let (client, name) = (client.clone(), name.to_owned());
        os::spawn(async move {
            if let Err(error) = forward_connection(stream, &client, &name, port).await {
                // The error is not fatal, since other connections may still work.
                os::print_error(&format!("{error:#}"));
            }
        });
    }
}

async fn forward_connection(
    mut stream: TcpStream,
    client: &Client,
    name: &str,
    port: u16,
) -> anyhow::Result<()> {
    // Unless the task closes the connection gracefully, the local client gets a TCP reset instead of a FIN.
    stream.set_zero_linger()?;
    let (mut remote, headers) = client.connect_to_port(name, port).await?;
    if headers.get(http::header::CONTENT_TYPE).is_some_and(|it| it == MULTIPLEXED_STREAM) {
        relay_framed(&mut stream, remote).await?;
    } else {
        // A daemon of an older release does not report how a connection ended.
        tokio::io::copy_bidirectional(&mut stream, &mut remote).await.ok();
    }
    // With the default setting, closing the socket sends the remaining data and then a FIN.
    #[expect(deprecated, reason = "only a linger time blocks the thread, and this call removes it")]
    let restored = stream.set_linger(None);
    Ok(restored?)
}

/// Relays data between a local client and a task. The task's data arrives in frames, and an empty frame marks its end.
async fn relay_framed(
    local: impl AsyncRead + AsyncWrite,
    remote: impl AsyncRead + AsyncWrite,
) -> anyhow::Result<()> {
    let (mut from_local, mut to_local) = tokio::io::split(local);
    let (mut from_far, mut to_far) = tokio::io::split(remote);
    let upstream = async {
        // A lost connection is detected by the downstream direction.
        tokio::io::copy(&mut from_local, &mut to_far).await.ok();
        to_far.shutdown().await.ok();
        Ok(())
    };
    let downstream = async {
        let (mut frames, mut chunk) = (FrameDecoder::default(), vec![0; READ_BUFFER_BYTES]);
        loop {
            let Some(frame) = frames.next_frame()? else {
                match from_far.read(&mut chunk).await {
                    Ok(length @ 1..) => frames.add(&chunk[..length]),
                    Ok(0) | Err(_) => return Err(Some(anyhow!(CONNECTION_LOST))),
                }
                continue;
            };
            // The local client may disconnect at any time, which is not an error.
            if frame.payload.is_empty() {
                return to_local.shutdown().await.map_err(|_| None);
            }
            to_local.write_all(&frame.payload).await.map_err(|_| None)?;
        }
    };
    tokio::try_join!(downstream, upstream).err().flatten().map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_that_ends_without_its_last_frame_is_an_error() {
        for (last, is_whole) in [(&[1, 0, 0, 0, 0, 0, 0, 0][..], true), (&[], false)] {
            let ((local, mut program), (remote, mut daemon)) =
                (tokio::io::duplex(99), tokio::io::duplex(99));
            daemon
                .write_all(&[&[1, 0, 0, 0, 0, 0, 0, 2], &b"ok"[..], last].concat())
                .await
                .unwrap();
            drop(daemon);
            program.shutdown().await.unwrap();
            assert_eq!(relay_framed(local, remote).await.is_ok(), is_whole);
            let mut received = String::new();
            program.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, "ok");
        }
    }

    #[test]
    fn port_mappings_use_docker_publish_syntax() {
        let read = |text: &str| text.parse::<PortMapping>();
        assert_eq!(read("5432"), Ok(PortMapping { local: 5432, target: 5432 }));
        assert_eq!(read("8080:80"), Ok(PortMapping { local: 8080, target: 80 }));
        assert_eq!(read(":80"), Ok(PortMapping { local: 0, target: 80 }));
        assert!(read("80:").unwrap_err().contains("invalid port"));
        assert!(read("http").unwrap_err().contains("8080:80"));
        assert!(read("80:0").is_err() && read("70000").is_err());
    }
}
