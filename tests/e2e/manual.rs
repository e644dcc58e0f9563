//! The commands of the manual work as they are printed: the whole tutorial, and the example with which each page opens.

use crate::lab::{Lab, script, tool};

#[test]
fn the_tutorial_and_staging_work_as_printed() {
    let Some(_lab) = tool("miniflux").and_then(|_| Lab::bare(3, "")) else { return };
    assert!(script("../tests/e2e/manual/tutorial.py").status().unwrap().success());
}

fn run_examples(folders: &[&str]) {
    let Some(_lab) = Lab::bare(3, "") else { return };
    assert!(script("../tests/e2e/manual/examples.py").args(folders).status().unwrap().success());
}

#[test]
fn examples_of_deploying_and_workloads_work_as_printed() {
    run_examples(&["deploying", "workloads"]);
}

#[test]
fn examples_of_network_and_storage_work_as_printed() {
    run_examples(&["network", "storage"]);
}

#[test]
fn examples_of_operating_monitoring_and_security_work_as_printed() {
    run_examples(&["operating", "monitoring", "reference/cli.md", "security"]);
}
