//! A command that waits succeeds only if its own version runs. Each waiting command in `superseded_waits/` meets each later
//! command of its file, through the real command line and API. `SWARM_OPERATOR_SEEDS` selects pairs by their numbers.
//!
//! | line | meaning |
//! |---|---|
//! | `alias WORD TEXT` | a word that stands for a text in the lines below |
//! | `$ COMMAND`, `file NAME TEXT`, `wait SECONDS`, `account NAME` | prepares the cluster |
//! | `first NAME COMMAND` | a waiting command; `settled SERVICE` is the library's call, and `USER: ` before it chooses an account |
//! | `then COMMAND && COMMAND` | what another user does during the wait; `push NUMBER` moves the git branch |
//! | `NAME NAME -> ok` | these waiting commands then succeed; `*` means the remaining ones |
//! | `NAME NAME -> TEXT & TEXT` | they fail, and print these texts |

use std::time::Duration;

use swarm_client::Client;
use swarm_client::address::Address;
use swarm_domain::stack::DeployOutcome;
use swarm_domain::{Revision, ServiceId};
use swarm_state::State;

use crate::pasted_advice::advice_cases::Terminal as _;
use crate::pasted_advice::terminal::SimulatedTerminal;

/// The simulated time between the change of the waiting command and the later command.
const DELAY: Duration = Duration::from_secs(1);
/// The simulated time within which a superseded command fails.
const FAILURE_TIME: Duration = Duration::from_secs(3);
/// The short tier plays one in so many pairs.
const SHORT_TIER_STEP: usize = 7;

#[derive(Debug)]
struct Pair {
    setup: Vec<String>,
    first: String,
    then: String,
    expected: String,
}

fn read_pairs(file: &str) -> Vec<Pair> {
    let path =
        format!("{}/tests/operator/superseded_waits/{file}.pairs", env!("CARGO_MANIFEST_DIR"));
    let (mut aliases, mut firsts, mut remaining): (Vec<(String, String)>, Vec<_>, Vec<_>) =
        Default::default();
    let (mut setup, mut then, mut pairs) = (Vec::new(), String::new(), Vec::new());
    let split =
        |text: &str| text.split_once(' ').map(|(a, b)| (a.to_owned(), b.to_owned())).unwrap();
    for line in std::fs::read_to_string(path).unwrap().lines() {
        let line = aliases
            .iter()
            .fold(line.trim().to_owned(), |line, (word, text)| line.replace(word, text));
        match (line.split_once(' '), line.split_once(" -> ")) {
            (None | Some(("#", _)), _) => {}
            (Some(("alias", rest)), _) => aliases.push(split(rest)),
            (Some(("first", rest)), _) => firsts.push(split(rest)),
            (Some(("then", rest)), _) => (then, remaining) = (rest.to_owned(), firsts.clone()),
            (_, Some((names, expected))) => {
                let named = remaining.extract_if(.., |(name, _)| {
                    names == "*" || names.split(' ').any(|it| it == name)
                });
                pairs.extend(named.map(|(_, first)| Pair {
                    setup: setup.clone(),
                    first,
                    then: then.clone(),
                    expected: expected.to_owned(),
                }));
            }
            (_, None) => setup.push(line.clone()),
        }
    }
    pairs
}

fn spec_revisions(state: &State) -> Vec<(ServiceId, Revision)> {
    state
        .user_services()
        .filter(|it| !it.removing)
        .map(|it| (it.id, it.meta.spec_revision))
        .collect()
}

async fn run(terminal: &SimulatedTerminal, line: &str) -> (bool, String) {
    let (user, line) = line.split_once(": ").unwrap_or(("", line));
    if let Some(service) = line.strip_prefix("settled ") {
        let result = Client::new(Address::Socket(terminal.socket(user))).settled(service).await;
        return (result.is_ok(), format!("{result:?}"));
    }
    if let Some(commit) = line.strip_prefix("push ") {
        terminal.git.history.lock().unwrap().tip = commit.parse().unwrap();
        return (true, String::new());
    }
    terminal.run_concurrently(user, line).await
}

fn prepare(setup: &[String]) -> SimulatedTerminal {
    let mut terminal = SimulatedTerminal::start();
    for (verb, rest) in setup.iter().filter_map(|it| it.split_once(' ')) {
        if verb == "$" {
            let (is_ok, output) = terminal.run("", rest);
            assert!(is_ok, "{rest}: {output}");
        } else {
            terminal.act(verb, rest);
        }
    }
    terminal
}

fn play(pair: &Pair) -> anyhow::Result<()> {
    let terminal = prepare(&pair.setup);
    let cluster = &terminal.operator.cluster;
    let (clock, before) = (&cluster.env.clock, cluster.view());
    let first = async { (Box::pin(run(&terminal, &pair.first)).await, clock.now()) };
    let then = async {
        // Some waiting commands change no service.
        let deadline = clock.now().after(2 * DELAY);
        while spec_revisions(&cluster.view()) == spec_revisions(&before) && clock.now() < deadline {
            clock.sleep(DELAY / 10).await;
        }
        clock.sleep(DELAY).await;
        let own = cluster.view().stack_named("shop").and_then(|it| it.deploys.last().cloned());
        for line in pair.then.split(" && ") {
            let (is_ok, output) = Box::pin(run(&terminal, line)).await;
            anyhow::ensure!(is_ok, "{line}: {output}");
        }
        Ok((
            own.filter(|it| it.outcome == DeployOutcome::Running),
            spec_revisions(&cluster.view()),
            clock.now(),
        ))
    };
    let both = terminal.complete(Box::pin(async { tokio::join!(biased; first, then) }));
    let (((is_ok, output), ended_at), then) = both.ok_or_else(|| anyhow::anyhow!("no end"))?;
    let (own, revisions, changed_at) = then?;
    if pair.expected == "ok" {
        anyhow::ensure!(is_ok, "it failed: {output}");
        return Ok(());
    }
    anyhow::ensure!(
        !is_ok && pair.expected.split(" & ").all(|it| output.contains(it)),
        "success: {is_ok}: {output}"
    );
    anyhow::ensure!(
        !output.contains("superseded") || ended_at.since(changed_at) < FAILURE_TIME,
        "it failed late: {output}"
    );
    let is_undone = |text: &str| text.contains("was rolled back") || text.contains("runs again");
    if is_undone(&pair.expected) {
        return Ok(());
    }
    let view = cluster.view();
    anyhow::ensure!(
        !is_undone(&output) && spec_revisions(&view) == revisions,
        "it rolled back: {output}"
    );
    for deploy in view.stack_named("shop").iter().flat_map(|it| &it.deploys) {
        let Some(own) = own.as_ref().filter(|it| it.started_at <= deploy.started_at) else {
            continue;
        };
        let has_failed =
            matches!(deploy.outcome, DeployOutcome::Interrupted | DeployOutcome::Failed);
        anyhow::ensure!(
            has_failed == (own.started_at == deploy.started_at),
            "wrong outcome: {deploy:?}"
        );
    }
    Ok(())
}

fn check_pairs(file: &str) {
    let (pairs, chosen) = (read_pairs(file), crate::chosen_seeds());
    assert!(!pairs.is_empty());
    let step = if crate::is_short_tier() { SHORT_TIER_STEP } else { 1 };
    let played = (0..)
        .zip(&pairs)
        .step_by(step)
        .filter(|(number, _)| chosen.as_ref().is_none_or(|it| it.contains(number)));
    let failures = played.filter_map(|(number, pair)| {
        let Pair { first, then, expected, .. } = pair;
        play(pair).err().map(|error| {
            format!("pair {number}: {first}\nthen {then}\nexpected: {expected}\n{error}")
        })
    });
    let failures: Vec<_> = failures.collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn a_change_of_a_service_succeeds_only_if_its_version_runs() {
    check_pairs("services");
}

#[test]
fn an_atomic_deployment_undoes_only_its_own_changes() {
    check_pairs("atomic");
}

#[test]
fn a_new_service_succeeds_only_if_its_version_runs() {
    check_pairs("creation");
}

#[test]
fn a_canary_command_succeeds_only_if_its_version_runs() {
    check_pairs("canaries");
}

#[test]
fn a_job_command_succeeds_only_if_its_own_run_does() {
    check_pairs("jobs");
}

#[test]
fn a_drain_fails_when_another_user_ends_it() {
    check_pairs("nodes");
}

#[test]
fn a_git_check_fails_when_a_newer_commit_supersedes_it() {
    check_pairs("git");
}
