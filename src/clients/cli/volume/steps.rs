//! Displays the progress of a long-running volume operation.

use std::time::Duration;

use anyhow::{Context as _, bail};
use swarm_api_types::volumes::{MovePlan, TransferProgress, VolumeProgressEvent};
use swarm_client::extensions::volumes::VolumeProgressStream;
use swarm_domain::backup::restore_test::Verification;

use crate::command_context::CommandContext;
use crate::os::StdoutKind;
use crate::text::units::{human_duration, human_size};

/// The error for a connection to the daemon that was lost during an operation, or cannot be reestablished yet.
#[derive(Clone, Copy, Debug, derive_more::Display)]
#[display("the connection to the daemon was lost: run the same command again to resume")]
pub(super) struct ConnectionLost;

/// Reads the first progress message of a volume move, which describes the planned move.
pub(super) async fn planned(mut steps: VolumeProgressStream) -> anyhow::Result<MovePlan> {
    match steps.next().await? {
        Some(VolumeProgressEvent::Planned(plan)) => Ok(plan),
        _ => bail!("the daemon did not report the volume's destination: upgrade the daemon"),
    }
}

/// Shows the progress of a volume operation until it ends. Returns the last progress message before the final `Done`
/// message, since that one holds the operation's result.
pub(super) async fn follow(
    ctx: &mut CommandContext,
    steps: VolumeProgressStream,
) -> anyhow::Result<Option<VolumeProgressEvent>> {
    follow_transfer(ctx, steps, &mut None).await
}

/// Like [`follow`], and keeps the last destination that the daemon has announced, also if the operation fails.
pub(super) async fn follow_transfer(
    ctx: &mut CommandContext,
    mut steps: VolumeProgressStream,
    destination: &mut Option<String>,
) -> anyhow::Result<Option<VolumeProgressEvent>> {
    let (mut said, mut last) = (String::new(), None);
    while let Some(step) = steps.next().await.context(ConnectionLost)? {
        if let VolumeProgressEvent::Planned(plan) = &step {
            *destination = Some(plan.node.clone());
        }
        if matches!(step, VolumeProgressEvent::Done | VolumeProgressEvent::Failed { .. }) {
            if !said.is_empty() && matches!(ctx.out.screen(), StdoutKind::Terminal(_)) {
                ctx.out.line("")?;
            }
            if let VolumeProgressEvent::Failed { error } = step {
                bail!("{error}");
            }
            return Ok(last);
        }
        if let Some(note) = persistent_message(&step) {
            if !std::mem::take(&mut said).is_empty()
                && matches!(ctx.out.screen(), StdoutKind::Terminal(_))
            {
                ctx.out.line("")?;
            }
            ctx.out.note(note)?;
        }
        let line = progress_line(&step);
        if !line.is_empty() && line != said {
            match ctx.out.screen() {
                StdoutKind::Terminal(_) => ctx.out.text(format!("\r\x1b[K{line}"))?,
                StdoutKind::Plain => ctx.out.note(&line)?,
            }
            said = line;
        }
        last = Some(step);
    }
    Err(anyhow::Error::msg(ConnectionLost))
}

/// Returns the text of a progress message; empty if it has none.
pub(super) fn message(step: &VolumeProgressEvent) -> String {
    persistent_message(step).unwrap_or_else(|| progress_line(step))
}

/// Returns the text of a progress message that must stay on the screen, such as a warning. Returns `None` for a message
/// that the next one may overwrite.
fn persistent_message(step: &VolumeProgressEvent) -> Option<String> {
    match step {
        VolumeProgressEvent::Warning { message } => Some(message.clone()),
        VolumeProgressEvent::Verifying { file } => Some(format!("testing {file}")),
        VolumeProgressEvent::Planned(MovePlan { volumes, services, .. }) => {
            let [first, others @ ..] = volumes.as_slice() else { return None };
            let (names, services) = (others.join(", "), services.join(", "));
            (!others.is_empty()).then(|| {
                format!("volume {first} moves together with {names}; affected services: {services}")
            })
        }
        _ => None,
    }
}

/// Formats a progress event of a volume operation as one line. Percentages are rounded to whole numbers, so that fewer
/// lines are written when the output is a file or pipe.
fn progress_line(step: &VolumeProgressEvent) -> String {
    match step {
        VolumeProgressEvent::Copying(progress) => transfer_line("copying what differs", progress),
        VolumeProgressEvent::Finishing(progress) => {
            transfer_line("copying the last changes", progress)
        }
        VolumeProgressEvent::Switching { services } if services.is_empty() => {
            "waiting until no container uses the volume".to_owned()
        }
        VolumeProgressEvent::Switching { services } => {
            format!("restarting {}", services.join(", "))
        }
        VolumeProgressEvent::Moved { pause } => {
            let pause = Duration::from_millis(*pause);
            match pause.as_secs() {
                0..60 => format!("moved; unavailable for {:.1}s", pause.as_secs_f64()),
                _ => format!("moved; unavailable for {}", human_duration(pause)),
            }
        }
        VolumeProgressEvent::Reading => "saving the volume's current data".to_owned(),
        VolumeProgressEvent::Selected { file } => format!("restoring {file}"),
        VolumeProgressEvent::Unpacking => "unpacking the backup next to the volume".to_owned(),
        VolumeProgressEvent::Stored { file, bytes, .. } if file.is_empty() => {
            format!("{} written to the command", human_size(*bytes))
        }
        VolumeProgressEvent::Stored { bytes, restore_test: None, .. } => {
            format!(
                "{} written; verified by its checksum only, not by a restore",
                human_size(*bytes)
            )
        }
        VolumeProgressEvent::Stored { bytes, restore_test, .. } => {
            format!("{} written; {}", human_size(*bytes), Verification(restore_test.as_ref()))
        }
        VolumeProgressEvent::Interrupted { message } => format!("{message}; trying again"),
        _ => String::new(),
    }
}

fn transfer_line(phase: &str, progress: &TransferProgress) -> String {
    let percent = progress.done.saturating_mul(100).checked_div(progress.total).unwrap_or(100);
    let (total, sent) = (human_size(progress.total), human_size(progress.sent));
    format!("{phase}: {percent}% of {total} compared, {sent} sent")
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
        assert_eq!(told(copying), "copying what differs: 50% of 3GB compared, 1kB sent");
        let switching = serde_json::json!({"Step": "switching", "Services": ["shop_db"]});
        assert_eq!(told(switching), "restarting shop_db");
        let moved = serde_json::json!({"Step": "moved", "Pause": 2140});
        assert_eq!(told(moved), "moved; unavailable for 2.1s");
    }
}
