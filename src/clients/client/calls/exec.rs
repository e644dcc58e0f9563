//! Executes commands in task containers on any node.

use anyhow::Context as _;
use tokio::io::AsyncReadExt as _;

use crate::engine_api::containers::ExecOptions;
use crate::log_frames::FrameDecoder;
use crate::{Client, Error};

/// The output and exit status of a command that ran in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommandOutput {
    /// The exit status; 0 is success.
    pub status: i64,
    /// The command's standard output.
    pub stdout: Vec<u8>,
    /// The command's standard error.
    pub stderr: Vec<u8>,
}

impl Client {
    /// Runs a command in the container of a task, such as `web.2`, and waits for it to exit.
    ///
    /// # Errors
    /// Fails if the container does not exist, the command cannot be started, or its output is truncated.
    pub async fn exec(&self, task: &str, command: &[&str]) -> Result<CommandOutput, Error> {
        let options = ExecOptions {
            attach_stdout: true,
            attach_stderr: true,
            cmd: command.iter().map(|word| (*word).to_owned()).collect(),
            ..ExecOptions::default()
        };
        let id = self.create_exec(task, &options).await?;
        let mut connection = self.start_exec(&id, &options).await?;
        let (mut frames, mut output) = (FrameDecoder::default(), CommandOutput::default());
        let mut bytes = vec![0; 16 * 1024];
        loop {
            let read = connection
                .read(&mut bytes)
                .await
                .context("the connection to the daemon was lost")?;
            if read == 0 {
                break;
            }
            frames.add(&bytes[..read]);
            while let Some(frame) = frames.next_frame()? {
                let printed =
                    if frame.stream == 2 { &mut output.stderr } else { &mut output.stdout };
                printed.extend_from_slice(&frame.payload);
            }
        }
        frames.end()?;
        output.status = self.exec_exit_status(&id).await?;
        Ok(output)
    }
}
