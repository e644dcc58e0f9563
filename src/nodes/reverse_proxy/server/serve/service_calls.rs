//! Serves the connections of tasks to virtual IPs. The original destination of a connection selects the service; nothing in
//! a request can change that, or reach a route.
//!
//! The called task sees connections from the gateway address of the caller's node. Retries of requests that a task dropped are
//! limited to a fifth of all requests. The metrics count a TCP connection as one request. When a port is removed from
//! `swarm.traffic.http`, its connections are closed within 30 s. While the daemon is down, the last configuration applies; if the
//! proxy is down too, the node's calls are refused.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{Method, Response, Version};
use hyper::body::Incoming;
use nix::sys::socket::{getsockopt, sockopt};
use swarm_domain::network::traffic::proxied_ports::ProxiedProtocol;
use swarm_domain::route::ProxyListener;
use tokio::net::TcpStream;

use super::proxy_to_task;
use crate::server::body::ResponseBodySource;
use crate::server::context::RequestContext;
use crate::server::forward::connect_to_task;
use crate::server::lazy_futures::poll_when_woken;
use crate::server::pages::{ErrorPageFormat, LocalResponse, ProxyError};
use crate::server::service_index::ServiceCall;
use crate::server::socket::PeerSocket;
use crate::server::state::PoolName;
use crate::server::worker::WorkerThreadState;
use crate::server::{counted_copy, headers, normalize};

/// How long a connection waits for the configuration that admits it. nftables may learn of a new caller first.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long requests and connections may continue after the proxy has stopped serving their port or their caller.
const REVOCATION_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// The status under which the metrics count a TCP connection that has reached a task, and one that has not.
const CONNECTED_STATUS: u16 = 200;
const CONNECT_FAILED_STATUS: u16 = 502;

/// Returns the call that a connection belongs to; `None` if it is from a client of ports 80 and 443.
pub(crate) fn classify(
    worker: &WorkerThreadState,
    stream: &TcpStream,
    caller: IpAddr,
    listener: ProxyListener,
) -> io::Result<Option<ServiceCall>> {
    let local = stream.local_addr()?;
    let local = SocketAddr::new(local.ip().to_canonical(), local.port());
    let destination = original_destination(stream, local.ip()).unwrap_or(local);
    if destination.port() == listener.public_port() {
        return Ok(None);
    }
    let call = ServiceCall { caller, destination };
    // Only processes of this host can connect without a redirection.
    let is_call =
        destination != local || worker.shared.snapshot.load().service_ports.admit(call).is_some();
    Ok(is_call.then_some(call))
}

/// Returns the address that a client connected to before nftables redirected it; `None` without connection tracking.
fn original_destination(stream: &TcpStream, local_ip: IpAddr) -> Option<SocketAddr> {
    if local_ip.is_ipv4() {
        let it = getsockopt(stream, sockopt::OriginalDst).ok()?;
        let ip = Ipv4Addr::from(u32::from_be(it.sin_addr.s_addr));
        return Some(SocketAddr::from((ip, u16::from_be(it.sin_port))));
    }
    let it = getsockopt(stream, sockopt::Ip6tOriginalDst).ok()?;
    Some(SocketAddr::from((Ipv6Addr::from(it.sin6_addr.s6_addr), u16::from_be(it.sin6_port))))
}

/// Waits until the configuration admits a call, and returns the protocol of its port.
pub(crate) async fn admission(
    worker: &WorkerThreadState,
    call: ServiceCall,
) -> io::Result<ProxiedProtocol> {
    let admitted = async {
        let mut changes = worker.shared.changed.subscribe();
        loop {
            if let Some(protocol) = admitted_protocol(worker, call) {
                return Ok(protocol);
            }
            changes.changed().await.map_err(io::Error::other)?;
        }
    };
    worker.with_timeout(ADMISSION_TIMEOUT, admitted).await
}

fn admitted_protocol(worker: &WorkerThreadState, call: ServiceCall) -> Option<ProxiedProtocol> {
    worker.shared.snapshot.load().service_ports.admit(call).map(|(port, _)| port.protocol)
}

/// Completes when the configuration no longer admits a call with this protocol. Never completes without a call, or in a
/// process that drains, which discards its configuration.
pub(crate) async fn revocation(
    worker: &WorkerThreadState,
    call: Option<ServiceCall>,
    protocol: ProxiedProtocol,
) {
    if let Some(call) = call {
        let mut changes = worker.shared.changed.subscribe();
        while !worker.shared.shutdown.is_cancelled() {
            if admitted_protocol(worker, call) != Some(protocol) || changes.changed().await.is_err()
            {
                return;
            }
        }
    }
    std::future::pending().await
}

/// Completes when a connection must be closed, because the grace period after its [`revocation`] has ended.
pub(crate) async fn revocation_deadline(
    worker: &WorkerThreadState,
    call: Option<ServiceCall>,
    protocol: ProxiedProtocol,
) {
    revocation(worker, call, protocol).await;
    worker.clock.sleep(REVOCATION_GRACE_PERIOD).await;
}

/// Forwards a request to a task of the called service. Its path and its end-to-end headers stay as they are.
pub(crate) async fn forward_request(
    context: &mut RequestContext,
    call: ServiceCall,
    head: &mut Parts,
    body: &mut Option<Incoming>,
) -> Result<Response<ResponseBodySource>, LocalResponse> {
    let page = |error: ProxyError| error.page(ErrorPageFormat::PlainText);
    let port = {
        let snapshot = context.worker.shared.snapshot.load();
        let admitted = snapshot.service_ports.admit(call);
        let (port, metrics) = admitted.ok_or_else(|| page(ProxyError::Unreachable))?;
        context.metrics = Some(Arc::clone(metrics));
        Arc::clone(port)
    };
    if head.method == Method::CONNECT {
        return Err(page(ProxyError::CONNECT_NOT_SUPPORTED));
    }
    if head.version == Version::HTTP_2 {
        normalize::normalize_host(head).map_err(|_| page(ProxyError::INVALID_HOST))?;
    }
    context.client_connection.forwarded_headers.name_caller(&mut head.headers);
    let upgrade = headers::remove_hop_by_hop(&mut head.headers);
    let response = proxy_to_task(context, PoolName::Service(&port.name), head, upgrade, body).await;
    Ok(response.map_err(page)?.map(ResponseBodySource::Task))
}

/// Connects a caller to the task with the fewest connections, and copies data until both have closed their connections.
pub(crate) async fn forward_connection(
    worker: &WorkerThreadState,
    call: ServiceCall,
    caller: PeerSocket,
) {
    let admitted = {
        let snapshot = worker.shared.snapshot.load();
        let admitted = snapshot.service_ports.admit(call);
        admitted.map(|(port, metrics)| (Arc::clone(port), Arc::clone(metrics)))
    };
    let Some((port, metrics)) = admitted else { return };
    let started_at = worker.clock.instant();
    let connected = connect_to_task(worker, call, PoolName::Service(&port.name)).await;
    let took = worker.clock.instant().since(started_at);
    let Ok((task, mut in_flight)) = connected else {
        return metrics.record_response(worker.thread, "", CONNECT_FAILED_STATUS, took);
    };
    metrics.record_response(worker.thread, &in_flight.backend().service, CONNECTED_STATUS, took);
    in_flight.mark_long_lived();
    tokio::select! {
        _ = counted_copy::copy(caller, task) => {}
        () = poll_when_woken(revocation_deadline(worker, Some(call), ProxiedProtocol::Tcp)) => {}
    }
}
