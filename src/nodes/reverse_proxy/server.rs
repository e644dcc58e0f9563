//! The reverse proxy process, `swarm front`: accepts requests for ports 80 and 443 and forwards them to service tasks.
//!
//! The process is unprivileged and reads no configuration files. Its standard input is a socket to the agent; standard
//! output and standard error are the listening sockets. One thread communicates with the agent (`agent`). The worker
//! threads serve clients, each with its own runtime and connections (`connection_balancer`, `fairness`). A request passes
//! through `listen`, `serve`, `matcher`, `middleware`, `forward`, `pools` and `connect`. A call from another service
//! passes through `service_calls` instead of `matcher` and `middleware`.
//!
//! A runtime that all threads share would take 20 % more time for a request. The process uses the system's allocator, because it
//! is no faster with jemalloc.

mod access_log;
mod agent;
mod body;
mod certificates;
mod client_connection;
mod connect;
mod connection_balancer;
mod context;
mod cork;
mod counted_copy;
mod early_response;
mod fairness;
mod forward;
mod headers;
mod health_checks;
mod lazy_futures;
mod listen;
mod matcher;
mod metrics;
mod middleware;
mod normalize;
mod pages;
mod pools;
pub(super) mod proxy_protocol;
mod raw_path;
mod reachability;
mod serve;
mod service_index;
mod shutdown;
mod socket;
mod state;
mod worker;

use std::io::Write as _;
use std::net::TcpListener;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize};
use std::time::Duration;

use arc_swap::ArcSwap;
use swarm_env::crypto::task_tls_config;
use swarm_env::{AsyncTaskScope, Env};
use tokio::sync::{Notify, mpsc, watch};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use self::agent::AgentConnection;
use self::certificates::CertificateResolver;
use self::connection_balancer::ConnectionBalancer;
use self::fairness::CpuYieldTracker;
use self::listen::ClientConnectionAcceptor;
use self::shutdown::GracefulShutdownState;
use self::state::{ConfigSnapshot, ProxyState};
use self::worker::{CrossThreadProxyState, WorkerThreadState};
use crate::protocol::{MetricsSubject, ProxyReport};

/// How often a worker thread that is shutting down checks whether requests are still in flight.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a worker thread closes its expired connections to tasks, which no request uses any more.
const IDLE_SWEEP_INTERVAL: Duration = Duration::from_secs(4);
/// The maximum number of reports that are queued for the agent.
const REPORT_QUEUE_CAPACITY: usize = 4096;

#[derive(Debug)]
struct InheritedSockets {
    agent: UnixStream,
    http: TcpListener,
    https: TcpListener,
}

/// Runs the reverse proxy until it is stopped or replaced.
pub fn run() -> ExitCode {
    let sockets = match take_inherited_sockets() {
        Ok(sockets) => sockets,
        // The process was not started by the daemon, so there is no agent to report the error to.
        Err(_) => return ExitCode::from(2),
    };
    swarm_env::process::tune_for_proxy();
    let to_agent = sockets.agent.try_clone();
    let report_error = move |problem: String| {
        let line = serde_json::to_string(&ProxyReport::Problem(problem)).unwrap_or_default();
        // If the agent is gone, the error cannot be reported anywhere.
        drop(to_agent.as_ref().map(|mut agent| agent.write_all(format!("{line}\n").as_bytes())));
    };
    let report_error = Arc::new(report_error);
    let report_panic = Arc::clone(&report_error);
    std::panic::set_hook(Box::new(move |panic| {
        report_panic(format!("the reverse proxy panicked and will be restarted: {panic}"))
    }));
    match serve_until_terminated(sockets) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report_error(format!("cannot start the reverse proxy: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Takes the sockets that were passed as standard input, output and error. Redirects the last two to `/dev/null`, so that
/// no message is written to a listener.
fn take_inherited_sockets() -> anyhow::Result<InheritedSockets> {
    let agent = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let http = TcpListener::from(std::io::stdout().as_fd().try_clone_to_owned()?);
    let https = TcpListener::from(std::io::stderr().as_fd().try_clone_to_owned()?);
    agent.peer_addr()?;
    http.local_addr()?;
    https.local_addr()?;
    let nothing = std::fs::File::options().write(true).open("/dev/null")?;
    nix::unistd::dup2_stdout(&nothing)?;
    nix::unistd::dup2_stderr(&nothing)?;
    Ok(InheritedSockets { agent, http, https })
}

/// Serves clients until a signal has started the graceful shutdown and the shutdown has finished.
fn serve_until_terminated(sockets: InheritedSockets) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let shutdown = GracefulShutdownState::default();
        tokio::select! {
            biased;
            failed = shutdown.listen_for_signals() => Ok(failed?),
            served = serve_all(sockets, Env::system(), shutdown.clone()) => served,
        }
    })
}

/// Serves until the shutdown has finished.
async fn serve_all(
    sockets: InheritedSockets,
    env: Env,
    shutdown: GracefulShutdownState,
) -> anyhow::Result<()> {
    let threads = env.machine.cores();
    let (reports, told) = mpsc::channel(REPORT_QUEUE_CAPACITY);
    let released = Arc::new(Notify::new());
    // One slot per worker thread, plus one for this thread, which runs the health checks.
    let mut state = ProxyState::new(threads + 1, Arc::clone(&released));
    let certificates = Arc::new(CertificateResolver::new()?);
    let tls = certificates::acceptor(Arc::clone(&certificates))?;
    let shared = Arc::new(CrossThreadProxyState {
        snapshot: ArcSwap::new(Arc::new(ConfigSnapshot::default())),
        changed: watch::Sender::new(()),
        certificates,
        hostname: env.machine.hostname().and_then(headers::static_value),
        unrouted_metrics: state.metrics_registry.for_subject(MetricsSubject::Unrouted),
        backend_tls_config: Arc::new(task_tls_config()?),
        reports,
        dropped_reports: AtomicUsize::new(0),
        shutdown: shutdown.started.clone(),
    });
    sockets.agent.set_nonblocking(true)?;
    let agent = tokio::net::UnixStream::from_std(sockets.agent)?;
    let begin = CancellationToken::new();
    let clock = Arc::clone(&env.clock);
    let agent_connection = AgentConnection {
        shared: Arc::clone(&shared),
        state,
        clock,
        reports: told,
        released,
        begin: begin.clone(),
        busy: Vec::new(),
    };
    let closing = CancellationToken::new();
    let served = async {
        let served = tokio::select! {
            served = run_workers(sockets.http, sockets.https, &env, &shared, &begin, tls) => served,
            () = shutdown.enforce_timeouts(&shared, &*env.clock) => Ok(()),
        };
        closing.cancel();
        served
    };
    tokio::join!(served, agent_connection.run(agent, closing.clone())).0
}

/// Starts the worker threads once the cancellation token `begin`, which serves as the start signal, is cancelled. Then
/// waits for them to exit.
async fn run_workers(
    http: TcpListener,
    https: TcpListener,
    env: &Env,
    shared: &Arc<CrossThreadProxyState>,
    begin: &CancellationToken,
    tls: TlsAcceptor,
) -> anyhow::Result<()> {
    tokio::select! {
        () = begin.cancelled() => {}
        () = shared.shutdown.cancelled() => return Ok(()),
    }
    let threads = env.machine.cores();
    let scope = AsyncTaskScope::root("front");
    let worker = |thread: usize| {
        let (clock, scope) = (Arc::clone(&env.clock), scope.child("thread"));
        let random = AtomicU64::new(env.entropy.number());
        Arc::new(WorkerThreadState {
            shared: Arc::clone(shared),
            clock,
            thread,
            scope,
            random_state: random,
            retry_budget: AtomicI64::new(50),
        })
    };
    scope.spawn("checks", health_checks::run_health_checks(worker(threads)));
    let (ended, mut ends) = mpsc::channel::<()>(1);
    let (balancer, handoff_receiver) = ConnectionBalancer::new(threads);
    let (balancer, fairness) = (Arc::new(balancer), Arc::new(CpuYieldTracker::new(threads)));
    for (thread, handoff_receiver) in handoff_receiver.into_iter().enumerate() {
        let (worker, ended, fairness) = (worker(thread), ended.clone(), Arc::clone(&fairness));
        let listeners = [http.try_clone()?, https.try_clone()?];
        let acceptor = ClientConnectionAcceptor {
            listeners,
            tls: tls.clone(),
            balancer: Arc::clone(&balancer),
            handoff_receiver,
        };
        std::thread::Builder::new().name(format!("front-{thread}")).spawn(move || {
            if let Err(error) = run_worker(&worker, acceptor, fairness) {
                worker.shared.try_report(ProxyReport::Problem(format!(
                    "a worker thread of the reverse proxy failed: {error:#}"
                )));
            }
            drop(ended);
        })?;
    }
    // The listeners close when the last thread stops accepting.
    drop((ended, http, https));
    // Nothing is ever sent: the channel closes when the last thread exits.
    ends.recv().await;
    Ok(())
}

/// Runs one worker thread until it has drained.
fn run_worker(
    worker: &Arc<WorkerThreadState>,
    acceptor: ClientConnectionAcceptor,
    fairness: Arc<CpuYieldTracker>,
) -> anyhow::Result<()> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let (clock, thread, parked) = (Arc::clone(&worker.clock), worker.thread, Arc::clone(&fairness));
    runtime.on_thread_park(move || parked.on_park(thread, &*clock));
    let clock = Arc::clone(&worker.clock);
    runtime.on_thread_unpark(move || fairness.on_unpark(thread, clock.instant()));
    runtime.enable_all().build()?.block_on(async {
        let (shared, clock) = (Arc::clone(&worker.shared), Arc::clone(&worker.clock));
        worker.scope.spawn("tidy", async move {
            loop {
                clock.sleep(IDLE_SWEEP_INTERVAL).await;
                let snapshot = shared.snapshot.load_full();
                snapshot
                    .backends()
                    .for_each(|task| task.connection_pools[thread].close_expired(clock.instant()));
            }
        });
        listen::listen(worker, acceptor).await?;
        // Every open connection and request holds a reference to the worker.
        while Arc::strong_count(worker) > 1 {
            worker.clock.sleep(DRAIN_POLL_INTERVAL).await;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests;
