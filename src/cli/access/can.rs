//! `swarm can`: checks whether an account is authorized to run a command.

use anyhow::bail;
use clap::Args;

use crate::cli::shell::Shell;

/// `swarm can`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm can anna service update blog_web
  swarm can anna node ls")]
pub(crate) struct CanArgs {
    /// Account name
    name: String,
    /// Object type: service, secret, config, network, node
    kind: String,
    /// Action: ls, inspect, logs, create, update, rm
    act: String,
    /// Object name or ID
    object: Option<String>,
}

impl CanArgs {
    /// Prints `yes` if the account is authorized, and otherwise returns an error with the reason.
    pub(crate) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        let (method, route) = api_route(&self.kind, &self.act);
        let id = self.object.unwrap_or_default();
        if route.contains("{id}") && id.is_empty() {
            bail!(
                "OBJECT is required: name the {}, as in `swarm can {} {} {} NAME`",
                self.kind,
                self.name,
                self.kind,
                self.act
            );
        }
        let verdict = shell.client.check_access(&self.name, (method, &route), &id).await?;
        if !verdict.may {
            bail!("no: {}", verdict.reason);
        }
        shell.out.line("yes")?;
        Ok(())
    }
}

/// Returns the HTTP method and the API route that a command uses. An unknown action maps to an empty route, which
/// requires the admin role, as unknown routes do in the API.
fn api_route(kind: &str, act: &str) -> (&'static str, String) {
    let all = format!("/{}s", kind.trim_end_matches('s'));
    match act {
        "ls" | "list" => ("GET", all),
        "inspect" | "ps" => ("GET", format!("{all}/{{id}}")),
        "logs" => ("GET", format!("{all}/{{id}}/logs")),
        "create" => ("POST", format!("{all}/create")),
        "update" | "scale" | "rollback" => ("POST", format!("{all}/{{id}}/update")),
        "rm" | "remove" => ("DELETE", format!("{all}/{{id}}")),
        _ => ("POST", String::new()),
    }
}
