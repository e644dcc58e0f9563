//! Tests of the command line as a whole.

mod output;

use std::io;

use super::exit_status::{error_message, is_closed_pipe};
use super::parsing::usage_error::is_usage_error;
use super::*;

fn words_of(text: &str) -> Vec<OsString> {
    text.split(' ').map(OsString::from).collect()
}

#[test]
fn the_tree_of_commands_is_consistent() {
    Cli::command().debug_assert();
    with_docker_flag_syntax(Cli::command()).debug_assert();
}

#[test]
fn after_help_lines_fit_in_100_columns() {
    fn check(command: &clap::Command) {
        let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let long = text.lines().find(|line| line.chars().count() > 100);
        assert_eq!(long, None, "{} --help breaks it", command.get_name());
        command.get_subcommands().for_each(check);
    }
    check(&Cli::command());
}

#[test]
fn arguments_select_the_invocation_and_usage_is_checked() {
    match parse(words_of("swarm daemon --background")).unwrap() {
        ProgramMode::Daemon(rest) => assert_eq!(rest, words_of("swarm --background")),
        other => panic!("{other:?}"),
    }
    assert_eq!(parse(words_of("swarm nosuch")).unwrap_err().exit_code(), 2);
    assert_eq!(parse(words_of("swarm --help")).unwrap_err().exit_code(), 0);
    let verify = parse(words_of("swarm backup verify today.swarm")).unwrap();
    assert!(matches!(verify, ProgramMode::Verify(_)));
    let list = parse(words_of("swarm --host unix:///a node ls -q")).unwrap();
    assert!(matches!(list, ProgramMode::Command(_)));
}

#[test]
fn negative_number_is_an_invalid_value_not_a_flag() {
    let complaint = |text: &str| parse(words_of(text)).unwrap_err().to_string();
    let replicas = complaint("swarm service create --replicas -1 image");
    assert!(replicas.contains("invalid value '-1' for '--replicas <COUNT>'"), "{replicas}");
    let delay = complaint("swarm service update --restart-delay -1s web");
    assert!(delay.contains("duration cannot be negative"), "{delay}");
    let tail = parse(words_of("swarm service create --replicas 1 image -1 --flag"));
    assert!(matches!(tail, Ok(ProgramMode::Command(_))), "{tail:?}");
}

/// The parsed arguments as a text that tests can compare.
fn read(text: &str) -> String {
    format!("{:?}", parse(words_of(text)).unwrap())
}

#[test]
fn arguments_after_the_image_are_not_parsed_as_flags() {
    let create = "swarm service create --name db mysql:8";
    let read = read(&format!("{create} --user=mysql -d -d --socket=/x --help"));
    let words = r#"words: ["mysql:8", "--user=mysql", "-d", "-d", "--socket=/x", "--help"]"#;
    assert!(read.contains(words), "{read}");
    let typo = parse(words_of("swarm service create --nmae db mysql:8")).unwrap_err();
    assert!(typo.to_string().contains("unexpected argument '--nmae'"), "{typo}");
}

#[test]
fn boolean_flags_accept_an_explicit_value() {
    for (command, switch) in [
        ("swarm service update SWITCH web", "--with-registry-auth"),
        ("swarm service update SWITCH web", "--force"),
        ("swarm service update SWITCH web", "--detach"),
        ("swarm service update SWITCH web", "-d"),
        ("swarm service ls SWITCH", "--quiet"),
        ("swarm init SWITCH", "--autolock"),
    ] {
        let given = |switch: &str| read(&command.replace("SWITCH", switch));
        assert_eq!(given(&format!("{switch}=true")), given(switch), "{command}");
        assert_ne!(given(&format!("{switch}=false")), given(switch), "{command}");
    }
    let help = parse(words_of("swarm node ls --help")).unwrap_err().to_string();
    assert!(help.contains("--quiet") && !help.contains("BOOL"), "{help}");
    let help = parse(words_of("swarm node ls --quiet=false --help")).unwrap_err();
    assert_eq!(help.exit_code(), 0);
}

#[test]
fn repeated_scalar_flags_keep_the_last_value_and_list_flags_keep_all() {
    let read = read("swarm service create --replicas 1 -q -e A --replicas 3 -q -e B nginx");
    assert!(read.contains("replicas: Some(3)"), "{read}");
    assert!(read.contains(r#"env: ["A", "B"]"#), "{read}");
}

#[test]
fn closed_stdout_is_not_an_error_but_a_lost_connection_is() {
    #[derive(Debug, thiserror::Error)]
    #[error("connection closed")]
    struct Lost(#[source] io::Error);
    let broken = || io::Error::from(io::ErrorKind::BrokenPipe);
    assert!(is_closed_pipe(&anyhow::Error::from(broken())));
    let lost = anyhow::Error::from(Lost(broken())).context("the daemon did not answer");
    assert!(!is_closed_pipe(&lost));
}

#[test]
fn every_command_has_help_and_leaves_have_examples() {
    fn check(command: &clap::Command, path: &str) {
        let path = format!("{path} {}", command.get_name());
        assert!(command.get_about().is_some(), "{path} has no help");
        let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let leaf = command.get_subcommands().next().is_none();
        let exempt = command.get_name() == "daemon";
        assert!(!leaf || exempt || examples.contains("Examples:"), "{path} has no examples");
        for sub in command.get_subcommands() {
            check(sub, &path);
        }
    }
    check(&Cli::command(), "");
}

#[test]
fn host_and_context_flags_conflict() {
    let conflict = parse(words_of("swarm -H unix:///a --context b node ls")).unwrap_err();
    assert!(conflict.to_string().contains("cannot specify both --host and --context"));
    assert!(parse(words_of("swarm --context b node ls --socket /a")).is_err());
    assert!(read("swarm -c b node ls").contains("context: Some(\"b\")"));
    assert!(read("swarm node ls --socket /a").contains("socket: Some(\"/a\")"));
}

#[test]
fn usage_errors_are_distinguished_from_failures() {
    // The program has the stack of a main thread, which is larger than a test's.
    let thread = std::thread::Builder::new().stack_size(8 << 20);
    thread.spawn(check_usage_errors).unwrap().join().unwrap();
}

fn check_usage_errors() {
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let is_misuse = |text: &str| match parse(words_of(&format!(
        "swarm --socket /nonexistent/swarm.sock {text}"
    ))) {
        Ok(ProgramMode::Command(command)) => {
            is_usage_error(&executor.block_on(command.0.run(OutputStreams::system())).unwrap_err())
        }
        Ok(other) => panic!("{other:?}"),
        Err(error) => error.exit_code() == 2,
    };
    for text in [
        "--host http://a node ls",
        "--host tcp://a:b node ls",
        "ca --cert-expiry 2160h",
        "events --since yesterday",
        "service autoscale --max 3",
        "service create --mode job a",
        "service create --no-healthcheck --health-retries 2 a",
        "service logs --tail x web",
        "service ls --filter web",
        "service scale web",
        "service scale web=many",
        "update",
    ] {
        assert!(is_misuse(text), "{text}");
    }
    assert!(!is_misuse("service ls"));
}

#[test]
fn an_unreachable_daemon_is_explained_in_one_line() {
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let Ok(ProgramMode::Command(command)) =
        parse(words_of("swarm --socket /nonexistent/swarm.sock node ls"))
    else {
        panic!("not parsed");
    };
    let error = executor.block_on(command.0.run(OutputStreams::system())).unwrap_err();
    assert_eq!(
        error_message(&error),
        "error: cannot reach the swarm daemon at /nonexistent/swarm.sock: No such file or \
         directory (os error 2): is it running? If this host is already in a swarm, run \
         `systemctl start swarm` or `swarm daemon --background`; otherwise run `swarm init` or \
         `swarm join`"
    );
}
