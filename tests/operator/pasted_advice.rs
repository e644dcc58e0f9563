//! Advice works when it is pasted: the [cases](advice_cases) in `pasted_advice/` run through a shell, the real command line and
//! the real API, on the simulated cluster. Every printed command is parsed.

#[path = "../support/advice_cases.rs"]
pub(crate) mod advice_cases;
#[path = "../support/printed_commands.rs"]
mod printed_commands;
mod source;
pub(crate) mod terminal;

use std::collections::BTreeSet;

use clap::error::ErrorKind;
use swarm_cli::fixtures::CommandAccess;
use swarm_domain::access::AccessRole;
use swarm_domain::text::advice::CommandHost;

use self::advice_cases::{Case, Terminal as _};
use self::source::{entries, samples};
use self::terminal::SimulatedTerminal;
pub(crate) use self::terminal::shell_words;

/// The most cases that the short tier plays.
const SHORT_TIER_CASES: usize = 24;
/// The name of every object in `populated.txt`.
const OBJECT: &str = "shop";

fn populated_cluster() -> SimulatedTerminal {
    let mut terminal = SimulatedTerminal::start();
    for line in entries("populated.txt") {
        match line.split_once(' ').unwrap() {
            ("$", command) => {
                let (is_ok, output) = terminal.run("", command);
                assert!(is_ok, "{command}: {output}");
            }
            (verb, arguments) => terminal.act(verb, arguments),
        }
    }
    terminal
}

#[test]
fn the_parser_accepts_every_printed_command() {
    let (mut seen, mut refused, folder) =
        (BTreeSet::new(), Vec::new(), tempfile::tempdir().unwrap());
    for (command, line) in samples("1") {
        if !line.starts_with("swarm ") || !seen.insert(line.clone()) {
            continue;
        }
        let Err(error) = swarm_cli::parse(shell_words(&line, folder.path())) else { continue };
        // A sentence may name a command without any of its arguments.
        let is_name = command.template.split(' ').all(|word| word.starts_with(char::is_lowercase));
        match error.kind() {
            ErrorKind::DisplayHelp => {}
            ErrorKind::MissingRequiredArgument
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                if is_name => {}
            _ => refused.push(format!(
                "{}  {}",
                command.line(),
                error.to_string().lines().next().unwrap()
            )),
        }
    }
    assert!(seen.len() > 100, "the commands in the source are not found");
    assert!(
        refused.is_empty(),
        "correct the message, or add a line to samples.txt:\n{}",
        refused.join("\n")
    );
}

#[test]
fn pasted_commands_end_their_problems() {
    let is_selected = advice_cases::selection().is_some();
    let mut cases = Case::read("operator/pasted_advice");
    let stride = if super::is_short_tier() && !is_selected {
        // Reaching a limit takes up to a thousand commands.
        cases.retain(|case| !case.lines.iter().any(|it| it.starts_with("times ")));
        cases.len().div_ceil(SHORT_TIER_CASES)
    } else {
        1
    };
    let played = cases.iter().step_by(stride).map(|it| it.play(&mut SimulatedTerminal::start()));
    let failures = Vec::from_iter(played.filter_map(Result::err));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn every_printed_command_that_only_reads_runs_on_a_populated_cluster() {
    let (mut terminal, mut failures) = (populated_cluster(), String::new());
    let reports = [
        "swarm audit",
        "swarm info",
        "swarm stack export ",
        "swarm stack plan",
        "swarm status",
        "swarm top",
        "docker info",
    ];
    let lines = samples(OBJECT).into_iter().map(|(_, line)| line);
    let only_reads = |line: &String| {
        advice_cases::only_reads(&line.replacen("docker ", "swarm ", 1))
            || reports.iter().any(|it| line.starts_with(it))
    };
    // These need a host's own socket and scheduled backups, and `can` fails to say no.
    let is_left_out = |line: &String| {
        ["docker -H ", "swarm backup ls", "swarm can "].iter().any(|it| line.starts_with(it))
    };
    let lines = BTreeSet::from_iter(lines.filter(|it| only_reads(it) && !is_left_out(it)));
    assert!(lines.len() > 20, "the commands in the source are not found");
    for line in lines {
        let (is_ok, output) = terminal.run("", &line);
        if !is_ok {
            failures.push_str(&format!("$ {line}\n{output}"));
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

/// A command fails for the role below the one with which messages mark it, and then succeeds for that role.
#[test]
fn commands_are_marked_with_the_role_that_the_api_requires() {
    const ROLES: [AccessRole; 3] = [AccessRole::Viewer, AccessRole::Deployer, AccessRole::Operator];
    let (mut terminal, mut failures) = (populated_cluster(), String::new());
    for line in entries("roles.txt") {
        let CommandAccess::Role(needed) = CommandAccess::of(&line) else {
            panic!("{line} is local")
        };
        for role in ROLES.into_iter().rfind(|it| *it < needed).into_iter().chain([needed]) {
            let (is_ok, output) = terminal.run(role.as_str(), &format!("swarm {line}"));
            if is_ok != (role == needed) {
                failures.push_str(&format!("{}$ swarm {line}\n{output}", role.as_str()));
            }
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

/// Otherwise the command line would add the flags of the wrong daemon.
#[test]
fn the_host_after_a_cluster_command_is_a_command_host() {
    let mut unknown = String::new();
    for (command, _) in samples("1") {
        let Some(arguments) = command.template.strip_prefix("swarm ") else { continue };
        let Some((_, after)) = command.message.split_once(&format!("{arguments}`")) else {
            continue;
        };
        if CommandAccess::of(arguments) != CommandAccess::Local
            && after.starts_with(" on ")
            && CommandHost::read(after).is_none()
        {
            unknown.push_str(&command.line());
        }
    }
    assert!(unknown.is_empty(), "{unknown}");
}

#[test]
fn a_shell_reads_quoted_words_as_they_were() {
    let signs = (1..128).map(char::from).chain(['é']);
    let words = signs.flat_map(|it| [format!("{it}"), format!("{it}a{it}"), format!("a'{it} b")]);
    let words: Vec<_> = ["swarm".to_owned(), String::new()].into_iter().chain(words).collect();
    let read =
        shell_words(&swarm_domain::text::shell::join(&words), tempfile::tempdir().unwrap().path());
    assert_eq!(Vec::from_iter(read.iter().map(|it| it.to_str().unwrap())), words);
}
