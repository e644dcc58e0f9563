//! The shell commands of backups: dumps, hooks, and those that read a backup. A pipeline fails if any part of it fails.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::ServiceSpec;
use swarm_domain::backup::container::{
    BackupServiceSelector, TaskContainerName, command_containers,
};
use swarm_domain::backup::preset::DatabasePreset;
use swarm_domain::container::Mount;
use swarm_runtime::command::{CommandEvent, CommandInput, CommandTimeout, StreamedCommand};
use tokio::sync::mpsc;

use super::presets::{self, PresetFunction};
use super::stderr::ErrorOutput;
use crate::VolumeManager;
use crate::error::VolumeError;

/// Maximum number of bytes of its standard input that a restore command may leave unread without failing the restore.
/// Some are allowed because `tar` may stop before the padding of its last record.
const MAX_UNREAD_BYTES: u64 = 10_240;

/// Shell script that runs the command in `$1`, for commands without a pipeline.
const PLAIN_SCRIPT: &str = r#"sh -c "$1""#;
/// Shell script that runs the command in `$1` with the option `pipefail`. The shell of Busybox has that option. The
/// `dash` of Debian 12 lacks it, so the script falls back to `bash`, which such images have.
const PIPEFAIL_SCRIPT: &str = r#"if (set -o pipefail) 2>/dev/null; then sh -o pipefail -c "$1"
elif command -v bash >/dev/null; then bash -o pipefail -c "$1"
else echo 'no shell here has pipefail, so a failure within the pipeline would go unnoticed: use a command without a pipe' >&2; exit 126
fi"#;
/// Shell script suffix that fails if the restore command before it has failed, or has left more than `$2` bytes of its
/// standard input unread.
const INPUT_CHECK_SCRIPT: &str = r#" || exit
unread=$(wc -c 2>/dev/null) || exit 0
[ $unread -le "$2" ] || { echo "it did not read the last $unread bytes of the dump" >&2; exit 1; }"#;

pub(crate) fn shell_arguments(command: &str) -> Vec<String> {
    let script =
        if command.replace("||", "").contains('|') { PIPEFAIL_SCRIPT } else { PLAIN_SCRIPT };
    ["-c", script, "sh", command].map(str::to_owned).to_vec()
}

/// The `sh` arguments that run a restore command, and check that it reads its standard input, whose size is given.
fn reader_arguments(command: &str, size: u64) -> Vec<String> {
    let mut arguments = shell_arguments(command);
    arguments[1].push_str(INPUT_CHECK_SCRIPT);
    arguments.push(MAX_UNREAD_BYTES.min(size / 2).to_string());
    arguments
}

/// Converts a timeout in seconds that a user has set; 0 selects `default`.
pub(crate) const fn timeout_or(seconds: u64, default: CommandTimeout) -> CommandTimeout {
    if seconds == 0 { default } else { CommandTimeout::Total(Duration::from_secs(seconds)) }
}

/// What runs in a container for a backup or a restore.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BackupCommand<'a> {
    /// A user's shell command.
    Own(&'a str),
    Preset(DatabasePreset, PresetFunction),
}

impl<'a> BackupCommand<'a> {
    pub(crate) fn dump(setting: &'a str) -> Self {
        DatabasePreset::named(setting)
            .map_or(Self::Own(setting), |it| Self::Preset(it, PresetFunction::Dump))
    }

    const fn name(self) -> &'a str {
        match self {
            Self::Own(command) => command,
            Self::Preset(preset, _) => preset.name(),
        }
    }

    fn arguments(self, input_size: Option<u64>) -> Vec<String> {
        match (self, input_size) {
            (Self::Own(command), Some(size)) => reader_arguments(command, size),
            (Self::Own(command), None) => shell_arguments(command),
            (Self::Preset(preset, function), _) => presets::arguments(preset, function),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ContainerForBackupCommand {
    /// The engine's id of the container.
    pub(crate) container: String,
    pub(crate) timeout: CommandTimeout,
}

pub(crate) type CommandStdinWithSize = (mpsc::Receiver<CommandInput>, u64);

/// A command that runs in a container. Dropping it kills the command.
#[derive(Debug)]
pub(crate) struct RunningBackupCommand {
    command: String,
    events: mpsc::Receiver<CommandEvent>,
    stderr: ErrorOutput,
}

impl RunningBackupCommand {
    pub(crate) fn new(command: &str, events: mpsc::Receiver<CommandEvent>) -> Self {
        Self { command: command.to_owned(), events, stderr: ErrorOutput::default() }
    }

    /// Returns the next chunk of output of the backup or restore command; `None` once the command has exited
    /// successfully.
    pub(crate) async fn next(&mut self) -> Result<Option<CommandEvent>, VolumeError> {
        let event = self.events.recv().await;
        self.output(event)
    }

    /// Blocking version of [`Self::next`].
    pub(crate) fn blocking_next(&mut self) -> Result<Option<CommandEvent>, VolumeError> {
        let event = self.events.blocking_recv();
        self.output(event)
    }

    fn output(&mut self, event: Option<CommandEvent>) -> Result<Option<CommandEvent>, VolumeError> {
        let reason = match event {
            Some(CommandEvent::Ended(Ok(()))) => return Ok(None),
            Some(CommandEvent::Ended(Err(reason))) => reason,
            None => "the daemon is stopping".to_owned(),
            Some(CommandEvent::Stdout(_)) => return Ok(event),
            Some(CommandEvent::Stderr(ref bytes)) => {
                self.stderr.push(bytes);
                return Ok(event);
            }
        };
        Err(self.failure(&reason))
    }

    /// Returns the first error and the last lines of the command's standard error, if it has written any.
    pub(crate) fn error_output(&self) -> Option<String> {
        Some(self.stderr.to_string()).filter(|it| !it.is_empty())
    }

    /// Builds the error message for this failed command, with its standard error.
    pub(crate) fn failure(&self, reason: &str) -> VolumeError {
        VolumeError::Command(match self.error_output() {
            None => format!("`{}` failed: {reason}", self.command),
            Some(stderr) => format!("`{}` failed: {reason}: {stderr}", self.command),
        })
    }
}

impl VolumeManager {
    /// Returns the mounts of a volume in this node's live tasks, each with the task's spec.
    pub(crate) fn mounts_of(&self, volume: &str) -> Vec<(Arc<ServiceSpec>, Mount)> {
        let (set, mut found) = (self.inputs.assignments.borrow().clone(), Vec::new());
        for task in set.tasks().filter(|it| it.is_live()) {
            let Some(version) = set.spec(task.service, task.spec) else { continue };
            let mounts = version.spec.mounts_of_volume(volume, task.slot);
            found.extend(mounts.map(|it| (Arc::clone(&version.spec), it.clone())));
        }
        found
    }

    /// The ID of the running container in which a volume's backup hooks, dump command or restore command run.
    pub(crate) async fn command_container(
        &self,
        volume: &str,
        choice: BackupServiceSelector<'_>,
    ) -> Result<String, VolumeError> {
        let set = self.inputs.assignments.borrow().clone();
        let tasks = set.tasks().filter_map(|task| {
            let version = set.spec(task.service, task.spec)?;
            Some((&**task, &*version.spec))
        });
        let names = command_containers(volume, tasks, choice)?;
        let users = self.runtime.volume_users(volume).await?;
        // A standalone container, or one whose volume is named after its node or task.
        if let ([], [only]) = (names.as_slice(), users.as_slice()) {
            return Ok(only.clone());
        }
        for TaskContainerName { task, sidecar } in &names {
            let Ok(own) = self.runtime.inspect(*task).await else { continue };
            let id = match sidecar {
                None => Some(own.id),
                Some(name) => {
                    own.auxiliaries.into_iter().find(|it| it.name == *name).map(|it| it.id)
                }
            };
            if let Some(id) = id.filter(|id| users.contains(id)) {
                return Ok(id);
            }
        }
        Err(VolumeError::Refused(match names.is_empty() && !users.is_empty() {
            true => format!(
                "several containers use volume {volume}, and no service spec names it: stop all \
                 but the one in which the command should run"
            ),
            false => format!(
                "the service that uses volume {volume} has no running container, so the command \
                 cannot run: start the service first"
            ),
        }))
    }

    pub(crate) async fn start_command(
        &self,
        target: &ContainerForBackupCommand,
        command: BackupCommand<'_>,
        input: Option<CommandStdinWithSize>,
    ) -> Result<RunningBackupCommand, VolumeError> {
        let (input, size) = input.unzip();
        let (arguments, command) = (command.arguments(size), command.name());
        let argv = std::iter::once("sh".to_owned()).chain(arguments).collect();
        let wanted = StreamedCommand { argv, input, timeout: target.timeout };
        let events = self.runtime.exec(&target.container, wanted).await;
        let events = events
            .map_err(|error| VolumeError::Command(format!("`{command}` cannot start: {error}")))?;
        Ok(RunningBackupCommand::new(command, events))
    }

    /// Runs a hook to completion; does nothing for an empty command.
    pub(crate) async fn run_hook(
        &self,
        target: Option<&ContainerForBackupCommand>,
        command: &str,
    ) -> Result<(), VolumeError> {
        let Some(target) = target.filter(|_| !command.is_empty()) else { return Ok(()) };
        self.run_command(target, BackupCommand::Own(command)).await
    }

    /// Runs a command without input to completion.
    pub(crate) async fn run_command(
        &self,
        target: &ContainerForBackupCommand,
        command: BackupCommand<'_>,
    ) -> Result<(), VolumeError> {
        let mut running = self.start_command(target, command, None).await?;
        while running.next().await?.is_some() {}
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Output, Stdio};

    use super::*;

    fn run(arguments: &[String], input: &[u8]) -> Output {
        let mut file = tempfile::tempfile().unwrap();
        std::io::Write::write_all(&mut file, input).unwrap();
        std::io::Seek::rewind(&mut file).unwrap();
        Command::new("sh").args(arguments).stdin(Stdio::from(file)).output().unwrap()
    }

    #[test]
    fn a_pipeline_fails_with_any_of_its_parts() {
        let status = |command| run(&shell_arguments(command), b"").status.code();
        assert_eq!(status("(echo half; exit 3) | cat"), Some(3));
        assert_eq!(status("false || exit 4"), Some(4));
        assert_eq!(run(&shell_arguments(r#"echo "it's $0" | cat"#), b"").stdout[..5], *b"it's ");
    }

    #[test]
    fn a_pipeline_is_refused_where_no_shell_has_pipefail() {
        let mut arguments = shell_arguments("false | true");
        arguments[1] = format!("PATH=/nonexistent; {}", arguments[1].replacen("pipefail", "x", 1));
        let output = run(&arguments, b"");
        assert_eq!(output.status.code(), Some(126));
        assert!(String::from_utf8_lossy(&output.stderr).contains("without a pipe"));
    }

    #[test]
    fn a_command_that_does_not_read_the_dump_fails() {
        let status = |command| run(&reader_arguments(command, 4), b"dump").status.code();
        assert_eq!(["cat", "cat | cat", "true", "exit 7"].map(status), [0, 0, 1, 7].map(Some));
    }

    #[test]
    fn output_without_an_exit_status_is_a_failure() {
        let (events, receiver) = mpsc::channel(1);
        events.try_send(CommandEvent::Stderr("why\n".into())).unwrap();
        drop(events);
        let mut running = RunningBackupCommand::new("dump", receiver);
        assert!(running.blocking_next().unwrap().is_some());
        let error = running.blocking_next().unwrap_err().to_string();
        assert_eq!(error, "`dump` failed: the daemon is stopping: why");
    }
}
