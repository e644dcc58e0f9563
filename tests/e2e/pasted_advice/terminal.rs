//! Root's shell on the hosts of a lab. A user is the number of a host, or `laptop`.
//!
//! | line | meaning |
//! |---|---|
//! | `hosts N VARIABLE=VALUE…` | starts hosts with daemons and the image `$IMAGE`; the variables are for `lab.sh` |
//! | `csi-hosts N` | the same with the CSI plugin `test`, and with settings in `config.toml` on the disk of each |
//! | `bare N VARIABLE=VALUE…` | starts hosts that have only sshd and an engine, and the laptop; for the files `ssh_*.cases` |
//! | `form MANAGERS` | forms a cluster of all hosts |
//! | `lab WORDS` | runs `lab.sh` |
//! | `on HOST LINE` | runs a command that must succeed, and keeps the previous output to paste from |
//! | `registry HOST LOGIN` | serves `127.0.0.1:5000/private:1` there, to this login in base 64 |
//! | `limited-registry HOST LOGIN` | the same, but clients without a login have exceeded its rate limit |
//! | `repository` | serves the folder `repository` at the URL `$REPOSITORY`, to the token `$TOKEN` |
//! | `commit FILE TEXT` | writes a file there, and commits the folder |
//! | `tool NAME` | puts a program of `tool.sh` into `PATH` |
//! | `wait SECONDS` | sleeps |
//!
//! All commands run in one shared directory.

use std::time::Duration;

use super::advice_cases::{Terminal, selection};
use crate::cluster_volumes::plugin::TestPlugin;
use crate::git::server::{GitServer, TOKEN};
use crate::lab::{IMAGE, Lab, program, state, tool};
use crate::registry::{Registry, RegistryBuilder};

#[derive(Default)]
pub(super) struct LabTerminal {
    registry: Option<Registry>,
    repository: Option<GitServer>,
    plugin: Option<TestPlugin>,
    lab: Option<Lab>,
    /// The shell commands that run before each line.
    profile: String,
}

impl LabTerminal {
    fn lab(&self) -> &Lab {
        self.lab.as_ref().unwrap()
    }
}

impl Terminal for LabTerminal {
    fn run(&mut self, host: &str, line: &str) -> (bool, String) {
        let script = format!(
            "cd '{}'; {}; export IMAGE={IMAGE} SCRIPTS='{}/scripts'; unset XDG_CONFIG_HOME; exec 2>&1 </dev/null; {line}",
            state().display(),
            self.profile,
            env!("CARGO_MANIFEST_DIR")
        );
        let said = match host {
            "laptop" => self.lab().try_laptop(&script),
            number => self.lab().exec(number.parse().unwrap(), &["sh", "-c", &script]),
        };
        if selection().is_some() {
            println!("{host}$ {line}\n{}", said.out);
        }
        (said.ok, said.out + "\n\n")
    }

    fn act(&mut self, verb: &str, arguments: &str) {
        let (first, rest) = arguments.split_once(' ').unwrap_or((arguments, ""));
        let number = || first.parse::<usize>().unwrap();
        let variables = Vec::from_iter(rest.split(' ').filter_map(|it| it.split_once('=')));
        match verb {
            "hosts" | "csi-hosts" => {
                if verb == "hosts" {
                    self.lab = Some(Lab::hosts_with(number(), &variables));
                } else {
                    self.lab =
                        Some(Lab::hosts_of(number(), program().as_ref(), TestPlugin::SETTINGS));
                    self.plugin = Some(TestPlugin::start(self.lab(), number()));
                }
                // These hosts share this machine's files, including root's home.
                self.profile =
                    format!("swarm() {{ '{}' \"$@\"; }}; export HOME=\"$PWD\"", program());
            }
            "bare" => {
                self.lab = Lab::bare_with(number(), &variables);
                "export HOME=/root".clone_into(&mut self.profile);
            }
            "form" => self.lab().form(number()),
            "lab" => self.lab().act(&Vec::from_iter(arguments.split(' '))),
            "on" => {
                let (is_ok, output) = self.run(first, rest);
                assert!(is_ok, "{first}$ {rest}\n{output}");
            }
            "registry" | "limited-registry" => {
                // The previous one has the port.
                self.registry = None;
                let builder = RegistryBuilder::default().image("private", "amd64").login(rest);
                let builder = if verb == "registry" { builder } else { builder.rate_limited() };
                self.registry = Some(builder.open(self.lab(), number()));
            }
            "repository" => {
                let url = &self.repository.insert(GitServer::start()).url;
                self.profile.push_str(&format!("; REPOSITORY={url} TOKEN={TOKEN}"));
            }
            "commit" => {
                self.repository
                    .as_ref()
                    .unwrap()
                    .commit(&[(first, &rest.replace("$IMAGE", IMAGE).replace("\\n", "\n"))]);
            }
            "tool" => {
                let path = tool(first).unwrap();
                self.profile.push_str(&format!("; PATH=$PATH:$(dirname '{path}')"));
            }
            "wait" => std::thread::sleep(Duration::from_secs(arguments.parse().unwrap())),
            _ => panic!("unknown line: {verb} {arguments}"),
        }
    }
}
