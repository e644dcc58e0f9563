//! The planner's policy as readable scenarios: `tests/scenarios/*.txt` run against state and
//! planner alone, with a model of the agents. Lines that begin with `>` are expected output;
//! `UPDATE_EXPECT=1` rewrites them.
//!
//! After every pass the world checks the `invariants`, that a second plan changes nothing, and that
//! the dirty set omits nothing. `properties` checks the same for random scenarios.
#![expect(clippy::panic, reason = "a test fails by panicking")]

mod clock;
mod devices;
mod exemptions;
mod invariants;
mod large_plans;
mod limits;
mod networks;
mod nodes;
mod once;
mod prefetch;
mod properties;
mod roots;
mod script;
mod tasks;
mod trust_properties;
mod volumes;
mod world;

use std::path::Path;

#[test]
fn every_scenario_matches_its_expected_output() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let mut files: Vec<_> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|it| it == "txt"))
        .collect();
    files.sort();
    assert!(files.len() > 10, "the scenarios are missing");
    let mut failed = Vec::new();
    for file in files {
        let before = std::fs::read_to_string(&file).unwrap();
        let after = script::run(&before);
        if before == after {
            continue;
        }
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(&file, after).unwrap();
        } else {
            failed.push(format!("{}:\n{}", file.display(), difference(&before, &after)));
        }
    }
    assert!(failed.is_empty(), "{}\nUPDATE_EXPECT=1 accepts what is new", failed.join("\n"));
}

/// The lines in which two texts differ, with their numbers.
fn difference(before: &str, after: &str) -> String {
    let (before, after): (Vec<_>, Vec<_>) = (before.lines().collect(), after.lines().collect());
    let first = before.iter().zip(&after).take_while(|(a, b)| a == b).count();
    let show = |lines: &[&str], sign: &str| {
        let part = lines.iter().enumerate().skip(first).take(12);
        part.map(|(at, line)| format!("{sign}{:4} {line}\n", at + 1)).collect::<String>()
    };
    show(&before, "-") + &show(&after, "+")
}
