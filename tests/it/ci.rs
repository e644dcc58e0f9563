//! Which parts of the long tier `.ci/run` selects, with a simulated clock and tests of given durations.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

const PARTS: [&str; 5] = ["a", "b", "c", "d", "e"];
const TEST_SCRIPT: &str = r#"case "$1" in
parts) echo a b c d e; exit ;;
part) seconds=$PART_SECONDS; echo "ran $2" ;;
*) seconds=$SHORT_SECONDS ;;
esac
echo $(($(cat clock) + seconds)) >clock
[ "${2:-short}" != "$FAILING" ]"#;

#[derive(Debug)]
struct Outcome {
    passed: bool,
    minutes: u32,
    ran: Vec<String>,
    left_out: Vec<String>,
}

fn run(commit: u32, short_minutes: u32, part_minutes: u32, failing: &str) -> Outcome {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    for (name, text) in [
        (".ci/run", include_str!("../../.ci/run")),
        ("scripts/test.sh", TEST_SCRIPT),
        ("bin/date", "cat clock"),
        ("bin/git", &format!("echo {commit:07x}fffffffff")),
        ("clock", "0"),
    ] {
        let path = root.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let output = Command::new("bash")
        .arg(root.join(".ci/run"))
        .env("PATH", format!("{}/bin:{}", root.display(), std::env::var("PATH").unwrap()))
        .env("SHORT_SECONDS", (short_minutes * 60).to_string())
        .env("PART_SECONDS", (part_minutes * 60).to_string())
        .env("FAILING", failing)
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let words_after = |prefix| {
        let lines = text.lines().filter_map(|line| line.strip_prefix(prefix));
        lines.flat_map(str::split_whitespace).map(str::to_owned).collect()
    };
    let seconds: u32 = std::fs::read_to_string(root.join("clock")).unwrap().trim().parse().unwrap();
    Outcome {
        passed: output.status.success(),
        minutes: seconds / 60,
        ran: words_after("ran "),
        left_out: words_after("ci: left out for lack of time: scripts/test.sh part "),
    }
}

#[test]
fn parts_run_while_they_fit_into_an_hour_and_the_others_are_named() {
    for (short, part) in
        [(10, 2), (10, 20), (25, 5), (30, 7), (40, 8), (50, 10), (55, 11), (70, 14)]
    {
        let outcome = run(short + part, short, part, "");
        let mut named = [&outcome.ran[..], &outcome.left_out].concat();
        named.sort();
        assert_eq!(named, PARTS);
        assert!(outcome.passed && outcome.minutes <= short.max(60), "{outcome:?}");
        assert!(outcome.left_out.is_empty() || outcome.minutes + part > 60, "{outcome:?}");
    }
}

#[test]
fn every_part_comes_first_for_some_commit() {
    let firsts: BTreeSet<_> = (8..13).map(|commit| run(commit, 50, 10, "").ran.concat()).collect();
    assert_eq!(Vec::from_iter(firsts), PARTS);
}

#[test]
fn any_failure_fails_the_run() {
    for failing in PARTS.into_iter().chain(["short"]) {
        assert!(!run(0, 10, 2, failing).passed, "{failing}");
    }
}
