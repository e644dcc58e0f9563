//! `swarm can`: checks whether an account is authorized to run a command.

use anyhow::bail;
use clap::Args;
use swarm_values::UsageError;

use crate::command_context::CommandContext;
use crate::text::report::ReportArgs;

/// The arguments of `swarm can`, which checks whether an account is authorized to run a command.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm can anna service update blog_web
  swarm can anna volume backup shop_db
  swarm can anna exec shop_web.1
  swarm can anna node ls

Admins can ask about every account, others about their own.")]
pub(crate) struct CheckPermissionArgs {
    /// Account name
    name: String,
    /// Command and the name of its object, such as `service update web`, `volume ls` or `exec web.1`
    #[arg(value_name = "COMMAND", required = true, num_args = 1..=4)]
    words: Vec<String>,
    #[command(flatten)]
    report: ReportArgs,
}

impl CheckPermissionArgs {
    /// Prints `yes` if the account is authorized, and otherwise returns an error with the reason.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let (name, command) = (&self.name, self.words.join(" "));
        let words: Vec<&str> = self.words.iter().map(String::as_str).collect();
        let Some((method, route, object)) = api_request(&words) else {
            bail!(UsageError(format!(
                "cannot check `swarm {command}`: name a command as in `swarm can {name} service ls`"
            )));
        };
        // Volumes may be named as NODE/VOLUME, and auxiliary containers as TASK/NAME.
        let id = match object.split_once('/') {
            Some((_, volume)) if words[0] == "volume" => volume,
            Some((task, _)) => task,
            None => object,
        };
        if id.is_empty() && (route.contains('{') || route.ends_with("/volumes/remove")) {
            bail!("OBJECT is required: name it, as in `swarm can {name} {command} NAME`");
        }
        let verdict = ctx.client.check_access(name, (method, &route), id).await?;
        let plain = if verdict.may { "yes\n" } else { "" };
        self.report.print(&mut ctx.out, &verdict, || plain.to_owned())?;
        if !verdict.may {
            bail!("no: {}", verdict.reason);
        }
        Ok(())
    }
}

/// The HTTP method and route of an admin-only API request. `swarm can` checks an account's authorization for this request
/// when it is asked about any command that only admins may run.
const ADMIN_REQUEST: (&str, &str) = ("POST", "/swarm/update");

/// Maps a CLI command to the API request whose authorization decides whether the command is allowed. Returns the
/// request's HTTP method, route and target object.
fn api_request<'a>(words: &[&'a str]) -> Option<(&'static str, String, &'a str)> {
    let word = |index: usize| words.get(index).copied().unwrap_or_default();
    if let Some((method, route)) = top_level_request(word(0), word(1)) {
        return Some((method, route.to_owned(), word(1)));
    }
    if let ["stack", "env", action, ..] = words {
        let method = if matches!(*action, "ls" | "list") { "GET" } else { "POST" };
        return Some((method, "/stacks/{id}".to_owned(), word(3)));
    }
    let (kind, action) = (word(0).trim_end_matches('s'), word(1));
    let (method, route) = match subcommand_request(kind, action) {
        Some((method, route)) => (method, route.to_owned()),
        None => object_request(kind, action)?,
    };
    Some((method, route, word(2)))
}

fn top_level_request(command: &str, next: &str) -> Option<(&'static str, &'static str)> {
    Some(match command {
        "status" | "dashboard" => ("GET", "/x/v1/status"),
        "events" => ("GET", "/events"),
        "top" | "usage" => ("GET", "/x/v1/usage"),
        "info" | "version" => ("GET", "/info"),
        "exec" | "run" => ("POST", "/containers/{id}/exec"),
        "port-forward" => ("POST", "/x/v1/ports/{id}/{port}"),
        "rebalance" => ("POST", "/x/v1/rebalance"),
        "backup" if next == "restore" => ("POST", "/x/v1/restore"),
        "init" | "join" | "leave" | "unlock" | "recover" => ("POST", "/swarm/leave"),
        "policy" if next == "show" => ("GET", "/swarm"),
        "alert" | "attach" | "audit" | "backup" | "cp" | "grant" | "join-token" | "login"
        | "policy" | "provider" | "revoke" | "token" | "unlock-key" | "update" | "user" => {
            ADMIN_REQUEST
        }
        _ => return None,
    })
}

fn subcommand_request(kind: &str, action: &str) -> Option<(&'static str, &'static str)> {
    Some(match (kind, action) {
        ("service", "stats") => ("GET", "/x/v1/usage"),
        ("service", "explain") => ("GET", "/x/v1/services/{id}/explain"),
        ("service", "autoscale" | "start" | "stop" | "restart" | "pause" | "unpause") => {
            ("POST", "/services/{id}/update")
        }
        ("stack", "ls" | "list") => ("GET", "/services"),
        ("stack", "ps" | "services" | "history" | "diff") => ("GET", "/stacks/{id}"),
        ("stack", "deploy" | "plan" | "rollback" | "rm" | "remove") => ("POST", "/stacks/{id}"),
        ("node", "ps") => ("GET", "/tasks"),
        ("route", "ls" | "list") => ("GET", "/x/v1/routes"),
        ("network", "rules" | "refused") => ("GET", "/x/v1/network/rules"),
        ("image", "ls" | "list" | "rm" | "remove" | "prune") => ("GET", "/x/v1/images"),
        ("volume", "ls" | "list") => ("GET", "/x/v1/volumes"),
        ("volume", "inspect" | "backups") => ("GET", "/x/v1/volumes/{name}/backups"),
        ("volume", "create") => ("POST", "/x/v1/volumes/{name}/create"),
        ("volume", "snapshot") => ("POST", "/x/v1/volumes/{name}/snapshot"),
        ("volume", "backup") => ("POST", "/x/v1/volumes/{name}/backup"),
        ("volume", "verify") => ("POST", "/x/v1/volumes/{name}/verify"),
        ("volume", "restore") => ("POST", "/x/v1/volumes/{name}/restore"),
        ("volume", "rm" | "remove") => ("POST", "/x/v1/volumes/remove"),
        ("volume", "move" | "copy" | "use" | "detach")
        | ("node", "promote" | "demote")
        | ("network", "prune")
        | ("route", "import")
        | ("stack", "limit")
        | ("service", "register") => ADMIN_REQUEST,
        _ => return None,
    })
}

/// Returns the request of the Docker Engine API for an action on a service, task, secret, config, network or node.
fn object_request(kind: &str, action: &str) -> Option<(&'static str, String)> {
    if !["service", "task", "secret", "config", "network", "node"].contains(&kind) {
        return None;
    }
    Some(match action {
        "ls" | "list" => ("GET", format!("/{kind}s")),
        "inspect" | "ps" => ("GET", format!("/{kind}s/{{id}}")),
        "logs" => ("GET", format!("/{kind}s/{{id}}/logs")),
        "create" => ("POST", format!("/{kind}s/create")),
        "set" if ["secret", "config"].contains(&kind) => {
            ("POST", format!("/{kind}s/{{id}}/update"))
        }
        "update" | "scale" | "rollback" => ("POST", format!("/{kind}s/{{id}}/update")),
        "rm" | "remove" => ("DELETE", format!("/{kind}s/{{id}}")),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_map_to_their_request_and_object() {
        let request = |command: &str| {
            let words: Vec<_> = command.split(' ').collect();
            api_request(&words).map(|(method, route, object)| format!("{method} {route} {object}"))
        };
        assert_eq!(request("services scale web").unwrap(), "POST /services/{id}/update web");
        assert_eq!(request("exec web.1").unwrap(), "POST /containers/{id}/exec web.1");
        assert_eq!(request("volume backup db").unwrap(), "POST /x/v1/volumes/{name}/backup db");
        assert_eq!(request("status").unwrap(), "GET /x/v1/status ");
        assert_eq!((request("service fly web"), request("fly")), (None, None));
    }
}
