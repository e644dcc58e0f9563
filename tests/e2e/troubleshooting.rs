//! Searching logs, the logs of a crashing task, and probes that time out, on a real engine.

use crate::lab::{IMAGE, Lab};

/// Writes a line that the engine splits in the middle of `needle`, between shorter lines.
const TALK: &str = r#"echo error 1; echo error 2; head -c 16381 /dev/zero | tr '\0' x; echo needle; echo fine
    while [ ! -e /more ]; do sleep 0.2; done; echo error 3"#;

fn create(lab: &Lab, name: &str, flags: &[&str], script: &str) {
    let create = ["service", "create", "--detach", "--name", name, "--stop-grace-period", "0s"];
    lab.swarm(1, &[&create[..], flags, &[IMAGE, "sh", "-c", script]].concat());
}

#[test]
fn logs_are_searched_and_timed_out_probes_leave_no_processes() {
    let lab = Lab::cluster(1, 1);
    create(&lab, "talk", &["--restart-condition", "none"], TALK);
    create(&lab, "crash", &["--restart-delay", "1h"], "echo last words; exit 1");
    let probe = "[ -e /ok ] || { echo >>/tries; while :; do sleep 600 | cat; done; },interval=1s,timeout=1s";
    create(&lab, "probed", &["--readiness", probe], "exec sleep 1000");
    let logs = |words: &[&str]| lab.try_swarm(1, &[&["service", "logs", "--raw"], words].concat());

    lab.until("the task has written", || logs(&["talk"]).out.ends_with("fine"));
    assert_eq!(logs(&["--grep", "^error", "--tail", "1", "talk"]).out, "error 2");
    assert_eq!(
        logs(&["--grep", "needle$", "talk.1/main"]).out,
        format!("{}needle", "x".repeat(16_381))
    );
    assert_eq!(logs(&["--until", "1h", "talk"]).out, "");
    assert!(logs(&["--grep", "(", "talk"]).err.contains("unclosed group"));
    let follow = [
        crate::lab::program(),
        "service",
        "logs",
        "--raw",
        "-f",
        "-n",
        "1",
        "--grep",
        "error",
        "talk.1",
    ];
    let mut follower =
        lab.command(1, &follow).stdout(std::process::Stdio::piped()).spawn().unwrap();
    let mut lines =
        std::io::BufRead::lines(std::io::BufReader::new(follower.stdout.take().unwrap()));
    assert_eq!(lines.next().unwrap().unwrap(), "error 2");
    lab.try_swarm(1, &["exec", "talk.1", "touch", "/more"]);
    assert_eq!(lines.map(Result::unwrap).collect::<Vec<_>>(), ["error 3"]);
    assert!(follower.wait().unwrap().success());

    lab.until("the crashed task has a successor", || {
        logs(&["--previous", "crash"]).out == "last words"
    });
    assert_eq!(logs(&["crash.1"]).out, "last words");

    let inside = |script: &str| lab.try_swarm(1, &["exec", "probed.1", "sh", "-c", script]);
    lab.until("three probes have timed out", || {
        inside("[ $(wc -l </tries) -gt 3 ] && touch /ok").ok
    });
    lab.until("the probe passes", || lab.replicas(1, "probed") == "1/1");
    let processes = inside("ps -o stat,args").out;
    assert!(!processes.contains("sleep 600") && !processes.contains("\nZ"), "{processes}");
}
