//! Plays the commands of a sequence one after the other, and tells the oracle what the operator has chosen.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_app::Error;
use swarm_app::volumes::transfers::VolumeTransferMode;
use swarm_domain::volume::claim::VolumeExistenceCertainty;
use swarm_health::volumes::volumes;

use super::action::Action;
use super::cluster::TestCluster;
use super::commands::{Command, Row, ServiceChange};
use super::hosts::{HOSTS, host_id, host_name};
use super::oracle::{HistoryId, Standing};
use super::rules::Before;
use super::stack::{FAILOVER_INTERVAL, ServiceFile};

pub(super) struct Operator {
    pub(super) cluster: TestCluster,
    pub(super) seed: u64,
    /// The stack file as it was deployed last.
    pub(super) file: std::sync::Mutex<Vec<ServiceFile>>,
    pub(super) transcript: Vec<String>,
    pub(super) successes: BTreeMap<&'static str, u64>,
}

impl Operator {
    pub(super) async fn new(seed: u64) -> Self {
        let cluster = TestCluster::start(seed).await;
        let (file, transcript, successes) = Default::default();
        Self { cluster, seed, file, transcript, successes }
    }

    /// Plays a sequence to its end, or until a rule is broken.
    pub(super) async fn play(&mut self, commands: &[Command]) -> Result<(), String> {
        for command in commands {
            match command {
                Command::Interrupted(first, delay, second) => {
                    self.overlap(first, *delay, second).await?;
                    self.check_succeeded_deploys()?;
                }
                _ => drop(self.step(self.resolve(command)).await?),
            }
        }
        self.check_stack_history()?;
        self.check_one_offs_are_removed().await?;
        self.follow_advice().await?;
        self.check_unrunnable_updates_are_refused().await
    }

    /// Whatever a service has been through, an update that no node can run is refused and changes nothing.
    async fn check_unrunnable_updates_are_refused(&self) -> Result<(), String> {
        let view = self.cluster.view();
        for before in view.user_services().filter_map(|it| self.spec(&it.name).ok()) {
            let mut spec = before.clone();
            spec.task_template.container_spec.env.push("T={{ .Summary }}".to_owned());
            let result = self.put(spec).await;
            if result.is_ok() || self.spec(&before.name).ok().as_ref() != Some(&before) {
                return Err(format!("an update that no node can run is stored: {}", before.name));
            }
        }
        Ok(())
    }

    /// The action that a command means now. Commands about volumes mostly mean one that a service uses.
    fn resolve(&self, command: &Command) -> Action {
        let rows = volumes(&self.cluster.view());
        let pick = |row: &Row, is_owned: bool| {
            let mut fitting: Vec<_> =
                rows.iter().filter(|it| it.owners.is_empty() != is_owned).collect();
            if fitting.is_empty() || row.is_multiple_of(7) {
                fitting = rows.iter().collect();
            }
            let found = fitting.get(row % fitting.len().max(1));
            let host = |node| (0..HOSTS).find(|host| host_id(*host) == node).unwrap();
            found.map_or_else(|| (0, "aa".to_owned()), |it| (host(it.node), it.name.clone()))
        };
        let transfer = |row, to: &usize, purpose, every| {
            let (host, volume) = pick(row, true);
            let to = if *to == host && row % 5 != 0 { (host + 1) % HOSTS } else { *to };
            Action::Transfer { host, volume, to, purpose, every }
        };
        let on = |action: fn(usize, String) -> Action, (host, volume)| action(host, volume);
        match command {
            Command::Move(row, to) => transfer(row, to, VolumeTransferMode::Move, None),
            Command::Copy(row, to) => transfer(row, to, VolumeTransferMode::Copy, None),
            Command::Standby(row, to) => transfer(row, to, VolumeTransferMode::Copy, Some("60")),
            Command::Failover(row, to) => {
                transfer(row, to, VolumeTransferMode::Copy, Some(FAILOVER_INTERVAL))
            }
            Command::Use(row) => {
                let (host, volume) = pick(row, false);
                Action::Use(vec![format!("{}/{volume}", host_name(host))])
            }
            Command::Detach(row) => on(Action::Detach, pick(row, true)),
            Command::Backup(row) => on(Action::Backup, pick(row, true)),
            Command::Remove(row) => on(Action::Remove, pick(row, false)),
            Command::Restore(row, other) => {
                let (host, volume) = pick(row, true);
                Action::Restore(other.unwrap_or(host), volume)
            }
            other => Action::Plain(other.clone()),
        }
    }

    /// Gives one command, lets the cluster settle, and checks the rules. Returns whether the command succeeded.
    pub(super) async fn step(&mut self, action: Action) -> Result<bool, String> {
        let before = Before { view: self.cluster.view(), running: self.running() };
        let result = self.perform(&action).await;
        self.note(&action, "", &result);
        self.settle().await?;
        if action.is_about_volumes() {
            self.check_volume_command(&action, &before, &result)?;
        }
        if let Action::Plain(Command::Update(service, ServiceChange::Schedule(_))) = action {
            self.check_schedule_change(service, &before)?;
        }
        Ok(result.is_ok())
    }

    async fn overlap(
        &mut self,
        first: &Command,
        delay: Duration,
        second: &Command,
    ) -> Result<(), String> {
        let (first, second) = (self.resolve(first), self.resolve(second));
        let later = async {
            self.cluster.env.clock.sleep(delay).await;
            self.perform(&second).await
        };
        let results = tokio::join!(biased; self.perform(&first), later);
        self.note(&first, "", &results.0);
        self.note(&second, &format!("  after {delay:?}: "), &results.1);
        // A move whose host is lost waits for it a while.
        self.cluster.env.clock.sleep(Duration::from_secs(20)).await;
        self.settle().await
    }

    fn note(&mut self, action: &Action, prefix: &str, result: &Result<(), Error>) {
        let error = result.as_ref().err().map(|it| format!("   ✗ {}", it.message));
        self.transcript.push(format!("{prefix}{}{}", action.text(), error.unwrap_or_default()));
        *self.successes.entry(action.kind()).or_default() += u64::from(result.is_ok());
    }

    pub(super) async fn perform(&self, action: &Action) -> Result<(), Error> {
        let chosen = action.chosen_volumes();
        let is_unclaimed = matches!(action, Action::Remove(host, volume) if !self.claimed_histories(volume).contains_key(host));
        if chosen.is_empty() || is_unclaimed {
            return self.call(action).await;
        }
        let before: Vec<_> = chosen.iter().map(|volume| self.claimed_histories(volume)).collect();
        let view = self.cluster.view();
        self.cluster.world().open_choices += 1;
        let result = self.call(action).await;
        for (volume, before) in chosen.into_iter().zip(before) {
            self.record_choice(volume, &before);
            self.record_choice_after_restore(volume, &view);
        }
        self.cluster.world().open_choices -= 1;
        result
    }

    /// The history of a volume on each host where the cluster says that it is current.
    fn claimed_histories(&self, volume: &str) -> BTreeMap<usize, Option<HistoryId>> {
        let (view, world) = (self.cluster.view(), self.cluster.world());
        let is_claimed =
            |host: &usize| view.claims_on(host_id(*host), volume).any(|it| !it.detached);
        (0..HOSTS)
            .filter(is_claimed)
            .map(|host| (host, world.hosts[host].history(volume)))
            .collect()
    }

    /// Tells the oracle what a person's command has chosen. Only here does it believe the cluster's claims.
    fn record_choice(&self, volume: &str, before: &BTreeMap<usize, Option<HistoryId>>) {
        let after = self.claimed_histories(volume);
        let (view, world) = (self.cluster.view(), &mut *self.cluster.world());
        let mut standing = Standing::GivenUp;
        let originals = after.iter().filter(|(host, it)| {
            let held = world.hosts[**host].volumes.get(volume);
            before.get(host) == Some(it) && held.is_some_and(|it| it.marker.is_none())
        });
        let originals: Vec<_> = originals.filter_map(|(_, history)| *history).collect();
        let is_kept = |history| originals.contains(&history);
        // The restored claims may name a copy that has other data by now, and may lack slots that have written to the chosen one.
        let is_restored = view.last_restore().is_some();
        for host in after.keys() {
            let Some(present) = world.hosts[*host].volumes.get_mut(volume) else { continue };
            if before.get(host) != Some(&Some(present.content.history)) {
                // The copy begins a history of its own; what it was a copy of is kept as it is.
                let former = present.content;
                world.hosts[*host].kept.push(former);
                present.content =
                    world.oracle.begin(volume, present.content.writes, Standing::Current);
                standing = Standing::ReplacedBy(present.content.history);
                if is_restored && world.oracle.is_complete(former) && !is_kept(former.history) {
                    world.oracle.set_standing(former.history, standing);
                }
            }
        }
        for (host, history) in before {
            // Another slot may have reserved a new volume of the name meanwhile.
            let copy = view.data().claimed_copy(host_id(*host), volume);
            let is_claimed = copy.is_some_and(|it| {
                it.presence() > VolumeExistenceCertainty::Reserved
                    || world.hosts[*host].volumes.contains_key(volume)
            });
            let stays = is_claimed && world.hosts[*host].history(volume) == *history;
            if let Some(history) = history.filter(|it| {
                !(stays || is_restored && is_kept(*it)) && world.oracle.has_writes(*it)
            }) {
                world.oracle.set_standing(history, standing);
            }
        }
    }
}
