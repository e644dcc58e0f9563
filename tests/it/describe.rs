//! The completion scripts and man pages of the whole program, whose options come from the command line and the daemon.

use std::process::{Command, Output};

fn swarm(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_swarm")).args(arguments).output().unwrap()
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
