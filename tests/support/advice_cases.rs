//! Cases that provoke a problem, paste the command that the program advises, and see the problem end.
//!
//! | line | meaning |
//! |---|---|
//! | `= TITLE` | begins a case |
//! | `+ NAME`, `do NAME` | begins lines that cases share; inserts them |
//! | `each A \| B` | runs the case once more, with these texts for `%1`, `%2` … |
//! | `$ LINE`, `! LINE`, `? LINE` | a command that must succeed, must fail, or may do either |
//! | `> TEXT`, `no TEXT`, `until TEXT` | its output has a text; lacks it; is read again until it has it |
//! | `paste START \| NODE=n2 \| +WORDS` | runs the printed command that starts so, with a placeholder filled in or words added |
//! | `paste COMMAND$` | the same for the command that also ends there |
//! | `again`, `gone` | the first command prints the pasted ones no more; with `again` it also succeeds |
//! | `times N LINE` | a command that must succeed with each number from 1 to N for `%n` |
//! | `healthy` | `swarm status` finds no problem |
//! | `as USER` | the account or host of the next commands |
//!
//! The [`Terminal`] takes other lines. A printed command that only reads is always run and must succeed, unless the message
//! gives it to another role or host. `SWARM_ADVICE='TEXT;TEXT'` selects the cases with a text in their titles or file names.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use swarm_domain::text::advice::CommandHost;

use super::printed_commands::{commands_in, files};

/// How often a command is repeated, a second apart, until its output is the expected one.
const ATTEMPTS: usize = 90;
/// The subcommands that only read, without and with an object.
const LISTINGS: [&str; 5] = ["ls", "rules", "show", "snapshots", "--help"];
const INSPECTIONS: [&str; 5] = ["ps", "logs", "explain", "history", "inspect"];

/// What the command line adds to a command that its reader may not run.
const ROLE_MARKS: [&str; 3] = [" (deployers only)", " (operators only)", " (admins only)"];

/// The shell of a user, and the cluster behind it.
pub(crate) trait Terminal {
    /// Returns whether a command line has succeeded, and its output.
    fn run(&mut self, user: &str, line: &str) -> (bool, String);
    /// Carries out a line that is no command, such as `wait 1`.
    fn act(&mut self, verb: &str, arguments: &str);
}

pub(crate) struct Case {
    title: String,
    pub(crate) lines: Vec<String>,
}

impl Case {
    /// Reads the selected cases in a file or a folder below `tests`.
    pub(crate) fn read(folder: &str) -> Vec<Self> {
        let mut cases = Vec::new();
        for path in
            files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(folder), "cases")
        {
            let text = std::fs::read_to_string(&path).unwrap();
            let file = path.file_name().unwrap().display();
            let shared = |name: &str| {
                text.split("\n\n").find_map(|it| it.strip_prefix(&format!("+ {name}\n"))).unwrap()
            };
            for block in text.split("\n\n").filter(|it| !it.starts_with("+ ")) {
                let (title, body) = block.strip_prefix("= ").unwrap().split_once('\n').unwrap();
                let lines =
                    body.lines().flat_map(|it| it.strip_prefix("do ").map_or(it, shared).lines());
                let (mut variants, lines): (Vec<_>, Vec<_>) =
                    lines.partition(|it| it.starts_with("each "));
                variants.extend(variants.is_empty().then_some("each "));
                for values in variants.iter().map(|it| &it["each ".len()..]) {
                    let fill = |line: &&str| {
                        values
                            .split(" | ")
                            .zip(1..)
                            .fold((*line).to_owned(), |line, (value, number)| {
                                line.replace(&format!("%{number}"), value)
                            })
                    };
                    cases.push(Self {
                        title: format!("{file}: {title} [{values}]"),
                        lines: lines.iter().map(fill).collect(),
                    });
                }
            }
        }
        cases.retain(|case| {
            selection().is_none_or(|it| it.split(';').any(|it| case.title.contains(it)))
        });
        cases
    }

    /// Fails with a transcript.
    pub(crate) fn play(&self, terminal: &mut dyn Terminal) -> Result<(), String> {
        let mut session = Session::default();
        let played = self
            .lines
            .iter()
            .try_for_each(|line| session.step(terminal, line).with_context(|| line.clone()));
        match played {
            Ok(()) if session.is_unchecked => {
                Err(format!("= {}: no line sees the problem end", self.title))
            }
            Ok(()) => Ok(()),
            Err(error) => {
                Err(format!("= {}\n{}=> {error:#}\n", self.title, session.transcript.concat()))
            }
        }
    }
}

pub(crate) fn selection() -> Option<String> {
    std::env::var("SWARM_ADVICE").ok()
}

#[derive(Default)]
struct Session {
    user: String,
    /// The user and the line of the last command that was not pasted.
    last: (String, String),
    output: String,
    /// The commands that were pasted from that output.
    pasted: Vec<String>,
    is_unchecked: bool,
    transcript: Vec<String>,
}

impl Session {
    fn step(&mut self, terminal: &mut dyn Terminal, line: &str) -> Result<()> {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        self.is_unchecked &= !["$", ">", "no", "until", "again", "gone", "healthy"].contains(&verb);
        match verb {
            "$" | "!" | "?" => {
                (self.last, self.pasted) = ((self.user.clone(), rest.to_owned()), Vec::new());
                self.repeat(terminal, 1, &|is_ok, _| verb == "?" || is_ok == (verb == "$"))?;
            }
            ">" => ensure!(self.output.contains(rest), "the output lacks this"),
            "no" => ensure!(!self.output.contains(rest), "the output has this"),
            "until" => self.repeat(terminal, ATTEMPTS, &|_, output| output.contains(rest))?,
            "paste" => self.paste(terminal, rest)?,
            "again" | "gone" => {
                let pasted = std::mem::take(&mut self.pasted);
                let attempts = if self.last.1.ends_with(" status") { ATTEMPTS } else { 1 };
                self.repeat(terminal, attempts, &|is_ok, output| {
                    (is_ok || verb == "gone") && !pasted.iter().any(|it| output.contains(it))
                })?;
            }
            "times" => {
                let (count, line) = rest.split_once(' ').unwrap();
                for number in 1..=count.parse::<usize>()? {
                    let (is_ok, output) =
                        terminal.run(&self.user, &line.replace("%n", &number.to_string()));
                    ensure!(is_ok, "{number}: {output}");
                }
            }
            "healthy" => {
                self.last = (self.user.clone(), "swarm status".to_owned());
                self.repeat(terminal, ATTEMPTS, &|is_ok, _| is_ok)?;
            }
            "as" => rest.clone_into(&mut self.user),
            _ => terminal.act(verb, rest),
        }
        Ok(())
    }

    fn execute(&mut self, terminal: &mut dyn Terminal, user: &str, line: &str) -> (bool, String) {
        let (is_ok, output) = terminal.run(user, line);
        let prompt = format!("{user}$ {line}\n");
        self.transcript.pop_if(|it| it.starts_with(&prompt));
        self.transcript.push(format!("{prompt}{output}"));
        (is_ok, output)
    }

    fn repeat(
        &mut self,
        terminal: &mut dyn Terminal,
        attempts: usize,
        is_expected: &dyn Fn(bool, &str) -> bool,
    ) -> Result<()> {
        let (user, line) = self.last.clone();
        for _ in 0..attempts {
            let (is_ok, output) = self.execute(terminal, &user, &line);
            if !is_expected(is_ok, &output) {
                terminal.act("wait", "1");
                continue;
            }
            for command in BTreeSet::from_iter(commands_in(&output))
                .into_iter()
                .filter(|it| only_reads(it) && is_for_reader(it, &output))
            {
                ensure!(self.execute(terminal, &user, command).0, "{command} fails");
            }
            self.output = output;
            return Ok(());
        }
        bail!("unexpected outcome")
    }

    fn paste(&mut self, terminal: &mut dyn Terminal, arguments: &str) -> Result<()> {
        let mut arguments = arguments.split(" | ");
        let start = arguments.next().unwrap();
        let command =
            commands_in(&self.output).into_iter().find(|it| format!("{it}$").starts_with(start));
        let command = command.context("the output has no such command")?.to_owned();
        let line = arguments.fold(command.clone(), |line, change| match change.strip_prefix('+') {
            Some(words) => format!("{line} {words}"),
            None => change
                .split_once('=')
                .map(|(placeholder, value)| line.replace(placeholder, value))
                .unwrap(),
        });
        ensure!(self.execute(terminal, &self.user.clone(), &line).0, "the command fails");
        self.pasted.push(command);
        self.is_unchecked = true;
        Ok(())
    }
}

fn is_for_reader(command: &str, output: &str) -> bool {
    let after = output.split_once(&format!("{command}`")).map_or("", |(_, after)| after);
    CommandHost::read(after).is_none_or(|it| it == CommandHost::ThisNode)
        && !ROLE_MARKS.iter().any(|it| after.starts_with(it))
}

pub(crate) fn only_reads(command: &str) -> bool {
    let words: Vec<&str> = command.split(' ').collect();
    words[0] == "swarm"
        && !words.contains(&"SERVICE")
        && (words.iter().any(|it| LISTINGS.contains(it))
            || words[..words.len() - 1].iter().any(|it| INSPECTIONS.contains(it)))
}
