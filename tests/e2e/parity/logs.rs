//! Lets tasks print generated output, and compares their logs with it and with those of Docker Swarm.

use std::fs;
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::lab::{IMAGE, Lab, disk, program, socket, state};

const PART: usize = 16 << 10;

/// JSON records with lengths around the engine's limit, and far beyond it.
fn records() -> String {
    let lengths = [100, PART - 1, PART, PART + 1, 2 * PART, 300_000, 1 << 20, 20_000, 50_000];
    lengths.map(|length| format!("{}\n", json!({"text": "x".repeat(length - 11)}))).concat()
}

/// Text that every log driver stores unchanged.
fn text() -> String {
    let short = "\n\n  spaces \t\ncrlf\r\n10%\r20%\n\x1b[31mred\x1b[0m\n\0\x01\x02\nwarning: äö 日本\n2026-01-02T13:23:37.000000000Z time\n";
    format!("{short}{}{}\nno newline", records(), "y".repeat(2_500_000))
}

/// Writes a file, and returns the flag that mounts it at `/in`.
fn input(name: &str, content: &[u8]) -> String {
    let path = state().join(name);
    fs::write(&path, content).unwrap();
    format!("--mount=type=bind,src={},dst=/in", path.display())
}

/// A client and the socket that it calls.
struct Cli(String, std::path::PathBuf);

impl Cli {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.0);
        command.args(["-H", &format!("unix://{}", self.1.display())]).args(line.split_whitespace());
        command
    }

    fn run(&self, line: &str) -> Output {
        let output = self.command(line).output().unwrap();
        assert!(
            output.status.success(),
            "{line}: {:.500}",
            String::from_utf8_lossy(&output.stderr)
        );
        output
    }

    fn text(&self, line: &str) -> String {
        String::from_utf8(self.run(line).stdout).unwrap()
    }

    fn start(&self, name: &str, flags: &str, script: &str) {
        let line = format!(
            "service create -d --no-resolve-image --restart-condition none --name {name} {flags} {IMAGE} sh -c"
        );
        let output = self.command(&line).arg(script).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn wait(&self, lab: &Lab, name: &str, tasks: usize) {
        lab.until(name, || {
            self.text(&format!("service ps --format {{{{.CurrentState}}}} {name}"))
                .matches("Complete")
                .count()
                >= tasks
        });
    }
}

#[track_caller]
fn assert_same(found: &[u8], expected: &[u8], case: &str) {
    let lengths =
        |text: &[u8]| Vec::from_iter(text.split(|it| *it == b'\n').map(<[u8]>::len).take(40));
    assert!(
        found == expected,
        "{case}: lines of {:?}, not {:?}",
        lengths(found),
        lengths(expected)
    );
}

#[test]
fn raw_logs_equal_the_output_and_those_of_docker_swarm() {
    // An engine with live restore refuses swarm mode.
    let lab = Lab::hosts_with(2, &[("LAB_DOCKERD", "")]);
    let (own, stock) = (Cli(program().into(), socket(1)), Cli("docker".into(), socket(1)));
    let docker = Cli("docker".into(), disk(2).join("sock/docker.sock"));
    own.run("init --advertise-addr 10.99.0.1");
    docker.run("swarm init --advertise-addr 10.99.0.2");
    let bytes = (0..=255).chain((11..=255).cycle().take(3 * PART));
    let binary = Vec::from_iter(bytes.chain("日".repeat(PART).bytes()));
    let (text, crlf) = (text().into_bytes(), text().replace('\n', "\r\n").into_bytes());
    // Without an expected output, the engine has replaced what is not UTF-8.
    let cases = [
        ("text", "", &text, Some(&text)),
        ("terminal", "--tty", &text, Some(&crlf)),
        ("local", "--log-driver local", &text, Some(&text)),
        ("binary", "", &binary, None),
        ("binary-terminal", "--tty", &binary, None),
        ("binary-local", "--log-driver local", &binary, Some(&binary)),
    ];
    for (name, flags, content, expected) in cases {
        let script =
            if flags == "--tty" { "cat /in; sleep 1" } else { "cat /in >&2 & cat /in; wait" };
        let mounted = format!("{flags} {}", input(name, content));
        [&stock, &docker].iter().for_each(|it| it.start(name, &mounted, script));
        [&stock, &docker].iter().for_each(|it| it.wait(&lab, name, 1));
        let [own, stock, docker] =
            [&own, &stock, &docker].map(|it| it.run(&format!("service logs --raw {name}")));
        assert!(own == stock, "{name}: the clients differ");
        // The driver `local` of Engine 20.10 returns long lines without their newline.
        if name != "local" {
            assert_same(&own.stdout, &docker.stdout, name);
        }
        assert_same(&own.stdout, expected.unwrap_or(&docker.stdout), name);
        if flags != "--tty" {
            // A line beyond the limit is whole on each stream, whatever the other stream does.
            assert_same(&own.stderr, &own.stdout, name);
        }
    }
}

#[test]
fn records_of_concurrent_tasks_stay_whole_with_any_flags() {
    let lab = Lab::cluster(2, 1);
    let (own, stock) = (Cli(program().into(), socket(1)), Cli("docker".into(), socket(1)));
    let flags = format!(
        "--replicas 3 -l com.docker.stack.namespace=shop {}",
        input("records", records().as_bytes())
    );
    // The pause falls within a line, so the parts of the tasks' lines arrive interleaved.
    own.start("shop_web", &flags, "head -c 200000 /in; sleep 2; tail -c +200001 /in");
    let followed = state().join("followed");
    let mut follower = stock
        .command("service logs --raw -f shop_web")
        .stdout(fs::File::create(&followed).unwrap())
        .spawn()
        .unwrap();
    own.wait(&lab, "shop_web", 3);
    lab.until("all is followed", || fs::read(&followed).unwrap().len() >= 3 * records().len());
    follower.kill().unwrap();
    follower.wait().unwrap();
    let lengths = |text: &str| {
        let record = |line: &str| {
            serde_json::from_str::<Value>(&line[line.find('{')?..]).ok()?["text"]
                .as_str()
                .map(str::len)
        };
        let mut lengths = Vec::from_iter(text.lines().map(record));
        lengths.sort_unstable();
        lengths
    };
    let last = |count| {
        lengths(&String::from_iter(records().split_inclusive('\n').rev().take(count)).repeat(3))
    };
    assert_eq!(lengths(&fs::read_to_string(&followed).unwrap()), last(99));
    let readers = [
        (&stock, ""),
        (&stock, "--raw -t"),
        (&own, "-t"),
        (&own, "--raw --since 1h"),
        (&own, "--grep text"),
    ];
    for (client, flags) in readers {
        for count in [1, 3, 99] {
            let line = format!("service logs {flags} --tail {count} shop_web");
            assert_eq!(lengths(&client.text(&line)), last(count), "{line}");
        }
    }
    for name in ["blog_a", "blog_b"] {
        own.start(name, "--replicas 2 -l com.docker.stack.namespace=blog", "printf done");
        own.wait(&lab, name, 2);
    }
    assert_eq!(own.text("service logs --raw blog_a"), "done\ndone");
    assert_eq!(own.text("stack logs --raw blog"), "done\n".repeat(4));
}

#[test]
fn large_logs_of_many_tasks_on_one_node_are_read_to_their_end() {
    let lab = Lab::cluster(1, 1);
    let own = Cli(program().into(), socket(1));
    let output = ("x".repeat(1999) + "\n").repeat(1500);
    let flags = format!(
        "--mode replicated-job --replicas 24 --max-concurrent 2 --network host {}",
        input("lines", output.as_bytes())
    );
    own.start("batch", &flags, "cat /in");
    for tasks in [8, 16, 24] {
        own.wait(&lab, "batch", tasks);
    }
    assert_same(&own.run("service logs --raw batch").stdout, output.repeat(24).as_bytes(), "batch");
}
