//! Walks the command tree to check the flags that all lists and reports share, `help`, and the `--…-rm` flags.

use std::collections::BTreeMap;

use swarm_domain::node::NodeSpec;

use super::*;

/// Returns every command that can be run, by its words after `swarm`.
fn runnable_commands() -> BTreeMap<String, clap::Command> {
    fn collect(command: &clap::Command, path: &str, found: &mut BTreeMap<String, clap::Command>) {
        if !command.is_subcommand_required_set() {
            found.insert(path.trim().to_owned(), command.clone());
        }
        for sub in command.get_subcommands() {
            collect(sub, &format!("{path} {}", sub.get_name()), found);
        }
    }
    let mut found = BTreeMap::new();
    collect(&Cli::command(), "", &mut found);
    found
}

/// Returns the class of each command in `commands.txt`: list, report or action.
fn classes() -> BTreeMap<&'static str, &'static str> {
    let lines = include_str!("commands.txt").lines().filter(|line| !line.starts_with('#'));
    let class = |line: &'static str| {
        let mut cells = line.split('|').map(str::trim);
        cells.next().zip(cells.next()).map(|(class, command)| (command, class))
    };
    lines.filter_map(class).collect()
}

#[test]
fn every_command_is_classified_and_has_the_flags_of_its_class() {
    let (commands, classes) = (runnable_commands(), classes());
    let mut problems = Vec::new();
    for (path, command) in &commands {
        let has = |flag| command.get_arguments().any(|arg| arg.get_long() == Some(flag));
        let has_short_quiet = command.get_arguments().any(|arg| arg.get_short() == Some('q'));
        // clap names the group of a flattened struct after the struct.
        let uses_list_args = command.get_groups().any(|group| group.get_id() == "ListArgs");
        let is_named_as_list = matches!(command.get_name(), "ls" | "ps");
        let problem = match classes.get(path.as_str()).copied() {
            Some("list") if uses_list_args && has("format") && has("filter") && has_short_quiet => {
                continue;
            }
            Some("list") => "is a list, so it must flatten `ListArgs`",
            Some("report" | "action") if uses_list_args || is_named_as_list => "is a list",
            Some("report") if has("format") => continue,
            Some("report") => "is a report, so it must flatten `ReportArgs`",
            Some("action") if has("format") => "takes --format, so it is a list or a report",
            Some("action") => continue,
            Some(_) | None => "must be classified as list, report or action",
        };
        problems.push(format!("`swarm {path}` {problem}"));
    }
    let unknown = classes.keys().filter(|path| !commands.contains_key(**path));
    problems.extend(unknown.map(|path| format!("`swarm {path}` does not exist")));
    assert!(
        problems.is_empty(),
        "see src/clients/cli/tests/commands.txt:\n{}",
        problems.join("\n")
    );
}

#[test]
fn help_is_a_command_at_every_level() {
    let help = |text: &str| {
        let shown = parse(words_of(text)).unwrap_err();
        assert_eq!(shown.exit_code(), 0, "{text}: {shown}");
        shown.to_string()
    };
    assert_eq!(help("swarm help"), help("swarm --help"));
    assert_eq!(help("swarm service help"), help("swarm service --help"));
    assert_eq!(help("swarm help service create"), help("swarm service create --help"));
    assert_eq!(help("swarm service help create"), help("swarm service create --help"));
    assert_eq!(parse(words_of("swarm help nosuch")).unwrap_err().exit_code(), 2);
    assert_eq!(read("swarm help daemon"), read("swarm daemon --help"));
}

#[test]
fn removal_flags_outside_service_update_report_missing_entries() {
    let mut spec = NodeSpec::default();
    spec.labels.insert("known".to_owned(), String::new());
    spec.change_taints(&["known".to_owned()], &[]);
    // The flags of `service update` are walked by the tests of that command.
    for (path, command) in runnable_commands().iter().filter(|(path, _)| *path != "service update")
    {
        let flags = command.get_arguments().filter_map(clap::Arg::get_long);
        for flag in flags.filter(|flag| flag.ends_with("-rm")) {
            let line = format!("swarm {path} --{flag} known --{flag} other host-1");
            let CliAction::Node(NodeCommand::Update(update)) =
                Cli::parse_from(words_of(&line)).action
            else {
                panic!(
                    "`swarm {path} --{flag}` must report missing entries, and needs a test of that"
                );
            };
            let error = update.check_removals(&spec).unwrap_err().to_string();
            assert!(error.contains("other") && !error.contains("known"), "{line}: {error}");
        }
    }
}
