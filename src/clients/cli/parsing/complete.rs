//! Dynamic shell completion of the names of services, nodes, networks and other objects.
//!
//! The scripts from `swarm completion` complete commands and options statically, and run `swarm complete` for object
//! names while the user types. The command therefore prints nothing if the daemon does not respond quickly.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Arg, Args, Command, CommandFactory as _};
use swarm_client::Client;
use swarm_client::address::Address;
use swarm_client::engine_api::secrets_and_configs::SecretOrConfigKind;
use swarm_client::filters::FilterArgs;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::auxiliary::AuxiliaryRole;
use swarm_manifest::NAMESPACE;

use crate::command_context::CommandContext;
use crate::{Cli, os};

/// The timeout of the daemon request that fetches names for shell completion, short enough that users hardly notice it.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

/// The arguments of `swarm complete`, which prints object names for shell completion.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm complete -- service logs we     list the service names that start with we")]
pub(crate) struct ShellCompletionArgs {
    /// Arguments after `swarm`, up to and including the one being completed
    #[arg(value_name = "WORDS", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

/// A type of object whose names can be completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CompletableObjectKind {
    Service,
    /// A service, one of its running tasks, or a sidecar of such a task.
    Container,
    Node,
    Stack,
    Network,
    Secret,
    Config,
}

impl ShellCompletionArgs {
    /// Prints the names that can complete the last argument, one per line.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        // Only a local daemon is queried: an SSH connection may take seconds or prompt for a password.
        let is_here = matches!(ctx.client.address(), Address::Socket(_));
        let Some(kind) = expected_object_kind(&self.words).filter(|_| is_here) else {
            return Ok(());
        };
        let asked = os::timeout(REQUEST_TIMEOUT, names(&ctx.client, kind)).await;
        let last = self.words.last().map_or("", String::as_str);
        for name in asked.into_iter().flatten().flatten().filter(|name| name.starts_with(last)) {
            ctx.out.line(name)?;
        }
        Ok(())
    }
}

/// Returns the type of object, such as service or node, whose name is expected as the argument that is being completed.
fn expected_object_kind(words: &[String]) -> Option<CompletableObjectKind> {
    let (_, before) = words.split_last()?;
    let mut program = Cli::command();
    program.build();
    let (mut group, mut command, mut position, mut option) = ("", &program, 0, None);
    for word in before {
        if option.take().is_some() {
            continue;
        }
        if word.len() > 1 && word.starts_with('-') {
            option = option_of(command, word);
        } else if let Some(next) = command.find_subcommand(word).filter(|_| position == 0) {
            group = if group.is_empty() { next.get_name() } else { group };
            command = next;
        } else {
            position += 1;
        }
    }
    let is_list = |arg: &&Arg| arg.get_num_args().is_some_and(|count| count.max_values() > 1);
    let positional = || {
        let last = || command.get_positionals().last().filter(is_list);
        command.get_positionals().nth(position).or_else(last)
    };
    let arg = option.or_else(positional)?;
    // Names would replace the shell's own completion of local paths.
    if command.get_name() == "cp" && words.last().is_some_and(String::is_empty) {
        return None;
    }
    // Secrets and configs share their subcommands, so the value name does not distinguish them.
    match (group, command.get_name()) {
        ("secret", "inspect" | "rm") if option.is_none() => Some(CompletableObjectKind::Secret),
        ("config", "inspect" | "rm") if option.is_none() => Some(CompletableObjectKind::Config),
        _ => kind_of(arg),
    }
}

/// Returns the command-line option that the argument `word` names, if that option takes the next argument as its value.
fn option_of<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let is_it = |arg: &&Arg| match word.strip_prefix("--") {
        Some(long) => arg.get_long() == Some(long),
        None => arg.get_short() == word.chars().last(),
    };
    command.get_arguments().find(is_it).filter(|arg| arg.get_action().takes_values())
}

fn kind_of(arg: &Arg) -> Option<CompletableObjectKind> {
    let name = arg.get_value_names()?.first()?;
    match name.split(['|', '=', ':']).next()? {
        "CONTAINER" => Some(CompletableObjectKind::Container),
        "SERVICE" => Some(CompletableObjectKind::Service),
        "NODE" => Some(CompletableObjectKind::Node),
        "STACK" => Some(CompletableObjectKind::Stack),
        "NETWORK" => Some(CompletableObjectKind::Network),
        "SECRET" => Some(CompletableObjectKind::Secret),
        "CONFIG" => Some(CompletableObjectKind::Config),
        _ => None,
    }
}

async fn names(client: &Client, kind: CompletableObjectKind) -> anyhow::Result<BTreeSet<String>> {
    let all = FilterArgs::default();
    let names: Vec<String> = match kind {
        CompletableObjectKind::Service => {
            client.list_services(&all).await?.into_iter().map(|it| it.spec.name).collect()
        }
        CompletableObjectKind::Container => container_names(client).await?,
        CompletableObjectKind::Stack => {
            let services = client.list_services(&all).await?;
            services.into_iter().filter_map(|mut it| it.spec.labels.remove(NAMESPACE)).collect()
        }
        CompletableObjectKind::Node => {
            let nodes = client.list_nodes(&all).await?;
            nodes.into_iter().map(|it| it.description.machine.hostname).collect()
        }
        CompletableObjectKind::Network => {
            client.list_networks(&all).await?.into_iter().map(|it| it.name).collect()
        }
        CompletableObjectKind::Secret => {
            secret_and_config_names(client, SecretOrConfigKind::Secret).await?
        }
        CompletableObjectKind::Config => {
            secret_and_config_names(client, SecretOrConfigKind::Config).await?
        }
    };
    // Names come from the daemon, and must not expand to several shell words or to an option.
    let is_word = |name: &String| {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./".contains(letter);
        name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.chars().all(is_plain)
    };
    Ok(names.into_iter().filter(is_word).collect())
}

async fn container_names(client: &Client) -> anyhow::Result<Vec<String>> {
    let running = FilterArgs::default().with("desired-state", "running");
    let services = client.list_services(&FilterArgs::default()).await?;
    let services = services.into_iter().map(|it| (it.id, it.spec.name)).collect_map();
    let mut names = Vec::new();
    for task in client.list_tasks(&running).await? {
        let Some(service) = services.get(&task.service_id) else { continue };
        for name in [service.clone(), task.short_name(service)] {
            let sidecars =
                task.spec.companions.iter().filter(|it| it.role == AuxiliaryRole::Beside);
            names.extend(sidecars.map(|it| format!("{name}/{}", it.name)));
            names.push(name);
        }
    }
    Ok(names)
}

async fn secret_and_config_names(
    client: &Client,
    kind: SecretOrConfigKind,
) -> anyhow::Result<Vec<String>> {
    let secrets_and_configs = client.list_payloads(kind, &FilterArgs::default()).await?;
    Ok(secrets_and_configs.into_iter().map(|it| it.spec.name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_and_option_determine_the_object_kind() {
        for (line, kind) in [
            ("service logs ", Some(CompletableObjectKind::Service)),
            ("service logs --tail 5 w", Some(CompletableObjectKind::Service)),
            ("service ps web ", Some(CompletableObjectKind::Service)),
            ("service scale ", Some(CompletableObjectKind::Service)),
            ("service update --network-add ", Some(CompletableObjectKind::Network)),
            ("service create --secret ", Some(CompletableObjectKind::Secret)),
            ("service create ", None),
            ("service update --image ", None),
            ("--socket /x node update --availability drain ", Some(CompletableObjectKind::Node)),
            ("node update worker1 ", None),
            ("node ps ", Some(CompletableObjectKind::Node)),
            ("stack rm ", Some(CompletableObjectKind::Stack)),
            ("config inspect ", Some(CompletableObjectKind::Config)),
            ("exec -it -u root w", Some(CompletableObjectKind::Container)),
            ("exec web ", None),
            ("attach ", Some(CompletableObjectKind::Container)),
            ("cp file w", Some(CompletableObjectKind::Container)),
            ("cp ", None),
            ("run --like ", Some(CompletableObjectKind::Service)),
            ("serv", None),
            ("", None),
        ] {
            let words: Vec<String> = line.split(' ').map(ToOwned::to_owned).collect();
            assert_eq!(expected_object_kind(&words), kind, "{line:?}");
        }
    }
}
