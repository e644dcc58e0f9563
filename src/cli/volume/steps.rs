//! Displays the progress of a long-running volume operation.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde::Deserialize;

use crate::cli::shell::{Shell, StdoutKind};
use crate::cli::text::units::{human_duration, human_size};
use crate::client::ResponseStream;

/// A progress message in the daemon's streamed response to a volume operation.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct VolumeStep {
    step: String,
    done: u64,
    total: u64,
    sent: u64,
    services: Vec<String>,
    /// The destination node of a move; `volumes` lists the volumes that move.
    pub(super) node: String,
    pub(super) volumes: Vec<String>,
    /// How long the volume was unavailable, in milliseconds.
    pause: u64,
    /// The path of a backup.
    pub(super) file: String,
    bytes: u64,
    /// The volume that holds the data from before a restore.
    pub(super) former: String,
    message: String,
    error: String,
}

/// The error for a connection to the daemon that was lost during an operation, or cannot be reestablished yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionLost;

impl fmt::Display for ConnectionLost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the connection to the daemon was lost: run the same command again to resume")
    }
}

/// Reads the first progress message of a volume move, which describes the planned move.
pub(super) async fn planned(mut steps: ResponseStream) -> anyhow::Result<VolumeStep> {
    let step = steps.next_object::<VolumeStep>().await?.filter(|it| it.step == "planned");
    step.context("the daemon did not report the volume's destination: upgrade the daemon")
}

/// Shows the progress of a volume operation until it ends. Returns the second-to-last progress message, which holds the
/// result.
pub(super) async fn follow(
    shell: &mut Shell,
    mut steps: ResponseStream,
) -> anyhow::Result<VolumeStep> {
    let (mut said, mut last) = (String::new(), VolumeStep::default());
    while let Some(step) = steps.next_object::<VolumeStep>().await.context(ConnectionLost)? {
        if matches!(step.step.as_str(), "done" | "failed") {
            if !said.is_empty() && matches!(shell.out.screen(), StdoutKind::Terminal(_)) {
                shell.out.line("")?;
            }
            if step.step == "failed" {
                bail!("{}", step.error);
            }
            return Ok(last);
        }
        if let Some(note) = persistent_message(&step) {
            if !std::mem::take(&mut said).is_empty()
                && matches!(shell.out.screen(), StdoutKind::Terminal(_))
            {
                shell.out.line("")?;
            }
            shell.out.note(note)?;
        }
        let line = progress_line(&step);
        if !line.is_empty() && line != said {
            match shell.out.screen() {
                StdoutKind::Terminal(_) => shell.out.text(format!("\r\x1b[K{line}"))?,
                StdoutKind::Plain => shell.out.note(&line)?,
            }
            said = line;
        }
        last = step;
    }
    Err(anyhow::Error::msg(ConnectionLost))
}

/// Returns the text of a progress message that must stay on the screen, such as a warning. Returns `None` for a message
/// that the next one may overwrite.
fn persistent_message(step: &VolumeStep) -> Option<String> {
    match (step.step.as_str(), step.volumes.split_first()) {
        ("warning", _) => Some(step.message.clone()),
        ("planned", Some((first, others @ [_, ..]))) => Some(format!(
            "{first} moves together with {}, for {}",
            others.join(", "),
            step.services.join(", ")
        )),
        _ => None,
    }
}

/// Formats a step as a progress line. Percentages are whole numbers, which limits the lines written to files and pipes.
fn progress_line(step: &VolumeStep) -> String {
    let percent = step.done.saturating_mul(100).checked_div(step.total).unwrap_or(100);
    match step.step.as_str() {
        "copying" | "finishing" => {
            let (total, sent) = (human_size(step.total), human_size(step.sent));
            format!("{}: {percent}% of {total} compared, {sent} sent", step.step)
        }
        "switching" if step.services.is_empty() => "waiting until no container uses it".to_owned(),
        "switching" => format!("restarting {}", step.services.join(", ")),
        "moved" => {
            let pause = Duration::from_millis(step.pause);
            match pause.as_secs() {
                0..60 => format!("moved; unavailable for {:.1}s", pause.as_secs_f64()),
                _ => format!("moved; unavailable for {}", human_duration(pause)),
            }
        }
        "reading" => "reading the volume".to_owned(),
        "selected" => format!("restoring {}", step.file),
        "unpacking" => "unpacking the backup next to the volume".to_owned(),
        "stored" => format!("{} written and verified", human_size(step.bytes)),
        "interrupted" => format!("{}; trying again", step.message),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_formatted_as_progress_lines() {
        let told = |json: serde_json::Value| progress_line(&serde_json::from_value(json).unwrap());
        let copying = serde_json::json!({
            "Step": "copying", "Done": 1_500_000_000_u64, "Total": 3_000_000_000_u64, "Sent": 1000,
        });
        assert_eq!(told(copying), "copying: 50% of 3GB compared, 1kB sent");
        let switching = serde_json::json!({"Step": "switching", "Services": ["shop_db"]});
        assert_eq!(told(switching), "restarting shop_db");
        let moved = serde_json::json!({"Step": "moved", "Pause": 2140});
        assert_eq!(told(moved), "moved; unavailable for 2.1s");
    }
}
