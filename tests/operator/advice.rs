//! The end of each sequence: an operator who gives the commands that the alarms name gets every service to run.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use swarm_app::volumes::transfers::VolumeTransferMode;
use swarm_cli::fixtures::CommandParts;
use swarm_domain::TaskState;

use super::Operator;
use super::action::Action;
use super::commands::{Command, ServiceChange};
use super::hosts::{HOSTS, host_name};
use super::pasted_advice::shell_words;
use super::stack::SERVICES;

/// More alarms than a stack of the test can have, one after the other.
const ROUNDS: usize = 16;

fn host(name: &str) -> Option<usize> {
    (0..HOSTS).find(|host| host_name(*host) == name)
}

fn copy(text: &str) -> Option<(usize, String)> {
    let (node, volume) = text.split_once('/')?;
    Some((host(node)?, volume.to_owned()))
}

/// Reads a command line with a shell and the program's parser. Both are slow, and sequences repeat the same lines.
fn parts(line: &str) -> Option<CommandParts> {
    static KNOWN: Mutex<BTreeMap<String, Option<CommandParts>>> = Mutex::new(BTreeMap::new());
    let read = || CommandParts::parse(&shell_words(line, tempfile::tempdir().unwrap().path()));
    KNOWN.lock().unwrap().entry(line.to_owned()).or_insert_with(read).clone()
}

/// The action of a command line; `None` if it has a placeholder, or if the model lacks the command.
fn parse(line: &str) -> Option<Action> {
    let parts = line.starts_with("swarm ").then(|| parts(line))??;
    let options =
        Vec::from_iter(parts.options.iter().map(|(name, it)| (name.as_str(), it.as_str())));
    let operands = Vec::from_iter(parts.operands.iter().map(String::as_str));
    let transfer = |from, to, purpose, every| {
        let ((from, volume), to) = (copy(from)?, host(to)?);
        Some(Action::Transfer { host: from, volume, to, purpose, every })
    };
    let update = |name: &str, change| {
        let service = SERVICES.into_iter().find(|it| *it == name)?;
        Some(Action::Plain(Command::Update(service, change)))
    };
    match (parts.name.as_str(), &options[..], &operands[..]) {
        ("volume use", [], _) => Some(Action::Use(parts.operands.clone())),
        ("volume move", [], &[from, to]) => transfer(from, to, VolumeTransferMode::Move, None),
        ("volume copy", [("every", "0")], &[from, to]) => {
            transfer(from, to, VolumeTransferMode::Copy, Some("0"))
        }
        ("volume detach", [], [text]) => copy(text).map(|(host, name)| Action::Detach(host, name)),
        ("volume rm", [], [text]) => copy(text).map(|(host, name)| Action::Remove(host, name)),
        ("node update", [("availability", "active")], [node]) => {
            Some(Action::Plain(Command::Activate(host(node)?)))
        }
        ("service scale", [], [count]) => {
            update(count.strip_suffix("=1")?, ServiceChange::Scale(1))
        }
        ("service update", &[("constraint-rm", text)], &[service]) => {
            Some(Action::RemoveConstraint(service.to_owned(), text.to_owned()))
        }
        ("service update", [("label-rm", "swarm.failover.every"), ..], &[service]) => {
            update(service, ServiceChange::NoFailover)
        }
        ("service update", &[("mount-rm", target)], &[service]) => {
            Some(Action::RemoveMount(service.to_owned(), target.to_owned()))
        }
        _ => None,
    }
}

/// The commands that a message names.
pub(super) fn named_in(message: &str) -> impl Iterator<Item = Action> {
    message.split('`').skip(1).step_by(2).filter_map(parse)
}

impl Operator {
    pub(super) async fn follow_advice(&mut self) -> Result<(), String> {
        // In every other sequence, lost hosts stay lost at first.
        if self.seed.is_multiple_of(2) {
            self.clear_alarms().await?;
        }
        for host in 0..HOSTS {
            self.cluster.switch_on(host);
        }
        self.transcript.push("all hosts are switched on".to_owned());
        self.step(Action::Plain(Command::Wait)).await?;
        for service in SERVICES {
            // Only a new task takes the place of one that an update has left behind.
            if self.cluster.view().service_named(service).is_some_and(|it| it.update.is_some()) {
                self.step(Action::Plain(Command::Update(service, ServiceChange::Image))).await?;
            }
        }
        let advice_began = self.transcript.len();
        match self.clear_alarms().await? {
            // How much memory a service needs is for a person to say.
            Some(_)
                if self.transcript[advice_began..]
                    .iter()
                    .any(|it| it.contains("--reserve-memory")) =>
            {
                return Ok(());
            }
            Some(alarm) => return Err(format!("no command of an alarm helps: {alarm}")),
            None => {}
        }
        let view = self.cluster.view();
        super::shortages::check_no_node_is_excluded(&view)?;
        let waits =
            view.tasks.values().filter(|it| it.is_live() && it.status.state < TaskState::Ready);
        // More replicas that run at most once than hosts are a matter of the spec.
        let is_about_data = |error: &str| {
            !error.starts_with("no suitable node")
                && (error.contains("data")
                    || error.contains("volume")
                    || error.contains("gone from"))
        };
        match waits.map(|it| &it.status.error).find(|error| is_about_data(error)) {
            Some(error) => Err(format!("a task waits for its data without an alarm: {error}")),
            None => Ok(()),
        }
    }

    /// Gives the first command that works of each alarm about data. Returns an alarm that is left.
    async fn clear_alarms(&mut self) -> Result<Option<String>, String> {
        for round in 0.. {
            let mut alarms = self.alarms(&self.cluster.view());
            alarms.retain(|alarm| alarm.name.as_str().starts_with("data-"));
            let Some(first) = alarms.first() else { break };
            let first = format!("{} of {}: {}", first.name.as_str(), first.subject, first.text);
            self.transcript.push(format!("  alarm {first}"));
            let mut actions: VecDeque<_> =
                alarms.iter().flat_map(|it| named_in(&it.text)).collect();
            let (advised, mut tried, mut has_helped) = (actions.len(), 0, false);
            while !has_helped && let Some(action) = actions.pop_front() {
                has_helped = self.step(action).await?;
                tried += 1;
                // A refusal may name a command that must come first.
                if tried <= advised {
                    actions.extend(self.transcript.last().into_iter().flat_map(|it| named_in(it)));
                }
            }
            if !has_helped || round == ROUNDS {
                return Ok(Some(first));
            }
        }
        Ok(None)
    }
}
