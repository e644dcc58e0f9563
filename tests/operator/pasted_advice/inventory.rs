//! Sorts the commands in the source's messages into mentions, pointers and remedies.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::printed_commands::{PrintedCommand, constant_parts, files};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandKind {
    /// The message names the command without advising it. `mentions.txt` has these phrases.
    Mention,
    /// The command only reads, so it has no problem to end. `pointers.txt` has these commands.
    Pointer,
    /// Every other command. A case must paste it, or `not_run.txt` must say why none can.
    Remedy,
}

fn tests() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests")
}

/// The lines of a file in this folder, after the paragraph that describes it.
pub(super) fn entries(file: &str) -> Vec<String> {
    let text = std::fs::read_to_string(tests().join("operator/pasted_advice").join(file)).unwrap();
    text.split_once("\n\n").unwrap().1.lines().map(str::to_owned).collect()
}

pub(super) struct Inventory {
    pub(super) commands: Vec<(PrintedCommand, CommandKind)>,
    samples: Vec<String>,
}

impl Inventory {
    pub(super) fn read() -> Self {
        let (mentions, pointers) = (entries("mentions.txt"), entries("pointers.txt"));
        let mut inventory = Self { commands: Vec::new(), samples: entries("samples.txt") };
        for command in PrintedCommand::all() {
            let template = &command.template;
            let kind = if inventory.sample(&command, "1").starts_with("prose") {
                continue;
            } else if mentions.iter().any(|it| is_mention(&command, it)) {
                CommandKind::Mention
            } else if pointers
                .iter()
                .any(|it| format!("{template} ").starts_with(&format!("{it} ")))
            {
                CommandKind::Pointer
            } else {
                CommandKind::Remedy
            };
            inventory.commands.push((command, kind));
        }
        inventory
    }

    pub(super) fn of_kind(&self, kind: CommandKind) -> impl Iterator<Item = &PrintedCommand> {
        self.commands.iter().filter(move |it| it.1 == kind).map(|it| &it.0)
    }

    /// Returns a command line whose arguments are those of `samples.txt`, or else a given word.
    pub(super) fn sample(&self, command: &PrintedCommand, argument: &str) -> String {
        let line = format!("{}$", command.template.rsplit(" | ").next().unwrap());
        let replacements = self.samples.iter().filter_map(|it| it.split_once(" => "));
        let line = replacements.fold(line, |line, (old, new)| line.replace(old, new));
        constant_parts(line.trim_end_matches('$')).join(argument)
    }

    /// The lines of the remedies that were run neither here nor, by their lists, in the end-to-end tests.
    pub(super) fn remedies_not_pasted(&self, run: &BTreeSet<(String, String)>) -> BTreeSet<String> {
        let lists = files(&tests().join("e2e/pasted_advice"), "run");
        let lists: String = lists.iter().map(|it| std::fs::read_to_string(it).unwrap()).collect();
        let listed = BTreeSet::from_iter(lists.split_inclusive('\n'));
        let others = self.of_kind(CommandKind::Remedy).filter(|it| !it.is_among(run));
        others.map(PrintedCommand::line).filter(|it| !listed.contains(it.as_str())).collect()
    }
}

fn is_mention(command: &PrintedCommand, entry: &str) -> bool {
    entry == command.line().trim_end()
        || entry.contains(&format!("`{}`", command.template)) && command.message.contains(entry)
}

#[test]
fn every_listed_mention_is_in_the_source() {
    let (all, mut mentions) = (PrintedCommand::all(), entries("mentions.txt"));
    mentions.retain(|entry| !all.iter().any(|it| is_mention(it, entry)));
    assert!(mentions.is_empty(), "{mentions:#?}");
}
