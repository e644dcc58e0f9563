//! Advice works when it is pasted: the [cases](advice_cases) in `pasted_advice/` run through a shell, the real command line and
//! the real API, on the simulated cluster. Every printed command is parsed, and `not_run.txt` lists those that no case runs.

#[path = "../support/advice_cases.rs"]
mod advice_cases;
#[path = "../support/printed_commands.rs"]
mod printed_commands;
mod terminal;

use std::collections::BTreeSet;
use std::path::Path;

use clap::error::ErrorKind;

use self::advice_cases::Case;
use self::printed_commands::{PrintedCommand, constant_parts};
use self::terminal::{SimulatedTerminal, shell_words};

/// The short tier plays one of this many cases.
const SHORT_TIER_STRIDE: usize = 8;

fn read(file: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(file)).unwrap()
}

/// The printed commands, each with a command line in which its arguments are filled in.
fn with_samples() -> Vec<(PrintedCommand, String)> {
    let samples = read("operator/pasted_advice/samples.txt");
    let sample = |command: PrintedCommand| {
        let line = format!("{}$", command.template.rsplit(" | ").next().unwrap());
        let line = samples
            .lines()
            .filter_map(|it| it.split_once(" => "))
            .fold(line, |line, (old, new)| line.replace(old, new));
        let line = constant_parts(line.trim_end_matches('$')).join("1");
        (!line.starts_with("prose")).then_some((command, line))
    };
    PrintedCommand::all().into_iter().filter_map(sample).collect()
}

#[test]
fn the_parser_accepts_every_printed_command() {
    let (mut seen, mut refused, folder) =
        (BTreeSet::new(), Vec::new(), tempfile::tempdir().unwrap());
    for (command, line) in with_samples() {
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
    let (mut run, mut failures) = (BTreeSet::new(), Vec::new());
    let is_selected = advice_cases::selection().is_some();
    let stride = if super::is_short_tier() && !is_selected { SHORT_TIER_STRIDE } else { 1 };
    for case in Case::read("operator/pasted_advice").iter().step_by(stride) {
        match case.play(&mut SimulatedTerminal::start()) {
            Ok(commands) => run.extend(commands),
            Err(transcript) => failures.push(transcript),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    if is_selected || stride > 1 {
        return;
    }
    let all = with_samples();
    let mut others: Vec<_> =
        all.iter().filter(|(it, _)| !it.is_among(&run)).map(|(it, _)| it.line()).collect();
    println!("{} of {} printed commands were run", all.len() - others.len(), all.len());
    for line in read("e2e/pasted_advice/run.txt").split_inclusive('\n') {
        if let Some(index) = others.iter().position(|it| it == line) {
            others.remove(index);
        }
    }
    expect_test::expect_file!["pasted_advice/not_run.txt"].assert_eq(&others.concat());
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
