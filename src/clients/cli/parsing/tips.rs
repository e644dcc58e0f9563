//! Suggestions for unknown commands that exist under another name: `swarm logs` is `swarm service logs`.

use clap::CommandFactory as _;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::Cli;

/// Docker's container and Compose commands, each with its equivalent for services.
const DOCKER_EQUIVALENTS: [(&str, &str); 5] = [
    ("start", "swarm service scale SERVICE=1"),
    ("stop", "swarm service scale SERVICE=0"),
    ("restart", "swarm service update --force SERVICE"),
    ("compose", "swarm stack deploy -c FILE STACK"),
    ("up", "swarm stack deploy -c FILE STACK"),
];

/// Adds a tip to the error for an unknown command.
pub(crate) fn add(mut error: clap::Error) -> clap::Error {
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
        && let Some(tip) = tip(word)
    {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(tip)]));
    }
    error
}

fn tip(word: &str) -> Option<String> {
    let program = Cli::command();
    let groups = program.get_subcommands().filter(|group| !group.is_hide_set());
    let has = |group: &&clap::Command| group.find_subcommand(word).is_some();
    let found = groups.filter(has).map(|group| format!("`swarm {} {word}`", group.get_name()));
    let mut found: Vec<String> = found.collect();
    let others = DOCKER_EQUIVALENTS.iter().filter(|(known, _)| *known == word);
    found.extend(others.map(|(_, command)| format!("`{command}`")));
    (!found.is_empty()).then(|| format!("did you mean {}?", found.join(" or ")))
}

#[cfg(test)]
mod tests {
    use super::tip;

    #[test]
    fn unknown_command_suggests_its_equivalent() {
        assert!(tip("logs").unwrap().starts_with("did you mean `swarm service logs`"));
        let ps = tip("ps").unwrap();
        assert!(ps.contains("`swarm service ps`") && ps.contains("`swarm node ps`"), "{ps}");
        assert!(tip("restart").unwrap().contains("--force"));
        assert_eq!(tip("nosuch"), None);
        let words = ["swarm", "logs", "web"].map(std::ffi::OsString::from);
        let error = crate::parse(words.into()).unwrap_err();
        assert!(error.to_string().contains("did you mean `swarm service logs`"), "{error}");
        assert_eq!(error.exit_code(), 2);
    }
}
