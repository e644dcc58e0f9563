//! The advice that needs real hosts works when it is pasted. `tests/operator/pasted_advice.rs` has the other cases.
//!
//! Each file `NAME.cases` is one test. With `SWARM_ADVICE=TITLE`,
//! a test plays only that case, and prints each command and its output at once.

#[path = "../support/advice_cases.rs"]
mod advice_cases;
mod alarms;
#[path = "../support/printed_commands.rs"]
mod printed_commands;
mod terminal;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use self::advice_cases::Case;
use self::printed_commands::files;
use self::terminal::LabTerminal;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/pasted_advice")
}

/// Returns the first command of a message that has some words.
pub(crate) fn advised<'a>(message: &'a str, words: &str) -> &'a str {
    let found = message.split('`').skip(1).step_by(2).find(|it| it.contains(words));
    found.unwrap_or_else(|| panic!("no command with {words:?}: {message}"))
}

fn play(name: &str) {
    let text = std::fs::read_to_string(folder().join(format!("{name}.cases"))).unwrap();
    let tools = text.lines().filter_map(|it| it.strip_prefix("tool "));
    if tools
        .chain(name.starts_with("ssh_").then_some("sshd"))
        .any(|it| crate::lab::tool(it).is_none())
    {
        return;
    }
    for case in Case::read(&format!("e2e/pasted_advice/{name}.cases")) {
        case.play(&mut LabTerminal::default()).unwrap_or_else(|transcript| panic!("{transcript}"));
    }
}

macro_rules! case_files {
    ($($name:ident),+; full: $($long:ident),+) => {
        $(#[test]
        fn $name() {
            play(stringify!($name));
        })+

        mod full {
            $(#[test]
            fn $long() {
                super::play(stringify!($long));
            })+
        }

        #[test]
        fn every_file_of_cases_has_a_test() {
            let played = [$(stringify!($name),)+ $(stringify!($long)),+].map(|name| folder().join(format!("{name}.cases")));
            assert_eq!(files(&folder(), "cases"), BTreeSet::from(played));
        }
    };
}

case_files!(
    alerts,
    certificates,
    credentials,
    damaged_files,
    engine,
    hosts,
    images,
    locks,
    maintenance,
    membership,
    recovery,
    repositories,
    ssh_first_steps,
    ssh_migration,
    ssh_setup,
    volumes;
    full: manifests, ssh_migration_obstacles
);
