//! Reads the stream of JSON messages with which the engine reports a build.

use std::collections::VecDeque;

use prost::Message;
use serde_json::Value;
use swarm_app::stacks::git_sources::output::GitDeployOutput;
use swarm_domain::text::base64;

/// The number of output lines that the error of a failed build quotes.
const QUOTED_LINES: usize = 6;
/// The number of characters that are kept of each output line.
const MAX_LINE_CHARS: usize = 120;
/// The number of BuildKit steps that are remembered, so that each is printed once.
const RECENT_STEPS: usize = 64;
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// The part of BuildKit's `StatusResponse` with the steps and their output.
#[derive(Message)]
struct BuildKitStatus {
    #[prost(message, repeated, tag = "1")]
    steps: Vec<BuildKitStep>,
    #[prost(message, repeated, tag = "3")]
    logs: Vec<StepOutput>,
}

/// BuildKit's `Vertex`, which is sent again whenever it changes.
#[derive(Message)]
struct BuildKitStep {
    #[prost(string, tag = "3")]
    name: String,
    /// The encoded time at which the step has begun.
    #[prost(bytes = "vec", optional, tag = "5")]
    started: Option<Vec<u8>>,
}

/// BuildKit's `VertexLog`.
#[derive(Message)]
struct StepOutput {
    #[prost(bytes = "vec", tag = "4")]
    text: Vec<u8>,
}

/// What the engine has reported about a build so far.
#[derive(Debug, Default)]
pub(super) struct BuildLog {
    /// The beginning of a message that has not arrived in full.
    partial: Vec<u8>,
    last_lines: VecDeque<String>,
    recent_steps: VecDeque<String>,
    output: GitDeployOutput,
    /// The ID of the image of the latest finished stage.
    image: Option<String>,
}

impl BuildLog {
    /// Creates a log that also writes the build's steps and their lines to the output of its deployment.
    pub(super) fn new(output: GitDeployOutput) -> Self {
        Self { output, ..Self::default() }
    }

    /// Adds the next bytes of the engine's response.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<(), String> {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(piece);
            if self.partial.len() > MAX_MESSAGE_BYTES {
                return Err("a message of the engine exceeds 1 MiB".to_owned());
            }
            if piece.ends_with(b"\n") {
                let message = serde_json::from_slice(&std::mem::take(&mut self.partial));
                self.read_message(&message.unwrap_or_default())?;
            }
        }
        Ok(())
    }

    fn read_message(&mut self, message: &Value) -> Result<(), String> {
        if let Some(error) = message["errorDetail"]["message"].as_str() {
            let lines: Vec<_> = self.last_lines.iter().map(String::as_str).collect();
            return Err(format!("{error}\n{}", lines.join("\n")));
        }
        if let Some(image) = message["aux"]["ID"].as_str() {
            self.image = Some(image.to_owned());
        }
        let trace = message["aux"].as_str().and_then(|it| base64::decode(it).ok());
        let status = trace.and_then(|it| BuildKitStatus::decode(it.as_slice()).ok());
        let BuildKitStatus { steps, logs } = status.unwrap_or_default();
        for step in steps {
            if step.started.is_some() && !self.recent_steps.contains(&step.name) {
                self.output.push(&step.name);
                self.recent_steps.push_front(step.name);
                self.recent_steps.truncate(RECENT_STEPS);
            }
        }
        for output in logs {
            String::from_utf8_lossy(&output.text).lines().for_each(|line| self.keep_line(line));
        }
        for line in message["stream"].as_str().unwrap_or_default().lines() {
            // A trigger can be `ADD URL`, which the engine downloads from the network of its host.
            if line.contains("# Executing ") && line.contains(" build trigger") {
                return Err("base images with ONBUILD instructions are not supported".to_owned());
            }
            let is_bookkeeping =
                line.starts_with(" --->") || line.contains("intermediate container");
            if !is_bookkeeping {
                self.keep_line(line);
            }
        }
        Ok(())
    }

    fn keep_line(&mut self, line: &str) {
        let line = without_colors(line);
        if !line.trim().is_empty() {
            self.output.push(&line);
            self.last_lines.push_back(line.chars().take(MAX_LINE_CHARS).collect());
            self.last_lines.drain(..self.last_lines.len().saturating_sub(QUOTED_LINES));
        }
    }

    /// Returns the ID of the image, after the engine's response has ended.
    pub(super) fn into_image(self) -> Result<String, String> {
        self.image.ok_or_else(|| "the engine has built no image".to_owned())
    }
}

/// Removes the escape sequences that start with `ESC [`, such as those with which the engine marks a step's standard error.
fn without_colors(line: &str) -> String {
    let mut parts = line.split("\u{1b}[");
    let first = parts.next();
    let rest = parts.filter_map(|it| Some(it.split_once(|end: char| end.is_ascii_alphabetic())?.1));
    first.into_iter().chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_quotes_the_last_output_and_triggers_stop_a_build() {
        let mut log = BuildLog::default();
        log.push(br#"{"stream":"\u001b[91mno such"#).unwrap();
        log.push(b" file\\n\"}\r\n{\"stream\":\" ---> 5a\\n\"}\r\n").unwrap();
        let error = log.push(b"{\"errorDetail\":{\"message\":\"code 1\"}}\r\n");
        assert_eq!(error, Err("code 1\nno such file".to_owned()));
        assert_eq!(log.output.text(), "no such file\n");
        let trigger = BuildLog::default().push(b"{\"stream\":\"# Executing 1 build trigger\"}\r\n");
        assert!(trigger.unwrap_err().contains("ONBUILD"));
    }
}
