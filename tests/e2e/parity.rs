//! Sends the same commands of the stock clients to this project's daemon and to the swarm mode of a
//! Docker Engine. The outputs must be equal except for ids, times, addresses and the lines in
//! `parity/differences.txt` (`-` Docker, `+` this project). `UPDATE_EXPECT=1` rewrites that file.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::lab::{Lab, disk, image_tar, socket, state};

mod full;
mod logs;

/// The arguments of the client, in the format of [`steps`]; `{ip}` and `{host}` stand for the host's own values.
const COMMANDS: &str = include_str!("parity/commands.txt");
const MANUAL: &str = include_str!("../../docs/getting-started/docker-swarm.md");

/// A command that both clusters get.
struct Step {
    command: &'static str,
    /// Whether the output is compared, beside the exit status.
    is_shown: bool,
    /// Whether the command is meant to fail.
    fails: bool,
    /// Whether the command is repeated until it succeeds, which it must.
    is_awaited: bool,
    /// The words of the manual that describe how the outputs differ.
    documented: Vec<&'static str>,
}

/// Parses a script with one command per line. After `- `, the command only prepares others; after `! `, it is meant to fail; after
/// `~ `, it waits for a state that the next commands read. A line that begins with `= ` allows the command above to differ, and
/// quotes the manual's list of differences.
fn steps(script: &'static str) -> Vec<Step> {
    let differences = MANUAL.split_once("\n## Differences\n").unwrap().1;
    let differences = Vec::from_iter(differences.split_whitespace()).join(" ");
    let mut steps: Vec<Step> = Vec::new();
    for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(quote) = line.strip_prefix("= ") {
            assert!(
                differences.contains(quote),
                "docs/getting-started/docker-swarm.md does not say: {quote}"
            );
            steps.last_mut().unwrap().documented.push(quote);
            continue;
        }
        let (hidden, failing) = (line.strip_prefix("- "), line.strip_prefix("! "));
        let awaited = line.strip_prefix("~ ");
        let command = hidden.or(failing).or(awaited).unwrap_or(line);
        steps.push(Step {
            command,
            is_shown: hidden.or(awaited).is_none(),
            fails: failing.is_some(),
            is_awaited: awaited.is_some(),
            documented: Vec::new(),
        });
    }
    steps
}

/// JSON members whose values differ from run to run.
const VOLATILE_FIELDS: [&str; 16] = [
    "Addr",
    "CertIssuerPublicKey",
    "CertIssuerSubject",
    "CompletedAt",
    "ContainerID",
    "Created",
    "CreatedAt",
    "ID",
    "Index",
    "LastExecution",
    "PID",
    "StartedAt",
    "Timestamp",
    "TrustRoot",
    "UpdatedAt",
    "com.docker.network.driver.overlay.vxlanid_list",
];

/// The output of a client for each command, in a comparable form.
fn run(client: &str, host: usize, api: &Path) -> Vec<(Step, Vec<String>)> {
    let docker = format!("{client} -H unix://{}", api.display());
    let own = |line: &str| {
        line.replace("{ip}", &format!("10.99.0.{host}")).replace("{host}", &format!("host-{host}"))
    };
    let run = |step: Step| {
        let Step { command: line, is_shown, is_awaited, .. } = step;
        let command = format!("{docker} {}", own(line).replace("$(docker", &format!("$({docker}")));
        let command =
            if is_awaited { format!("until {command}; do sleep 0.1; done") } else { command };
        let mut shell = Command::new("timeout");
        shell.args(["60", "sh", "-c", &command]).current_dir(state());
        let said = shell.env("DOCKER_CONFIG", state().join("no-config")).output().unwrap();
        let text = [said.stdout, said.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        let status = said.status.code().unwrap_or(-1);
        assert!(status == 0 || !is_awaited, "host {host} never passed `{line}`:\n{text}");
        let mut lines = if is_shown { comparable(&text, host) } else { Vec::new() };
        if status != 0 {
            lines.push(format!("exit status {status}"));
        }
        (step, lines)
    };
    steps(COMMANDS).into_iter().map(run).collect()
}

/// The lines of a text without the host's own values; JSON gets sorted members.
fn comparable(text: &str, host: usize) -> Vec<String> {
    let text = match serde_json::from_str::<Value>(text) {
        Ok(mut value @ (Value::Array(_) | Value::Object(_))) => {
            mask_volatile_values(&mut value);
            serde_json::to_string_pretty(&value).unwrap()
        }
        _ => text.to_owned(),
    };
    let own = [(format!("10.99.0.{host}"), "{ip}"), (format!("host-{host}"), "{host}")];
    let text = own.iter().fold(text, |text, (own, name)| text.replace(own, name));
    text.lines().map(|line| normalize_line(line).trim_end().to_owned()).collect()
}

/// Replaces the JSON values that differ from run to run.
fn mask_volatile_values(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(mask_volatile_values),
        Value::Object(members) => {
            // Only engines from 28 on report these.
            members.retain(|name, _| !["EnableIPv4", "IPv4"].contains(&name.as_str()));
            for (name, value) in members {
                if VOLATILE_FIELDS.contains(&name.as_str()) {
                    *value = "…".into()
                } else {
                    mask_volatile_values(value)
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Replaces ids by `ID` and ages by `AGO`, and separates the columns by one blank.
fn normalize_line(line: &str) -> String {
    let is_id = |word: &str| {
        let plain = word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
        plain && (word.len() == 25 || word.len() == 64)
    };
    let mut text = String::new();
    let mut rest = line;
    while !rest.is_empty() {
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(rest.len()).max(1);
        let end =
            if rest.is_char_boundary(end) { end } else { rest.chars().next().unwrap().len_utf8() };
        let (word, after) = rest.split_at(end);
        // The first column of a table contains shortened ids.
        let begins = text.is_empty() && word.len() == 12 && after.starts_with("  ");
        text.push_str(if is_id(word) || begins { "ID" } else { word });
        rest = after;
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    let Some(ago) = words.iter().position(|word| *word == "ago") else { return words.join(" ") };
    let is_amount = |word: &&&str| {
        let units = ["second", "minute", "hour", "less", "than", "about", "a", "an"];
        let plain = word.to_lowercase();
        let is_unit = |unit: &&str| plain == **unit || plain.strip_suffix('s') == Some(unit);
        plain.parse::<u32>().is_ok() || units.iter().any(is_unit)
    };
    let amount = words[..ago].iter().rev().take_while(is_amount).count();
    [&words[..ago - amount], &["AGO"], &words[ago + 1..]].concat().join(" ")
}

/// The lines that only one of the two outputs contains.
fn differences(docker: &[String], ours: &[String]) -> Vec<String> {
    let only = |lines: &[String], others: &[String], sign: char| {
        let mut others = others.to_vec();
        let mut found = Vec::new();
        for line in lines {
            match others.iter().position(|other| other == line) {
                Some(place) => drop(others.remove(place)),
                None => found.push(format!("  {sign} {line}")),
            }
        }
        found
    };
    [only(docker, ours, '-'), only(ours, docker, '+')].concat()
}

#[test]
fn stock_client_output_matches_docker_swarm() {
    // An engine with live restore keeps its containers without a daemon, and then refuses swarm
    // mode. The differences are those to the machine's own engine.
    let lab = Lab::hosts_with(2, &[("LAB_DOCKERD", ""), ("LAB_ENGINE", "")]);
    for host in [1, 2] {
        lab.act(&["load", &host.to_string(), image_tar().to_str().unwrap(), "busybox:latest"]);
    }
    for (name, text) in [("secret", "s3cret"), ("config", "conf"), ("empty", "")] {
        std::fs::write(state().join(name), text).unwrap();
    }
    std::fs::write(state().join("stack.yml"), include_str!("parity/stack.yml")).unwrap();
    for client in crate::clients::found() {
        println!("{client}");
        let (ours, docker) = std::thread::scope(|scope| {
            let docker = scope.spawn(|| run(client, 2, &disk(2).join("sock/docker.sock")));
            (run(client, 1, &socket(1)), docker.join().unwrap())
        });
        let (mut found, mut undocumented) = (String::new(), Vec::new());
        for ((Step { command: line, documented, .. }, ours), (_, docker)) in
            ours.iter().zip(&docker)
        {
            let differences = differences(docker, ours);
            if differences.is_empty() != documented.is_empty() {
                undocumented.push(line);
            }
            if !differences.is_empty() {
                found.push_str(&format!("$ docker {line}\n{}\n", differences.join("\n")));
            }
        }
        expect_test::expect_file!["parity/differences.txt"].assert_eq(&found);
        assert!(
            undocumented.is_empty(),
            "the lines with `=` do not match the differences: {undocumented:#?}"
        );
    }
}
