//! `swarm volume detach`.

use anyhow::bail;
use clap::Args;
use serde_json::json;

use super::named;
use crate::cli::os;
use crate::cli::shell::Shell;
use crate::client::{ApiPath, reply};

/// What `detach` takes.
#[derive(Args, Clone, Debug)]
pub(crate) struct DetachArgs {
    /// The volume whose data is given up; NODE/NAME where several nodes have one of the name
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(shell: &mut Shell, args: &DetachArgs) -> anyhow::Result<()> {
    let volume = named(shell, &args.volume).await?;
    let (name, host) = (&volume.name, &volume.hostname);
    let services = volume.services.join(", ");
    if !args.yes && !volume.services.is_empty() {
        shell.out.text(format!(
            "{services} will begin with an empty volume; what {name} on {host} holds is kept.\n\
             If {host} still runs without a network, its task goes on writing there until it is back.\n\
             Give the data on {host} up? [y/N] "
        ))?;
        if !os::said_yes() {
            bail!("nothing was changed");
        }
    }
    let body = json!({ "Volume": format!("{}/{name}", volume.node) });
    let route = ApiPath::new(["x", "v1", "volumes", "detach"]);
    let detached: reply::Updated = shell.client.post_for(&route, &body, None).await?;
    detached.warnings.iter().flatten().try_for_each(|warning| shell.out.note(warning))?;
    Ok(shell.out.line(format!("{host}/{name}"))?)
}
