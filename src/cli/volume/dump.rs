//! The output of `swarm volume restore --exec` and `--stdout`. It succeeds only if the daemon has said that all has arrived.

use anyhow::{Context as _, anyhow, bail};
use serde::Deserialize;

use crate::cli::shell::Out;
use crate::client::Stream;
use crate::domain::base64;

const BROKEN: &str = "the daemon broke off before the end of the dump";

/// A line of the daemon's response.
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

/// Writes the output until the restore has ended.
pub(super) async fn copy_output(out: &mut Out, mut steps: Stream) -> anyhow::Result<()> {
    let decode = |data: &str| base64::decode(data).map_err(anyhow::Error::msg);
    loop {
        let written = match steps.next_object().await.context(BROKEN)?.context(BROKEN)? {
            DumpStep::Selected { file } => out.note(format!("restoring {file}")),
            DumpStep::Stdout { data } => out.bytes(&decode(&data)?),
            DumpStep::Stderr { data } => out.error_bytes(&decode(&data)?),
            DumpStep::Done => return Ok(()),
            DumpStep::Failed { error } => bail!("{error}"),
            DumpStep::Other => Ok(()),
        };
        // As an `io::Error`, a closed pipe would end the program with status 0.
        written.map_err(|error| anyhow!("the output cannot be written: {error}"))?;
    }
}
