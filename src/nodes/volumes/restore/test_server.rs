//! The throwaway server of a restore test: starts it if the node has room, loads the dump, and gives up before it does harm.
//!
//! Only a damaged backup, or a load that the server refuses, fails a test. Any other error says nothing about the backup.
//!
//! Sockets are left out of its mounts, because one could lead to the live server: a directory is empty if it has a socket, if it
//! is writable and below `/run` or `/tmp`, or if it has more than 200,000 files. The service's own name leads to the throwaway
//! server.
//!
//! It has idle priority, or the lowest weight before Linux 5.15, and the lowest I/O weight, which needs a scheduler such as BFQ.
//! The daemon reads and decompresses the backup at its own priority. The server gets at most the service's memory limit, and no
//! swap. A tenth of the disk stays free, at most 10 GiB.
//!
//! The file is read twice, so that damage is not blamed on the server, nor a lost connection on the backup.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use swarm_domain::access::STACK;
use swarm_domain::backup::restore_test::DumpLoader;
use swarm_domain::task::check_output::excerpt;
use swarm_domain::volume::short_duration;
use swarm_overlay::tcp_listeners;
use swarm_runtime::command::{CommandEvent, CommandTimeout};
use swarm_runtime::throwaway::{ThrowawayRequest, ThrowawayRuntime};
use tokio::sync::mpsc;

use super::dump::forward_content;
use crate::backup::lookup::StoredBackup;
use crate::backup::presets::{self, PresetFunction};
use crate::backup::shell::{BackupCommand, ContainerForBackupCommand, RunningBackupCommand};
use crate::backup::storage::{blocking, failed_at};
use crate::disk_space::check_space_for_test;
use crate::error::VolumeError;
use crate::inventory::disk_usage;
use crate::{QUEUE_CAPACITY, VolumeManager};

/// How long a test may take, unless the backup's commands have a timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// How often the disk and both servers are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a server without a preset may take to open its port, and how long one without a port is given to start.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(120);
const START_DELAY: Duration = Duration::from_secs(5);
/// The throwaway server gets half of the available memory, which must be at least this.
const MIN_MEMORY_BYTES: i64 = 128 << 20;
const MAX_SUMMARY_BYTES: usize = 200;
const LIVE_SERVER_STOPPED: &str = "the service's container stopped during the test";
/// Succeeds if the kernel has killed a process of the container for lack of memory, with either version of cgroups.
const OOM_CHECK: &str = "grep -qs '^oom_kill [1-9]' /sys/fs/cgroup/memory.events /sys/fs/cgroup/memory/memory.oom_control";

/// A dump, and the live server whose image and settings load it.
#[derive(Debug)]
pub(crate) struct TestRequest {
    pub(crate) backup: StoredBackup,
    pub(crate) volume: String,
    /// The engine's ID of the live server's container.
    pub(crate) container: String,
    pub(crate) loader: DumpLoader,
    /// 0 for the default.
    pub(crate) timeout_seconds: u64,
}

/// Why a backup has not passed.
#[derive(Debug)]
pub(crate) enum TestFailure {
    Failed(String),
    Skipped(String),
}

impl TestFailure {
    pub(crate) fn skipped(reason: impl std::fmt::Display) -> Self {
        Self::Skipped(reason.to_string())
    }
}

impl<E: Into<VolumeError>> From<E> for TestFailure {
    fn from(error: E) -> Self {
        Self::skipped(error.into())
    }
}

impl VolumeManager {
    pub(crate) fn throwaways(&self) -> Result<&dyn ThrowawayRuntime, VolumeError> {
        self.runtime
            .throwaways()
            .ok_or(VolumeError::Interrupted("this node has no container engine"))
    }

    pub(crate) async fn remove_test_servers(&self) {
        if let Some(runtime) = self.runtime.throwaways()
            && let Err(error) = runtime.remove_throwaways().await
        {
            tracing::warn!(%error, "cannot remove the throwaway server of a restore test");
        }
    }

    /// Loads a dump into a new server, which the caller removes. Returns what the preset has found there.
    pub(crate) async fn restore_into_throwaway(
        &self,
        request: &TestRequest,
    ) -> Result<String, TestFailure> {
        let dump = request.backup.check_dump().await?.map_err(TestFailure::Failed)?;
        let command = match (&request.loader, presets::of_dump(&dump.beginning)) {
            (DumpLoader::Command(command), _) => BackupCommand::Own(command),
            (DumpLoader::Preset, Some(preset)) => {
                BackupCommand::Preset(preset, PresetFunction::Verify)
            }
            (DumpLoader::Preset, None) => {
                return Err(TestFailure::Failed("no preset can load this dump".to_owned()));
            }
        };
        let root = self.tree_of(&request.volume).await?.root;
        // The volume may be on a disk of its own, while a new one is in the engine's directory of volumes.
        let volumes = root.ancestors().nth(2).unwrap_or(&root).to_owned();
        let path = volumes.clone();
        let check = move || {
            let size = disk_usage(&root, None).map_err(failed_at(&root))?;
            check_space_for_test(&path, size.max(dump.size))
        };
        blocking(&self.scope, check).await?;
        let container = self.throwaways()?.start_throwaway(&self.throwaway_request(request)?).await;
        let container = container.map_err(|it| {
            TestFailure::Skipped(format!("the throwaway server cannot start: {it}"))
        })?;
        let limit = Some(Duration::from_secs(request.timeout_seconds)).filter(|it| !it.is_zero());
        let limit = limit.unwrap_or(DEFAULT_TIMEOUT);
        // The command's own timeout would fail the test.
        let server =
            ContainerForBackupCommand { container, timeout: CommandTimeout::Total(limit * 2) };
        let test = async {
            self.await_server(request, &server, command).await?;
            self.load_for_test(request, &server, command, dump.size).await
        };
        tokio::select! {
            biased;
            () = self.env.clock.sleep(limit) => Err(TestFailure::Skipped(format!(
                "the test did not finish within {}: raise swarm.backup.timeout", short_duration(limit)
            ))),
            reason = self.await_reason_to_stop(request, &volumes) => Err(reason),
            found = test => found,
        }
    }

    fn throwaway_request(&self, request: &TestRequest) -> Result<ThrowawayRequest, TestFailure> {
        let memory = self.env.machine.kernel_file("/proc/meminfo").unwrap_or_default();
        let available = memory.lines().find_map(|it| {
            it.strip_prefix("MemAvailable:")?.split_whitespace().next()?.parse().ok()
        });
        let max_memory = available.map_or(0, |kibibytes: i64| (kibibytes << 10) / 2);
        if max_memory < MIN_MEMORY_BYTES {
            let (available, needed) = ((2 * max_memory) >> 20, (2 * MIN_MEMORY_BYTES) >> 20);
            return Err(TestFailure::Skipped(format!(
                "the node has {available} MiB of memory available, and a test needs {needed} MiB"
            )));
        }
        let mounts = self.mounts_of(&request.volume);
        let names = mounts.iter().flat_map(|(spec, _)| {
            let in_stack =
                spec.labels.get(STACK).and_then(|it| spec.name.strip_prefix(it)?.strip_prefix('_'));
            std::iter::once(spec.name.as_str()).chain(in_stack).map(str::to_owned)
        });
        let subpaths = mounts.iter().filter(|(_, mount)| mount.subpath().is_some());
        Ok(ThrowawayRequest {
            original: request.container.clone(),
            volume: request.volume.clone(),
            volume_targets: subpaths.map(|(_, mount)| mount.target.clone()).collect(),
            host_names: names.collect(),
            max_memory,
        })
    }

    /// Returns when the disk is getting full, or the live server has stopped: its secrets go, and its volumes may move.
    async fn await_reason_to_stop(&self, request: &TestRequest, volumes: &Path) -> TestFailure {
        loop {
            self.env.clock.sleep(POLL_INTERVAL).await;
            let path = volumes.to_owned();
            if let Err(error) = blocking(&self.scope, move || check_space_for_test(&path, 0)).await
            {
                return error.into();
            }
            if !self.is_running(&request.container).await {
                return TestFailure::skipped(LIVE_SERVER_STOPPED);
            }
        }
    }

    async fn is_running(&self, container: &str) -> bool {
        let Ok(runtime) = self.throwaways() else { return false };
        runtime.process(container).await.is_ok_and(|it| it.exit_code.is_none())
    }

    /// Waits until the throwaway server has initialized its empty volume.
    async fn await_server(
        &self,
        request: &TestRequest,
        server: &ContainerForBackupCommand,
        command: BackupCommand<'_>,
    ) -> Result<(), TestFailure> {
        let ready = match command {
            BackupCommand::Preset(preset, _) => {
                self.run_command(server, BackupCommand::Preset(preset, PresetFunction::Ready)).await
            }
            BackupCommand::Own(_) => self.await_port(&request.container, &server.container).await,
        };
        let Err(error) = ready else { return Ok(()) };
        self.check_memory_sufficed(server).await?;
        let runtime = self.throwaways()?;
        Err(TestFailure::Skipped(match runtime.process(&server.container).await?.exit_code {
            Some(code) => {
                let output = runtime.last_output(&server.container).await.unwrap_or_default();
                format!("the throwaway server exited with status {code}: {}", excerpt(&output))
            }
            None => format!("the throwaway server did not start: {error}"),
        }))
    }

    /// Waits until a server listens on a port of the live one. Images initialize their data with a server that listens only on
    /// the loopback address or a socket.
    async fn await_port(&self, live: &str, server: &str) -> Result<(), VolumeError> {
        let (clock, wanted) = (&self.env.clock, self.open_ports(live).await?);
        let began = clock.instant();
        loop {
            clock.sleep(if wanted.is_empty() { START_DELAY } else { POLL_INTERVAL }).await;
            let open = self.open_ports(server).await?;
            if wanted.is_empty() || open.iter().any(|it| wanted.contains(it)) {
                return Ok(());
            }
            if clock.instant().since(began) > LISTEN_TIMEOUT {
                return Err(format!("it does not listen on port {}", wanted[0]).into());
            }
        }
    }

    async fn open_ports(&self, container: &str) -> Result<Vec<u16>, VolumeError> {
        let process = self.throwaways()?.process(container).await?;
        if process.exit_code.is_some() {
            return Err(VolumeError::Interrupted("its container has stopped"));
        }
        let listeners = blocking(&self.scope, move || Ok(tcp_listeners(process.pid))).await?;
        Ok(listeners.iter().filter(|it| it.ip().is_unspecified()).map(SocketAddr::port).collect())
    }

    async fn load_for_test(
        &self,
        request: &TestRequest,
        server: &ContainerForBackupCommand,
        command: BackupCommand<'_>,
        size: u64,
    ) -> Result<String, TestFailure> {
        let (input, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let running = self.start_command(server, command, Some((receiver, size))).await?;
        let reading = request.backup.read(move |it| forward_content(it, &input));
        let (read, loaded) = tokio::join!(reading, first_output(running));
        // The backup was intact a moment ago.
        read?;
        let error = match (loaded, command) {
            (Ok(summary), BackupCommand::Preset(..)) => return Ok(summary),
            (Ok(_), BackupCommand::Own(_)) => return Ok(String::new()),
            (Err(error), _) => error,
        };
        self.check_memory_sufficed(server).await?;
        // An engine that stops ends both containers, or at least the command.
        if !self.is_running(&request.container).await {
            return Err(TestFailure::skipped(LIVE_SERVER_STOPPED));
        }
        Err(TestFailure::Failed(error))
    }

    async fn check_memory_sufficed(
        &self,
        server: &ContainerForBackupCommand,
    ) -> Result<(), TestFailure> {
        // The engine notices the end of a container after that of its commands.
        self.env.clock.sleep(POLL_INTERVAL).await;
        if self.throwaways()?.process(&server.container).await?.was_oom_killed
            || self.run_command(server, BackupCommand::Own(OOM_CHECK)).await.is_ok()
        {
            return Err(TestFailure::skipped(
                "the throwaway server ran out of memory; it gets the service's limit, and at most half of the node's available memory",
            ));
        }
        Ok(())
    }
}

/// Runs a command to its end. Returns the beginning of its output, or the reason for its failure.
async fn first_output(mut command: RunningBackupCommand) -> Result<String, String> {
    let mut output = Vec::new();
    loop {
        match command.next().await {
            Ok(Some(CommandEvent::Stdout(bytes))) => {
                output.extend(bytes.iter().take(MAX_SUMMARY_BYTES - output.len()))
            }
            Ok(Some(_)) => {}
            Ok(None) => return Ok(String::from_utf8_lossy(&output).into_owned()),
            Err(error) => return Err(command.error_output().unwrap_or_else(|| error.to_string())),
        }
    }
}
