//! The commands in the string literals of the source, and command lines made from them.

use std::collections::BTreeSet;
use std::path::Path;

use super::printed_commands::{commands_in, files};

/// The lines of a file in this folder, after the paragraph that describes it.
pub(super) fn entries(file: &str) -> Vec<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/operator/pasted_advice");
    let text = std::fs::read_to_string(folder.join(file)).unwrap();
    text.split_once("\n\n").unwrap().1.lines().map(str::to_owned).collect()
}

/// Returns each printed command with a command line, whose arguments are those of `samples.txt` or else a given word.
pub(super) fn samples(argument: &str) -> Vec<(PrintedCommand, String)> {
    let replacements = entries("samples.txt");
    let sample = |command: PrintedCommand| {
        let line = format!("{}$", command.template.rsplit(" | ").next().unwrap());
        let replacements = replacements.iter().filter_map(|it| it.split_once(" => "));
        let line = replacements.fold(line, |line, (old, new)| line.replace(old, new));
        (command, constant_parts(line.trim_end_matches('$')).join(argument))
    };
    PrintedCommand::all().into_iter().map(sample).filter(|it| !it.1.starts_with("prose")).collect()
}

/// A command in a message of the source, with its `{arguments}` not yet filled in.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PrintedCommand {
    pub(super) file: String,
    pub(super) template: String,
    pub(super) message: String,
}

impl PrintedCommand {
    /// All of them, except for the examples in help texts.
    fn all() -> BTreeSet<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let mut all = BTreeSet::new();
        for path in files(&root, "rs") {
            let file = path.strip_prefix(&root).unwrap().to_str().unwrap();
            let file = file.split_once('/').map_or(file, |(_layer, rest)| rest);
            if ["tests.rs", "/tests/", "fixtures.rs"].iter().any(|it| file.contains(it)) {
                continue;
            }
            let text = std::fs::read_to_string(&path).unwrap();
            let messages = literals(text.split("mod tests {").next().unwrap());
            for message in
                messages.iter().filter(|it| !it.contains("Examples:") && !it.contains("Example:"))
            {
                for template in commands_in(message) {
                    let [file, template, message] = [file, template, message].map(str::to_owned);
                    all.insert(Self { file, template, message });
                }
            }
        }
        all
    }

    pub(super) fn line(&self) -> String {
        format!("{}: {}\n", self.file, self.template)
    }
}

/// The parts of a format string between its arguments.
fn constant_parts(template: &str) -> Vec<&str> {
    template.split('{').map(|part| part.rsplit('}').next().unwrap()).collect()
}

/// The values of the string literals in Rust source, without the raw ones.
fn literals(mut rest: &str) -> Vec<String> {
    const SKIPPED: [(&str, &str); 6] = [
        ("//", "\n"),
        ("r##\"", "\"##"),
        ("r#\"", "\"#"),
        ("r\"", "\""),
        ("'\"", "'"),
        ("'\\\"", "'"),
    ];
    let mut found = Vec::new();
    while let Some(at) = rest.find(['/', 'r', '\'', '"']) {
        rest = &rest[at..];
        if let Some((start, end)) = SKIPPED.iter().find(|(start, _)| rest.starts_with(start)) {
            rest = rest[start.len()..].split_once(end).map_or("", |(_, after)| after);
            continue;
        }
        let mut chars = rest.chars();
        if chars.next() == Some('"') {
            let mut value = String::new();
            while let Some(char) = chars.next().filter(|it| *it != '"') {
                match (char == '\\').then(|| chars.next().unwrap()) {
                    Some('\n') => chars = chars.as_str().trim_start().chars(),
                    Some('n') => value.push('\n'),
                    escaped => value.push(escaped.unwrap_or(char)),
                }
            }
            found.push(value);
        }
        rest = chars.as_str();
    }
    found
}
