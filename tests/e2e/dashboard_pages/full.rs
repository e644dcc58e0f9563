//! The dashboard's slower tests.

use super::{lab_with_fixture, run_folder};

#[test]
fn slower_checks_of_the_pages_pass() {
    run_folder(&lab_with_fixture(), "tests/dashboard/full");
}
