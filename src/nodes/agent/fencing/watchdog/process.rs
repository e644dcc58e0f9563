//! The watchdog as a process, and the daemon's connection to it: lines of JSON on a Unix socket.
//!
//! The process has its own process group, and systemd's `KillMode=process` spares it. A restarted daemon keeps it, unless the
//! program has changed. A file lock ensures that there is only one.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use nix::fcntl::{Flock, FlockArg};
use nix::time::ClockId;
use serde::{Deserialize, Serialize};
use swarm_domain::Timestamp;
use swarm_domain::secret::Sensitive;
use swarm_env::helper_process::{HelperProcess, HelperSupervisor, JsonChannel};
use swarm_env::{AsyncTaskScope, Clock, Env, Instant, files};
use swarm_transport::{DirectTunnelConnector, ManagerLink};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Mutex;

use super::containers::HostContainers;
use super::{LeaseWatchdog, VolumeLeaseTable, WatchdogLink, WatchdogRequest, renewal_record};
use crate::AgentSettings;

/// The name of the control socket in the run directory.
const SOCKET_FILE: &str = "lease-watchdog.sock";
/// How long a new watchdog waits for its predecessor to exit.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two attempts to take the lock, or to accept a connection.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How often a watchdog without a daemon checks that its socket has not been removed.
const SOCKET_CHECK_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
struct ControlMessage {
    request: WatchdogRequest,
    /// The node's certificates and private key, if they are new to this connection.
    identity: Option<String>,
}

/// The time since the host booted. Unlike the monotonic clock, it includes the time for which the host was suspended.
#[derive(Debug)]
struct BootClock(Arc<dyn Clock>);

impl Clock for BootClock {
    fn now(&self) -> Timestamp {
        self.0.now()
    }

    fn instant(&self) -> Instant {
        // Without a clock, every lease has expired.
        Instant(ClockId::CLOCK_BOOTTIME.now().map_or(Duration::MAX, Duration::from))
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.0.sleep(duration)
    }
}

#[derive(Debug)]
pub struct WatchdogProcess {
    clock: BootClock,
    supervisor: HelperSupervisor,
    renewal_record: PathBuf,
    /// The source of the node's identity.
    link: Arc<dyn ManagerLink>,
    connection: Mutex<Option<Connection>>,
}

#[derive(Debug)]
struct Connection {
    channel: JsonChannel,
    is_same_program: bool,
    identity: Option<Sensitive>,
}

impl WatchdogProcess {
    pub fn new(env: &Env, settings: &AgentSettings, link: Arc<dyn ManagerLink>) -> Self {
        Self {
            clock: BootClock(Arc::clone(&env.clock)),
            supervisor: supervisor(&settings.run_dir),
            renewal_record: renewal_record::path(&settings.data_dir),
            link,
            connection: Mutex::default(),
        }
    }

    /// Kills the watchdog of a node whose agent does not run.
    pub(crate) async fn kill_leftover(run_dir: &Path) {
        supervisor(run_dir).kill_listener().await;
    }

    async fn connect(&self) -> io::Result<Connection> {
        let stream = self.supervisor.connect().await?;
        let program = |HelperProcess(pid)| {
            std::fs::metadata(format!("/proc/{pid}/exe")).map(|it| (it.dev(), it.ino())).ok()
        };
        let other = HelperProcess::of_peer(&stream).and_then(program);
        let is_same_program =
            other.is_none() || other == program(HelperProcess(std::process::id()));
        Ok(Connection { channel: JsonChannel::new(stream), is_same_program, identity: None })
    }
}

fn supervisor(run_dir: &Path) -> HelperSupervisor {
    HelperSupervisor::new("lease-watchdog", run_dir.join(SOCKET_FILE))
}

#[async_trait]
impl WatchdogLink for WatchdogProcess {
    fn now(&self) -> Instant {
        self.clock.instant()
    }

    async fn call(&self, request: WatchdogRequest) -> io::Result<VolumeLeaseTable> {
        // A call that fails or is cancelled closes its connection, so that the next one reads no late response.
        let known = self.connection.lock().await.take();
        let mut connection = match known {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let current = self.link.direct().map(|it| it.identity_pem());
        // A locked manager could give a new watchdog no identity with which to renew leases.
        if !connection.is_same_program
            && current.is_some()
            && !matches!(request, WatchdogRequest::Read)
        {
            return Err(io::Error::other("it belongs to another version of the program"));
        }
        let identity = current.as_ref().filter(|_| current != connection.identity);
        let identity = identity.map(|it| String::from_utf8_lossy(it.expose()).into_owned());
        connection.channel.send(&ControlMessage { request, identity }).await?;
        let table = connection.channel.receiver.receive().await?;
        *self.connection.lock().await = Some(Connection { identity: current, ..connection });
        Ok(table)
    }

    async fn start(&self) -> io::Result<()> {
        let record = std::path::absolute(&self.renewal_record)?;
        let path = std::env::var_os("PATH").map(|it| ("PATH", it));
        self.supervisor
            .start_listener(&self.clock, |it| it.arg0("swarm").arg(record).envs(path))
            .await
    }

    async fn kill(&self) {
        *self.connection.lock().await = None;
        self.supervisor.kill_listener().await;
    }
}

/// Runs the watchdog process, given the paths of its control socket and of its record of renewals.
pub fn run(socket: &Path, record: &Path) -> ExitCode {
    // The process has the node's private key.
    nix::sys::prctl::set_dumpable(false).ok();
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let served = executor.and_then(|executor| {
        let served = executor.block_on(serve(socket, record));
        // A write to a disk that hangs must not delay the exit.
        executor.shutdown_background();
        served
    });
    if served.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn serve(socket: &Path, record: &Path) -> io::Result<()> {
    let system = Env::system();
    let clock: Arc<dyn Clock> = Arc::new(BootClock(Arc::clone(&system.clock)));
    let locked = clock.timeout(LOCK_TIMEOUT, lock(socket, &*clock)).await;
    let _lock = locked.map_err(io::Error::other)??;
    files::remove(socket)?;
    let listener = UnixListener::bind(socket)?;
    let env = Env { clock: Arc::clone(&clock), ..system };
    let containers = Box::new(HostContainers::new(env.clone(), socket.with_file_name("")));
    let watchdog = LeaseWatchdog::new(env, containers);
    let scope = AsyncTaskScope::root("lease-watchdog");
    let control = async {
        while socket.exists() {
            match clock.timeout(SOCKET_CHECK_INTERVAL, listener.accept()).await {
                Ok(Ok((stream, _))) => drop(serve_daemon(&watchdog, stream, &scope).await),
                Ok(Err(_)) | Err(_) => clock.sleep(RETRY_DELAY).await,
            }
        }
    };
    tokio::select! {
        biased;
        () = watchdog.run() => Ok(()),
        () = renewal_record::keep(&watchdog, record, &scope) => Ok(()),
        () = control => Ok(()),
    }
}

async fn lock(socket: &Path, clock: &dyn Clock) -> io::Result<Flock<std::fs::File>> {
    let mut file = std::fs::File::create(socket.with_extension("lock"))?;
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((unlocked, _)) => file = unlocked,
        }
        clock.sleep(RETRY_DELAY).await;
    }
}

async fn serve_daemon(
    watchdog: &LeaseWatchdog,
    stream: UnixStream,
    scope: &AsyncTaskScope,
) -> io::Result<()> {
    let mut channel = JsonChannel::new(stream);
    loop {
        let ControlMessage { request, identity } = channel.receiver.receive().await?;
        if let Some(pem) = identity {
            let connector =
                DirectTunnelConnector::from_pem(&pem, watchdog.env.clone(), scope.clone());
            watchdog.connector.send_replace(connector);
        }
        channel.send(&watchdog.handle(request)).await?;
    }
}
