//! `swarm volume use`.

use clap::Args;
use serde_json::json;

use super::{ls, named};
use crate::cli::shell::Shell;
use crate::client::ApiPath;

/// What `use` takes.
#[derive(Args, Clone, Debug)]
pub(crate) struct UseArgs {
    /// The copies with which the services go on, as NODE/NAME; all volumes of a service must be on one node
    #[arg(value_name = "VOLUME", required = true)]
    volumes: Vec<String>,
}

pub(super) async fn run(shell: &mut Shell, args: &UseArgs) -> anyhow::Result<()> {
    let mut volumes = Vec::new();
    for text in &args.volumes {
        volumes.push(named(shell, text).await?);
    }
    let names: Vec<_> = volumes.iter().map(|it| format!("{}/{}", it.node, it.name)).collect();
    let body = match names.split_first() {
        Some((first, [])) => json!({ "Volume": first }),
        Some((first, others)) => json!({ "Volume": first, "With": others }),
        None => return Ok(()),
    };
    shell.client.post(&ApiPath::new(["x", "v1", "volumes", "use"]), &body).await?;
    for volume in volumes {
        let name = format!("{}/{}", volume.hostname, volume.name);
        if volume.as_of.is_some() {
            shell.out.note(format!(
                "{name} is the current copy now; it was {}",
                ls::standing(&volume)
            ))?;
        }
        shell.out.line(name)?;
    }
    Ok(())
}
