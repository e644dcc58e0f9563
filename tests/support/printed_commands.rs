//! Finds the commands in the program's output, and in the string literals of its source.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The commands of a message: those in backticks, and those of `swarm` that end a line or a clause.
pub(crate) fn commands_in(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for (index, part) in text.lines().flat_map(|line| line.split('`').enumerate()) {
        if index % 2 == 1 {
            let last = part.rsplit(" | ").next().unwrap();
            found.extend(
                ["swarm ", "docker "].iter().any(|it| last.starts_with(it)).then_some(part),
            );
            continue;
        }
        for (at, _) in part.match_indices("swarm ") {
            let (before, rest) = part.split_at(at);
            if index == 0 && before.trim().is_empty()
                || before.ends_with([' ']) && before.trim_end().ends_with([':', ';'])
            {
                found.push(rest.split("; ").next().unwrap().split("   ").next().unwrap());
            }
        }
    }
    found
}

/// A command in a message of the source, with its `{arguments}` not yet filled in.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PrintedCommand {
    pub(crate) file: String,
    pub(crate) template: String,
    pub(crate) message: String,
    /// How many earlier messages of the file have the same command.
    repetition: usize,
}

impl PrintedCommand {
    /// All of them, except for the examples in help texts.
    pub(crate) fn all() -> BTreeSet<Self> {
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
            let mut seen = BTreeSet::new();
            for message in
                messages.iter().filter(|it| !it.contains("Examples:") && !it.contains("Example:"))
            {
                for template in commands_in(message) {
                    let repetition = seen.iter().filter(|(it, _)| *it == template).count();
                    if seen.insert((template, message)) {
                        let [file, template, message] =
                            [file, template, message].map(str::to_owned);
                        all.insert(Self { file, template, message, repetition });
                    }
                }
            }
        }
        all
    }

    /// Whether this is the source of one of some commands, each of which has the output that it was taken from.
    pub(crate) fn is_among(&self, run: &BTreeSet<(String, String)>) -> bool {
        // Such a template would match any command.
        if self.template.starts_with("swarm {} ") {
            return false;
        }
        let template = format!("\0{}\0", self.template);
        let message = unwrapped(&self.message);
        let (template, message) = (constant_parts(&template), constant_parts(&message));
        let has = |text: &str, parts: &[&str]| {
            parts.iter().try_fold(text, |rest, part| Some(rest.split_once(part)?.1)).is_some()
        };
        run.iter().any(|(command, output)| {
            has(&format!("\0{command}\0"), &template) && has(&unwrapped(output), &message)
        })
    }

    /// A line for a list of commands, which no other one has.
    pub(crate) fn line(&self) -> String {
        match self.repetition {
            0 => format!("{}: {}\n", self.file, self.template),
            earlier => format!("{}: {} (message {})\n", self.file, self.template, earlier + 1),
        }
    }
}

/// Removes the white space, which changes when a message is wrapped or indented.
fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect()
}

/// The parts of a format string between its arguments.
pub(crate) fn constant_parts(template: &str) -> Vec<&str> {
    template.split('{').map(|part| part.rsplit('}').next().unwrap()).collect()
}

/// The files with an extension below a folder, or the one file at that path.
pub(crate) fn files(folder: &Path, extension: &str) -> BTreeSet<PathBuf> {
    if folder.is_file() {
        return [folder.to_owned()].into();
    }
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.flat_map(|it| if it.is_dir() { files(&it, extension) } else { [it].into() });
    paths.filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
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
