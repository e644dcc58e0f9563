//! Runs another program to its end, with a timeout and a limit on its captured output.

use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use super::Env;
use super::process::ProcessGroupGuard;

#[derive(Clone, Copy, Debug)]
pub struct SubprocessLimits {
    /// The time after which the program is killed.
    pub timeout: Duration,
    /// How many bytes of each output stream are kept; all if absent. The rest is read and discarded.
    pub max_output_bytes: Option<u64>,
    /// Whether the program gets its own process group, so that its children are killed with it.
    pub kills_process_group: bool,
}

/// The reason why a program has no exit status.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// The program could not be started or awaited.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The program was killed because it ran longer than the contained timeout.
    #[error("did not finish within {} s", .0.as_secs())]
    TimedOut(Duration),
}

/// Runs a program with the given standard input, and captures the output streams that the command
/// pipes. The program is killed if the future is dropped. Fails if the program cannot be started or exceeds its timeout. An
/// exit status is never an error.
pub async fn run_program(
    env: &Env,
    command: &mut Command,
    input: Option<&[u8]>,
    limits: SubprocessLimits,
) -> Result<Output, ProgramError> {
    command.stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() }).kill_on_drop(true);
    if limits.kills_process_group {
        command.process_group(0);
    }
    let mut child = command.spawn()?;
    let group = limits.kills_process_group.then(|| ProcessGroupGuard::of(&child));
    let stdin = child.stdin.take();
    let write_input = async move {
        if let Some((mut stdin, input)) = stdin.zip(input) {
            // A program may exit without reading its input; its output explains the error better.
            stdin.write_all(input).await.ok();
        }
    };
    let max_bytes = limits.max_output_bytes.unwrap_or(u64::MAX);
    let stdout = capture(child.stdout.take(), max_bytes);
    let stderr = capture(child.stderr.take(), max_bytes);
    let finished = async {
        let ((), stdout, stderr) = tokio::join!(write_input, stdout, stderr);
        io::Result::Ok(Output { status: child.wait().await?, stdout: stdout?, stderr: stderr? })
    };
    let finished = env.clock.timeout(limits.timeout, finished).await;
    let output = finished.map_err(|_| ProgramError::TimedOut(limits.timeout))??;
    if let Some(group) = group {
        group.disarm();
    }
    Ok(output)
}

/// Reads a stream to its end and returns its first bytes.
async fn capture(stream: Option<impl AsyncRead + Unpin>, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut output = Vec::new();
    if let Some(mut stream) = stream {
        (&mut stream).take(max_bytes).read_to_end(&mut output).await?;
        // Closing the pipe would kill a program that writes more.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn shell(script: &str, input: &[u8], timeout: Duration) -> Result<Output, ProgramError> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]).stdout(Stdio::piped()).stderr(Stdio::piped());
        let limits =
            SubprocessLimits { timeout, max_output_bytes: Some(4), kills_process_group: true };
        run_program(&Env::system(), &mut command, Some(input), limits).await
    }

    #[tokio::test]
    async fn output_above_the_limit_is_discarded_and_the_program_finishes() {
        let input = vec![b'a'; 1 << 20];
        let script = "cat && echo warning >&2 && exit 3";
        let output = shell(script, &input, Duration::from_secs(60)).await.unwrap();
        assert_eq!(output.status.code(), Some(3));
        assert_eq!((output.stdout, output.stderr), (b"aaaa".to_vec(), b"warn".to_vec()));
    }

    #[tokio::test]
    async fn slow_program_times_out() {
        let result = shell("sleep 60", b"", Duration::from_millis(20)).await;
        assert!(matches!(result, Err(ProgramError::TimedOut(_))), "{result:?}");
    }
}
