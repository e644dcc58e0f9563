//! Refuses different values for a flag that selects the one object of a command.
//!
//! Of any other flag with one value, the last occurrence counts, as in Docker's client. That rule would let
//! `swarm revoke --stack a --stack b` succeed and leave the first role in place.

use std::collections::BTreeSet;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command};

/// The flags that select an object. No command of Docker's swarm mode has one of them with a single value.
const SELECTORS: [&str; 5] = ["label", "node", "service", "stack", "to"];

fn is_selector(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Set)
        && arg.get_long().is_some_and(|it| SELECTORS.contains(&it))
}

/// Makes the parser keep every value of these flags, for [`check`].
pub(super) fn keep_all_values(command: Command) -> Command {
    command
        .mut_args(|arg| if is_selector(&arg) { arg.action(ArgAction::Append) } else { arg })
        .mut_subcommands(keep_all_values)
}

/// Checks the parsed arguments against the command as it is declared.
pub(super) fn check(command: &Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    for arg in command.get_arguments().filter(|it| is_selector(it)) {
        let values: BTreeSet<_> =
            matches.get_raw(arg.get_id().as_str()).into_iter().flatten().collect();
        if values.len() > 1 {
            let flag = arg.get_long().unwrap_or_default();
            let text = format!(
                "--{flag} takes one value, but {} were given: choose one, or run a command for each\n",
                values.len()
            );
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
        }
    }
    let inner =
        matches.subcommand().and_then(|(name, it)| Some((command.find_subcommand(name)?, it)));
    inner.map_or(Ok(()), |(command, matches)| check(command, matches))
}

#[cfg(test)]
mod tests {
    fn parse(line: &str) -> Result<(), String> {
        crate::parse(line.split(' ').map(Into::into).collect())
            .map(drop)
            .map_err(|it| it.to_string())
    }

    #[test]
    fn a_selector_may_be_repeated_only_with_the_same_value() {
        for (command, flag) in [
            ("grant ci viewer", "--stack"),
            ("revoke ci viewer", "--label"),
            ("volume rm data", "--node"),
            ("volume backup data", "--to"),
            ("alert set hot --cpu 90", "--service"),
        ] {
            assert_eq!(parse(&format!("swarm {command} {flag} /a {flag} /a")), Ok(()));
            let error = parse(&format!("swarm {command} {flag} /a {flag}=/b")).unwrap_err();
            assert!(error.contains(&format!("{flag} takes one value")), "{error}");
        }
    }

    #[test]
    fn lists_and_other_flags_may_have_different_values() {
        assert_eq!(
            parse("swarm service create --label a=1 --label b=2 --replicas 1 --replicas 2 app"),
            Ok(())
        );
    }
}
