//! Finds the commands in the program's messages.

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

/// The files with an extension below a folder, or the one file at that path.
pub(crate) fn files(folder: &Path, extension: &str) -> BTreeSet<PathBuf> {
    if folder.is_file() {
        return [folder.to_owned()].into();
    }
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.flat_map(|it| if it.is_dir() { files(&it, extension) } else { [it].into() });
    paths.filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
}
