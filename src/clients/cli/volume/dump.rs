//! The output of `swarm volume restore` for a dump. The command succeeds only if the daemon confirms that the
//! dump is complete.

use anyhow::{Context as _, anyhow, bail};
use swarm_api_types::volumes::VolumeProgressEvent;
use swarm_client::extensions::volumes::VolumeProgressStream;
use swarm_domain::text::base64;

use crate::command_context::OutputStreams;

const CONNECTION_LOST: &str = "the connection to the daemon was lost before the end of the dump";

/// Copies the output of a volume restore, such as a database dump, to standard output and standard error until it ends.
pub(super) async fn copy_output(
    out: &mut OutputStreams,
    mut steps: VolumeProgressStream,
) -> anyhow::Result<()> {
    loop {
        match steps.next().await.context(CONNECTION_LOST)?.context(CONNECTION_LOST)? {
            VolumeProgressEvent::Selected { file } => {
                out.note(format!("restoring {file}")).map_err(unwritable)?
            }
            VolumeProgressEvent::Done => return Ok(()),
            VolumeProgressEvent::Failed { error } => bail!("{error}"),
            step => write_output(out, &step)?,
        }
    }
}

pub(super) fn write_output(
    out: &mut OutputStreams,
    step: &VolumeProgressEvent,
) -> anyhow::Result<()> {
    let decode = |data: &str| base64::decode(data).map_err(anyhow::Error::msg);
    match step {
        VolumeProgressEvent::Stdout { data } => out.bytes(&decode(data)?).map_err(unwritable),
        VolumeProgressEvent::Stderr { data } => out.error_bytes(&decode(data)?).map_err(unwritable),
        _ => Ok(()),
    }
}

/// A closed pipe as an `io::Error` would end the program with status 0.
fn unwritable(error: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("cannot write the output: {error}")
}
