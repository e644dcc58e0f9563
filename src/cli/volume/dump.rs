//! The output of `swarm volume restore --exec` and `--stdout`. The command succeeds only if the daemon confirms that the
//! dump is complete.

use anyhow::{Context as _, anyhow, bail};
use serde::Deserialize;

use crate::cli::shell::OutputStreams;
use crate::client::ResponseStream;
use crate::domain::text::base64;

const CONNECTION_LOST: &str = "the connection to the daemon was lost before the end of the dump";

/// A message in the daemon's streamed response to a dump restore.
#[derive(Debug, Deserialize)]
#[serde(tag = "Step", rename_all = "lowercase", rename_all_fields = "PascalCase")]
enum DumpStep {
    Selected {
        file: String,
    },
    Stdout {
        data: String,
    },
    Stderr {
        data: String,
    },
    Done,
    Failed {
        error: String,
    },
    #[serde(other)]
    Other,
}

/// Copies the restore's output to standard output and standard error until it ends.
pub(super) async fn copy_output(
    out: &mut OutputStreams,
    mut steps: ResponseStream,
) -> anyhow::Result<()> {
    let decode = |data: &str| base64::decode(data).map_err(anyhow::Error::msg);
    loop {
        let written =
            match steps.next_object().await.context(CONNECTION_LOST)?.context(CONNECTION_LOST)? {
                DumpStep::Selected { file } => out.note(format!("restoring {file}")),
                DumpStep::Stdout { data } => out.bytes(&decode(&data)?),
                DumpStep::Stderr { data } => out.error_bytes(&decode(&data)?),
                DumpStep::Done => return Ok(()),
                DumpStep::Failed { error } => bail!("{error}"),
                DumpStep::Other => Ok(()),
            };
        // The error is converted, because a closed pipe as an `io::Error` would end the program with status 0.
        written.map_err(|error| anyhow!("cannot write the output: {error}"))?;
    }
}
