//! The composition root: the crate that sets up a node's process and starts its components. No other member depends on it.
//!
//! `run` is the lifecycle of a node process. The API starts first, because it must respond before any cluster exists.
//! Then `node` starts the components that this node's membership requires.

#[cfg(target_env = "gnu")]
mod allocator;
mod background;
mod guarded;
mod harden;
pub mod settings;
mod shutdown;
mod telemetry;

pub use settings::DaemonArgs;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use sd_notify::NotifyState;
use swarm_env::{
    AsyncTaskScope, Env, Failpoints, FileSystemStorage, ForwardProxySettings, InjectedFaults, files,
};
use swarm_node::manager::remote_api;
use swarm_node::{ShutdownKind, alarm_reports, container_api, logs};
use swarm_stack_job::StackJobProcessRunner;

use settings::Settings;

/// The file in the state directory that the running daemon locks, so that no second daemon starts
/// there.
const LOCK_FILE: &str = "lock";

/// How long all async tasks may take to stop after a signal. Containers keep running in any case.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a stopping daemon waits for the changes in flight: first for those of containers, then for all.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// The time after which systemd restarts a daemon that hangs, unless the unit sets `WatchdogSec`.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the host's time zone rules are read again, so that an update of tzdata needs no restart.
const TIME_ZONE_RELOAD_INTERVAL: Duration = Duration::from_secs(3600);

/// Runs `swarm daemon` with its arguments (the program's name first) until a signal ends the
/// daemon. Exit codes: 0 ended on request, 1 failed, 2 wrong usage, 3 failed and standard error is
/// closed.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    let args = match DaemonArgs::read(arguments) {
        Ok(args) => args,
        Err(usage) => usage.exit(),
    };
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let mut out = std::io::stderr().lock();
            // Without standard error the message is lost; exit code 3 tells a supervisor so.
            let written = writeln!(out, "swarm daemon: {error:#}");
            ExitCode::from(if written.is_ok() { 1 } else { 3 })
        }
    }
}

fn run(args: &DaemonArgs) -> anyhow::Result<()> {
    #[cfg(target_env = "gnu")]
    allocator::limit_arenas();
    let settings = Settings::load(args)?;
    if args.background {
        let executor = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        return executor.block_on(background::detach(&settings, &Env::system()));
    }
    let format =
        if args.log_json { telemetry::LogFormat::Json } else { telemetry::LogFormat::Text };
    telemetry::install(&settings.log, format)?;
    harden::process();
    swarm_env::process::raise_open_file_limit();
    // The environment's clock counts from here, as the executor's does (`SystemClock::aligned_interval`).
    let env = Env::system();
    let executor = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("swarm")
        .build()
        .context("cannot start the executor")?;
    if args.supervise {
        return executor.block_on(async { background::supervise(&settings, &env).await });
    }
    telemetry::crash_on_panic();
    let device = Arc::new(FileSystemStorage::new(settings.raft_log));
    let forward_proxy =
        Arc::new(ForwardProxySettings::from_variables(|name| std::env::var(name).ok()));
    let env = Env { device, forward_proxy, faults: faults(args)?, ..env };
    let outcome = executor.block_on(serve(settings, env));
    executor.shutdown_timeout(Duration::from_secs(1));
    outcome
}

/// The failpoints that a test has armed; none in production.
fn faults(args: &DaemonArgs) -> anyhow::Result<InjectedFaults> {
    let Some(text) = &args.failpoints else { return Ok(InjectedFaults::NONE) };
    let points =
        Failpoints::parse(text).context("invalid SWARM_FAILPOINTS (a test-only variable)")?;
    tracing::warn!(%points, "failpoints are armed: this daemon is under test and will fail on purpose");
    Ok(InjectedFaults::armed(points))
}

/// Lets the API and the git sources start stack jobs, for as long as the returned runner is kept.
fn start_stack_jobs(
    server: &swarm_api::ApiServerHandle,
    env: &Env,
    settings: &Settings,
) -> Arc<StackJobProcessRunner> {
    let (run_dir, state_dir) = (&settings.run_dir, &settings.state_dir);
    let runner =
        Arc::new(StackJobProcessRunner::new(env.clone(), server.remote(), run_dir, state_dir));
    server.set_stack_job_runner(Arc::<StackJobProcessRunner>::downgrade(&runner));
    swarm_controllers::start_git_polling(
        &server.use_cases().app,
        Arc::<StackJobProcessRunner>::clone(&runner),
    );
    runner
}

fn api_dependencies(
    node: &swarm_node::NodeHandle,
    settings: &Settings,
    env: &Env,
    scope: &AsyncTaskScope,
) -> swarm_api::ApiDependencies {
    swarm_api::ApiDependencies {
        env: env.clone(),
        control: Arc::new(node.clone()),
        store: node.store(),
        logs: logs::DispatcherLogSource::new(node.dispatcher(), scope),
        usage: Arc::new(node.dispatcher()),
        dispatcher: node.dispatcher(),
        engine: settings.engine.clone(),
        guarded: settings.guarded.clone(),
    }
}

/// Runs a node process from its start until a signal ends it.
async fn serve(settings: Settings, env: Env) -> anyhow::Result<()> {
    let scope = AsyncTaskScope::root("node");
    files::private_dir(&settings.state_dir).with_context(|| {
        format!("cannot use the state directory {}", settings.state_dir.display())
    })?;
    let _lock = lock(&settings.state_dir)?;
    harden::shared_dir(&settings.run_dir)
        .with_context(|| format!("cannot use the run directory {}", settings.run_dir.display()))?;
    watch_time_zones(&env, &scope).await;
    let node = swarm_node::start(settings.for_node(), env.clone(), &scope);
    let deps = api_dependencies(&node, &settings, &env, &scope);
    let listen = swarm_api::ApiSettings {
        socket: settings.socket.clone(),
        group: settings.group.clone(),
        metrics: settings.metrics_addr,
    };
    let server = swarm_api::serve(listen, deps, &scope).await?;
    swarm_controllers::start_use_cases(server.use_cases());
    swarm_controllers::start_incidents_and_heartbeats(&server.use_cases().app);
    let _stack_jobs = start_stack_jobs(&server, &env, &settings);
    let sockets = container_api::ContainerApiSockets {
        node: node.clone(),
        api: server.remote(),
        scope: scope.clone(),
    };
    scope.spawn("container-sockets", sockets.clone().run());
    if settings.api_port != 0 {
        let port = remote_api::RemoteApiPort {
            port: settings.api_port,
            stores: node.store(),
            api: server.remote(),
            env: env.clone(),
            scope: scope.clone(),
        };
        scope.spawn("client-port", port.run(node.clone()));
    }
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        socket = %settings.socket.display(),
        "swarm daemon is ready"
    );
    notify_ready();
    scope.spawn("systemd watchdog", notify_alive(env.clone()));
    scope.spawn("alarm reports", alarm_reports::report(node.clone()));
    scope.spawn("resource measurements", swarm_node::resources::measure(node.clone()));
    scope.spawn("engine swarm mode", swarm_node::engine_swarm_mode::watch(node.clone()));
    node.resume().await;
    let host = shutdown::wait(&env).await?;
    match host {
        ShutdownKind::DaemonOnly => {
            tracing::info!("stopping; containers keep running");
            sockets.drain(DRAIN_TIMEOUT).await;
            server.drain(DRAIN_TIMEOUT).await;
        }
        ShutdownKind::WholeHost => {
            tracing::info!("stopping because the host is shutting down");
            scope.spawn("systemd stop timeout", shutdown::extend_stop_timeout(env.clone()));
        }
    }
    node.stop(host).await;
    server.shutdown(SHUTDOWN_TIMEOUT).await;
    if !scope.shutdown(SHUTDOWN_TIMEOUT).await {
        tracing::warn!("timed out waiting for background tasks to stop");
    }
    Ok(())
}

/// Reads the host's time zone rules before any schedule is evaluated, and keeps them up to date.
async fn watch_time_zones(env: &Env, scope: &AsyncTaskScope) {
    reload_time_zones(env, scope).await;
    let (env, own) = (env.clone(), scope.clone());
    scope.spawn("time zones", async move {
        loop {
            env.clock.sleep(TIME_ZONE_RELOAD_INTERVAL).await;
            reload_time_zones(&env, &own).await;
        }
    });
}

async fn reload_time_zones(env: &Env, scope: &AsyncTaskScope) {
    let (zones, now) = (env.time_zones.clone(), env.clock.now());
    scope.blocking(move || zones.reload(now)).await;
}

/// Locks the state directory against a second daemon, until the returned lock is dropped.
fn lock(state_dir: &Path) -> anyhow::Result<nix::fcntl::Flock<std::fs::File>> {
    let path = state_dir.join(LOCK_FILE);
    let file = std::fs::OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .with_context(|| format!("cannot write {}", path.display()))?;
    let lock = nix::fcntl::FlockArg::LockExclusiveNonblock;
    let mut held = nix::fcntl::Flock::lock(file, lock).map_err(|_| {
        anyhow::anyhow!(
            "another swarm daemon uses {}{}; stop it first, or give this one another --state-dir",
            state_dir.display(),
            holder(state_dir)
        )
    })?;
    // The process id in the lock file is informational: error messages use it to name the process that holds the lock.
    if let Err(error) = held.set_len(0).and_then(|()| writeln!(held, "{}", std::process::id())) {
        tracing::debug!(%error, "cannot write the PID to the lock file");
    }
    Ok(held)
}

/// Describes the process that has locked the state directory, as a suffix for error messages; empty if the process is
/// unknown.
fn holder(state_dir: &Path) -> String {
    let text = std::fs::read_to_string(state_dir.join(LOCK_FILE)).unwrap_or_default();
    text.trim().parse::<u32>().map_or_else(|_| String::new(), |pid| format!(" (process {pid})"))
}

/// Has systemd restart this process if it hangs. The unit file does not ask for that, since it may also start an earlier version.
async fn notify_alive(env: Env) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let timeout = sd_notify::watchdog_enabled().unwrap_or(HANG_TIMEOUT);
    let micros = timeout.as_micros().try_into().unwrap_or(u32::MAX);
    loop {
        if let Err(error) =
            sd_notify::notify(&[NotifyState::WatchdogUsec(micros), NotifyState::Watchdog])
        {
            tracing::debug!(%error, "cannot send a keep-alive message to systemd");
        }
        env.clock.tick(timeout / 4).await;
    }
}

/// Notifies systemd, if it started this process, that the API is ready.
fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::debug!(%error, "cannot send the readiness notification to systemd");
    }
}
