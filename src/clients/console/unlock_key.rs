//! Shows and asks for the key that unlocks a manager.

use anyhow::Context as _;

use crate::command_context::{CommandContext, OutputStreams};
use crate::os;

pub fn print_unlock_command(ctx: &mut CommandContext, key: &str) -> anyhow::Result<()> {
    ctx.out.text(format_args!(
        "To unlock a swarm manager after it restarts, run the `swarm unlock`\ncommand and provide \
         the following key:\n\n    {key}\n\nPlease remember to store this key in a password manager, \
         since without it you\nwill not be able to restart the manager.\n"
    ))?;
    Ok(())
}

/// Reads an unlock key from standard input. A key that comes from a pipe or file needs no prompt.
pub async fn read_unlock_key(prompt: &str, out: &mut OutputStreams) -> anyhow::Result<String> {
    let is_typed = os::is_interactive();
    if is_typed {
        out.text(prompt)?;
    }
    let key = os::secret_line().await;
    if is_typed {
        out.line("")?;
    }
    Ok(key.context("cannot read the key")?.trim().to_owned())
}
