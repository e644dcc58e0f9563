//! The commands of the tutorial and of the page on staging work as they are printed. `tutorial/run.py` runs them.

use crate::lab::{Lab, script, tool};

#[test]
fn the_tutorial_and_staging_work_as_printed() {
    let Some(_lab) = tool("miniflux").and_then(|_| Lab::bare(3, "")) else { return };
    assert!(script("../tests/e2e/tutorial/run.py").status().unwrap().success());
}
