//! Runs the dashboard's tests in `tests/dashboard`, which drive Chromium, against a lab with their stacks.

mod actions;
mod full;

use std::path::Path;

use crate::lab::Lab;

/// Starts three hosts, of which one is a manager, and deploys the stacks that the tests expect.
fn lab_with_fixture() -> Lab {
    let lab = Lab::cluster(3, 1);
    lab.browser(&["fixture"]);
    lab
}

/// Runs the test files of a folder, one after another.
fn run_folder(lab: &Lab, folder: &str) {
    let entries = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path().display().to_string());
    let mut files: Vec<String> = paths.filter(|path| path.ends_with(".test.mjs")).collect();
    files.sort();
    assert!(!files.is_empty(), "{folder} has no tests");
    let mut arguments = vec!["--test", "--test-concurrency=1", "--test-reporter=spec"];
    arguments.extend(files.iter().map(String::as_str));
    lab.browser(&arguments);
}

#[test]
fn pages_work_in_a_browser_with_and_without_a_quorum() {
    let lab = lab_with_fixture();
    run_folder(&lab, "tests/dashboard");
    run_folder(&lab, "tests/dashboard/outage");
}

#[test]
fn a_team_does_its_first_month_in_the_browser() {
    run_folder(&Lab::cluster(1, 1), "tests/dashboard/first-month");
}
