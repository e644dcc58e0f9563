//! Shows, folds or captures the output of `docker build`.

use std::collections::VecDeque;
use std::io;
use std::process::Stdio;

use anyhow::{Context as _, bail};
use futures::stream::{self, Stream, StreamExt as _};
use swarm_domain::text::printable::printable_line;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::{Child, Command};

use crate::observer::Observer;

/// The number of lines from the end of a build's output that are kept.
const MAX_LINES: usize = 20_000;
/// The number of characters that are kept of each line.
const MAX_LINE_CHARS: usize = 4_000;
/// The number of lines from the end of a failed build's captured output that its error shows.
const ERROR_OUTPUT_LINES: usize = 40;

/// What becomes of the output of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildOutput {
    /// The output goes to this process's standard error while the build runs.
    Shown,
    /// The observer learns the current step, and gets the whole output only if the build fails.
    Folded,
    /// The end of the output appears in the error of a failed build.
    Captured,
}

impl BuildOutput {
    /// Directs the output of a build command.
    pub(super) fn configure(self, docker: &mut Command) {
        docker.env("BUILDKIT_PROGRESS", "plain");
        match self {
            Self::Shown => docker.stdout(io::stderr()).stderr(Stdio::inherit()),
            Self::Folded | Self::Captured => docker.stdout(Stdio::piped()).stderr(Stdio::piped()),
        };
    }

    /// Waits for a build command, and handles its output.
    pub(super) async fn follow(
        self,
        mut build: Child,
        out: &mut dyn Observer,
    ) -> anyhow::Result<()> {
        let (mut kept, mut omitted) = (VecDeque::new(), 0_usize);
        let mut output =
            Box::pin(stream::select(lines(build.stdout.take()), lines(build.stderr.take())));
        while let Some(line) = output.next().await {
            if let Some(step) = step_of(&line).filter(|_| self == Self::Folded) {
                out.build_step(Some(step))?;
            }
            kept.push_back(line);
            if kept.len() > MAX_LINES {
                kept.pop_front();
                omitted += 1;
            }
        }
        out.build_step(None)?;
        if build.wait().await.context("cannot wait for `docker build`")?.success() {
            return Ok(());
        }
        let kept = Vec::from(kept);
        if self == Self::Captured {
            let tail = &kept[kept.len().saturating_sub(ERROR_OUTPUT_LINES)..];
            bail!("`docker build` failed:\n{}", tail.join("\n"));
        }
        if omitted > 0 {
            out.note(format_args!("({omitted} earlier lines are omitted: use --progress plain)"))?;
        }
        kept.iter().try_for_each(|line| out.note(format_args!("{line}")))?;
        bail!("`docker build` failed; see its output above")
    }
}

/// Returns the lines of a pipe in printable form; none if there is no pipe.
fn lines(pipe: Option<impl AsyncRead + Unpin>) -> impl Stream<Item = String> {
    stream::unfold(pipe.map(|pipe| BufReader::new(pipe).split(b'\n')), |lines| async move {
        let mut lines = lines?;
        let line = lines.next_segment().await.ok()??;
        Some((printable_line(&line, MAX_LINE_CHARS), Some(lines)))
    })
}

/// Returns the step that a line announces, such as `[2/3] RUN make` of BuildKit or `Step 2/3 : RUN make` of the classic builder.
fn step_of(line: &str) -> Option<&str> {
    if line.starts_with("Step ") {
        return Some(line);
    }
    let (_, text) = line.strip_prefix('#')?.split_once(' ')?;
    (text.starts_with('[') || text.starts_with("exporting ")).then_some(text)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::DeployReport;

    /// Runs a script in place of a build. Returns the notes, and the error if there is one.
    async fn build(output: BuildOutput, script: &str) -> (Vec<String>, Option<String>) {
        let (mut command, mut report) = (Command::new("sh"), DeployReport::default());
        output.configure(command.args(["-c", script]));
        let result = output.follow(command.spawn().unwrap(), &mut report).await;
        (report.notes, result.err().map(|error| error.to_string()))
    }

    #[tokio::test]
    async fn output_is_shown_only_if_the_build_fails() {
        assert_eq!(build(BuildOutput::Folded, "seq 100; seq 100 >&2").await, (vec![], None));
        let (notes, error) = build(BuildOutput::Folded, "seq 100; seq 100 >&2; false").await;
        assert_eq!(notes.len(), 200);
        assert!(error.unwrap().ends_with("see its output above"));
        let (notes, error) = build(BuildOutput::Captured, "seq 100; false").await;
        assert!(notes.is_empty() && error.unwrap().starts_with("`docker build` failed:\n61\n"));
    }

    #[test]
    fn steps_are_told_from_their_output() {
        assert_eq!(step_of("#5 [build 2/3] RUN make"), Some("[build 2/3] RUN make"));
        assert_eq!(step_of("Step 2/3 : RUN make"), Some("Step 2/3 : RUN make"));
        assert_eq!([step_of("#5 0.312 [cc] main.c"), step_of("#5 DONE 0.4s")], [None; 2]);
    }
}
