//! The advice that needs real hosts works when it is pasted. `tests/operator/pasted_advice.rs` has the other cases.

#[path = "../support/advice_cases.rs"]
mod advice_cases;
#[path = "../support/printed_commands.rs"]
mod printed_commands;

use std::collections::BTreeSet;
use std::time::Duration;

use self::advice_cases::{Case, Terminal};
use self::printed_commands::PrintedCommand;
use crate::lab::{IMAGE, Lab, program};

/// Root's shell on the hosts of a lab. A user is the number of a host.
struct LabTerminal {
    lab: Lab,
    home: tempfile::TempDir,
}

impl Terminal for LabTerminal {
    fn run(&mut self, host: &str, line: &str) -> (bool, String) {
        let (program, home) = (program(), self.home.path().display());
        let script = format!(
            "swarm() {{ '{program}' \"$@\"; }}; export HOME='{home}' IMAGE={IMAGE}; unset XDG_CONFIG_HOME; cd; exec 2>&1 </dev/null; {line}"
        );
        let said = self.lab.exec(host.parse().unwrap(), &["sh", "-c", &script]);
        (said.ok, said.out + "\n\n")
    }

    fn act(&mut self, verb: &str, arguments: &str) {
        match verb {
            "wait" => std::thread::sleep(Duration::from_secs(arguments.parse().unwrap())),
            "lab" => self.lab.act(&Vec::from_iter(arguments.split(' '))),
            _ => panic!("unknown line: {verb} {arguments}"),
        }
    }
}

#[test]
fn pasted_commands_end_the_problems_of_hosts() {
    let mut run = BTreeSet::new();
    for case in Case::read("e2e/pasted_advice") {
        let mut terminal =
            LabTerminal { lab: Lab::hosts(3), home: tempfile::tempdir_in("/var/tmp").unwrap() };
        run.extend(case.play(&mut terminal).unwrap_or_else(|transcript| panic!("{transcript}")));
    }
    if advice_cases::selection().is_none() {
        let lines: String = PrintedCommand::all()
            .iter()
            .filter(|it| it.is_among(&run))
            .map(PrintedCommand::line)
            .collect();
        expect_test::expect_file!["pasted_advice/run.txt"].assert_eq(&lines);
    }
}
