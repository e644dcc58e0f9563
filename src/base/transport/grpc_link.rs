//! The agent's link to the managers over gRPC.

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use swarm_env::{AsyncTaskScope, Env};
use swarm_wire::node::dispatcher_client::DispatcherClient;
use swarm_wire::node::lines_client::LinesClient;
use swarm_wire::node::logs_client::LogsClient;
use swarm_wire::node::{AgentMessage, LineFrame, LogMessage, ManagerMessage};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::channels::dial::QUEUED_HANDSHAKE_TIMEOUT;
use super::channels::{ConnectionState, ManagerChannelPool, TrafficClass};
use super::{
    AgentSessionStreams, DirectTunnelConnector, LinkError, MAX_GRPC_MESSAGE_BYTES, ManagerLink,
    TUNNEL_QUEUE_CAPACITY, Tunnel, TunnelFrames,
};

/// The timeout for opening a connection, including its handshake.
const OPEN_TIMEOUT: Duration = Duration::from_millis(3_500);
const SESSION_OPEN_TIMEOUT: Duration =
    QUEUED_HANDSHAKE_TIMEOUT.saturating_add(Duration::from_millis(1_500));
/// The maximum number of messages that are queued in each direction of an agent's gRPC stream to a manager.
const QUEUE_CAPACITY: usize = 64;

/// An agent's gRPC connection to the managers. It runs sessions as calls of `Dispatcher.Session`, and sends task logs as
/// calls of `Logs.Publish`.
#[derive(Clone, Debug)]
pub struct GrpcManagerLink {
    channels: ManagerChannelPool,
    env: Env,
    scope: AsyncTaskScope,
}

impl GrpcManagerLink {
    /// Creates the agent's gRPC connection to the managers from a channel pool; `scope` owns the async tasks of its
    /// sessions.
    pub const fn new(channels: ManagerChannelPool, env: Env, scope: AsyncTaskScope) -> Self {
        Self { channels, env, scope }
    }

    async fn session(
        self,
        addr: SocketAddr,
        requests: mpsc::Receiver<AgentMessage>,
        replies: mpsc::Sender<Result<ManagerMessage, LinkError>>,
        begun: oneshot::Sender<Result<(), LinkError>>,
    ) {
        let mut client =
            DispatcherClient::new(self.channels.channel_for(addr, TrafficClass::Session))
                .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        let mut stream = match client.session(ReceiverStream::new(requests)).await {
            Ok(response) => response.into_inner(),
            Err(status) => {
                let error = self.channels.link_error(addr, TrafficClass::Session, &status);
                if let Err(undelivered) = begun.send(Err(error)) {
                    // `open` has returned already, so the error goes to the session's receiver.
                    forward(&replies, undelivered).await;
                }
                return;
            }
        };
        // `open` may have returned already, if the connection was open before.
        drop(begun.send(Ok(())));
        loop {
            let item = match stream.message().await {
                Ok(Some(message)) => Ok(message),
                Ok(None) => return,
                Err(status) => {
                    Err(match self.channels.link_error(addr, TrafficClass::Session, &status) {
                        LinkError::Unreachable { addr, reason } => {
                            LinkError::Closed { addr, reason }
                        }
                        other => other,
                    })
                }
            };
            let is_last = item.is_err();
            if replies.send(item).await.is_err() || is_last {
                return;
            }
        }
    }
}

async fn forward(
    replies: &mpsc::Sender<Result<ManagerMessage, LinkError>>,
    outcome: Result<(), LinkError>,
) {
    if let Err(error) = outcome {
        drop(replies.send(Err(error)).await);
    }
}

impl GrpcManagerLink {
    async fn open_tunnel<F>(
        &self,
        addr: SocketAddr,
        first: LineFrame,
        rpc: impl FnOnce(LinesClient<Channel>, ReceiverStream<LineFrame>) -> F,
    ) -> Result<Tunnel, LinkError>
    where
        F: Future<Output = Result<Response<Streaming<LineFrame>>, Status>>,
    {
        let (outgoing, frames) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        // The queue is empty, so the first frame has room.
        drop(outgoing.try_send(first));
        let client = LinesClient::new(self.channels.channel_for(addr, TrafficClass::Bulk))
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        let call = rpc(client, ReceiverStream::new(frames));
        match self.env.clock.timeout(OPEN_TIMEOUT, call).await {
            Ok(Ok(response)) => Ok(Tunnel::new(outgoing, self.read_to_end(response.into_inner()))),
            Ok(Err(status)) => Err(self.channels.link_error(addr, TrafficClass::Bulk, &status)),
            Err(elapsed) => Err(LinkError::Unreachable { addr, reason: elapsed.to_string() }),
        }
    }

    /// Returns the incoming frames of a tunnel. The underlying gRPC stream is read to its end even after the receiver is
    /// dropped, because dropping an unfinished stream resets it, which loses the data that was last sent in the other
    /// direction.
    fn read_to_end(&self, mut frames: Streaming<LineFrame>) -> TunnelFrames {
        let (sender, receiver) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        self.scope.spawn("tunnel reader", async move {
            while let Some(frame) = frames.message().await.transpose() {
                let is_last = frame.is_err();
                // Without a reader the frames are dropped.
                sender.send(frame).await.ok();
                if is_last {
                    return;
                }
            }
        });
        Box::pin(ReceiverStream::new(receiver))
    }
}

#[async_trait]
impl ManagerLink for GrpcManagerLink {
    async fn open(&self, addr: SocketAddr) -> Result<AgentSessionStreams, LinkError> {
        let (outgoing, requests) = mpsc::channel(QUEUE_CAPACITY);
        let (replies, incoming) = mpsc::channel(QUEUE_CAPACITY);
        let (begun, mut outcome) = oneshot::channel();
        let mut connection = self.channels.connection(addr, TrafficClass::Session);
        let (link, channels) = (self.clone(), self.channels.clone());
        let gone = replies.clone();
        self.scope.spawn("session", async move {
            tokio::select! {
                () = link.session(addr, requests, replies, begun) => {}
                // The agent has chosen another manager. An idle connection would cost this one memory and pings.
                () = gone.closed() => channels.release(addr, TrafficClass::Session),
            }
        });
        let established = async {
            tokio::select! {
                biased;
                first = &mut outcome => first.unwrap_or(Ok(())),
                Ok(_) = connection.wait_for(|state| *state == ConnectionState::Connected) => Ok(()),
            }
        };
        match self.env.clock.timeout(SESSION_OPEN_TIMEOUT, established).await {
            Ok(Ok(())) => Ok(AgentSessionStreams { outgoing, incoming }),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(LinkError::Unreachable { addr, reason: "no response".to_owned() }),
        }
    }

    async fn publish_logs(&self, addr: SocketAddr) -> Result<mpsc::Sender<LogMessage>, LinkError> {
        let (sender, messages) = mpsc::channel(QUEUE_CAPACITY);
        let mut client = LogsClient::new(self.channels.channel_for(addr, TrafficClass::Bulk))
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        self.channels.ensure_connected(addr, TrafficClass::Bulk).await?;
        self.scope.spawn("log output", async move {
            if let Err(status) = client.publish(ReceiverStream::new(messages)).await {
                tracing::debug!(%addr, reason = status.message(), "the stream of task logs to a manager ended");
            }
        });
        Ok(sender)
    }

    async fn accept_tunnel(&self, addr: SocketAddr, first: LineFrame) -> Result<Tunnel, LinkError> {
        self.open_tunnel(
            addr,
            first,
            |mut client, frames| async move { client.answer(frames).await },
        )
        .await
    }

    async fn fetch_image(&self, addr: SocketAddr, first: LineFrame) -> Result<Tunnel, LinkError> {
        self.open_tunnel(addr, first, |mut client, frames| async move {
            client.fetch_image(frames).await
        })
        .await
    }

    fn direct(&self) -> Option<DirectTunnelConnector> {
        Some(DirectTunnelConnector::new(
            self.channels.identity(),
            self.env.clone(),
            self.scope.clone(),
        ))
    }
}
