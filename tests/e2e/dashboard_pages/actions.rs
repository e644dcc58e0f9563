//! Runs each file of `tests/dashboard/actions` on two new hosts.

use crate::lab::Lab;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/dashboard/actions");

fn run_file(subject: &str) {
    let file = format!("{FOLDER}/{}.test.mjs", subject.replace('_', "-"));
    Lab::cluster(2, 1).browser(&["--test", "--test-reporter=spec", &file]);
}

macro_rules! subjects {
    ($($subject:ident),*) => {
        $(#[test]
        fn $subject() {
            run_file(stringify!($subject));
        })*

        #[test]
        fn every_file_is_run() {
            assert_eq!(std::fs::read_dir(FOLDER).unwrap().count(), [$(stringify!($subject)),*].len());
        }
    };
}

subjects!(autoscaled, editor, forms, git, notifications, service, stack_header, variables, volumes);
