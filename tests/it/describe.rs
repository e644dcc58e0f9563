//! The completion scripts, man pages and command reference of the whole program, whose options come from the command line and the daemon.

use std::process::{Command, Output};

fn swarm(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_swarm")).args(arguments).env_clear().output().unwrap()
}

fn printed(arguments: &[&str]) -> String {
    let output = swarm(arguments);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn completions_cover_all_commands_and_daemon_options() {
    let script = printed(&["completion", "bash"]);
    assert!(script.contains("--replicas") && script.contains("--metrics-addr"));
    assert!(script.contains("complete -F _swarm_with_names "));
    for (shell, hook) in [("zsh", ":_swarm_names'"), ("fish", "(__fish_swarm_names)")] {
        let script = printed(&["completion", shell]);
        assert!(script.contains("complete -- ") && script.contains(hook), "{shell}");
    }
}

#[test]
fn man_pages_cover_all_commands_and_daemon_options() {
    let dir = tempfile::tempdir().unwrap();
    let said = printed(&["man-pages", dir.path().to_str().unwrap()]);
    assert!(said.starts_with("Wrote the man pages to "));
    let page = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    assert!(page("swarm.1").contains("swarm\\-service(1)"));
    assert!(page("swarm-service-create.1").contains("\\-\\-replicas"));
    assert!(page("swarm-daemon.1").contains("SWARM_METRICS_ADDR"));

    let refused = swarm(&["man-pages", dir.path().join("none").to_str().unwrap()]);
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("cannot write to"));
}

const REFERENCE_INTRODUCTION: &str = "\
# Commands

<!-- Generated from the program's help. To update: scripts/fix.sh -->

This page has the help of every command, as `swarm COMMAND --help` prints it. The global options of [`swarm`](#swarm) are valid
everywhere, and listed only there. [Command line and contexts](cli.md) explains how to select a cluster, and the output for scripts.
";

/// A command's words after `swarm`, and its help.
type CommandHelp = (Vec<String>, String);

/// The help of a command, followed by that of all commands below it.
fn help_of_tree(words: Vec<String>) -> Vec<CommandHelp> {
    let arguments: Vec<_> = words.iter().map(String::as_str).chain(["--help"]).collect();
    let help = printed(&arguments);
    let groups = help.split("\n\n").filter_map(|section| section.split_once("ommands:\n"));
    let listed = groups.flat_map(|(_, group)| group.lines());
    let names = listed.filter_map(|line| line.get(2..)?.split(' ').next());
    let children = names.filter(|it| !["", "help"].contains(it));
    let below: Vec<_> =
        children.flat_map(|it| help_of_tree([&words[..], &[it.to_owned()]].concat())).collect();
    [(words, help)].into_iter().chain(below).collect()
}

/// Removes the section of the global options, which ends at the next line that is not indented.
fn without_global_options(help: &str) -> String {
    let mut is_global = false;
    let is_kept = |line: &&str| {
        if line.starts_with(|c| c != ' ') {
            is_global = *line == "Global options:";
        }
        !is_global
    };
    help.lines().filter(is_kept).collect::<Vec<_>>().join("\n")
}

#[test]
fn command_reference_is_current() {
    let commands = help_of_tree(Vec::new());
    let mut page = format!("{REFERENCE_INTRODUCTION}\n| command | purpose |\n|---|---|\n");
    for (words, help) in commands.iter().filter(|(words, _)| words.len() == 1) {
        let purpose = help.split("\n\n").next().unwrap().replace('\n', " ");
        page += &format!("| [`{0}`](#swarm-{0}) | {purpose} |\n", words[0]);
    }
    for (words, help) in &commands {
        let heading = if words.len() > 1 { "###" } else { "##" };
        let help = if words.is_empty() { help.clone() } else { without_global_options(help) };
        let lines: Vec<_> = help.trim_end().lines().map(str::trim_end).collect();
        let title = format!("swarm {}", words.join(" "));
        page +=
            &format!("\n{heading} {}\n\n```text\n{}\n```\n", title.trim_end(), lines.join("\n"));
    }
    expect_test::expect_file!["../../docs/reference/commands.md"].assert_eq(&page);
}
