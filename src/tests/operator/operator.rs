//! Gives the commands of a sequence to the use cases, and checks the rules after each one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::cluster::TestCluster;
use super::commands::{Command, Row, ServiceChange};
use super::hosts::{HOSTS, Host, host_id, host_name};
use super::oracle::{HistoryId, Standing};
use super::stack::{ServiceFile, mount_of};
use crate::app::services::{self, PullCredentials, ServiceUpdate};
use crate::app::volumes::backups::{self, VolumeReturn};
use crate::app::volumes::choices;
use crate::app::volumes::space::{self, VolumeRemovalWish};
use crate::app::volumes::steps::{ToldSteps, WorkStep};
use crate::app::volumes::stored_backups::BackupSource;
use crate::app::volumes::transfers::{self, Purpose, TransferWish};
use crate::app::{Caller, Error, Requester, nodes};
use crate::dispatcher::BackupWish;
use crate::domain::mode::Mode;
use crate::domain::node::{Availability, NodeSpec};
use crate::domain::route::canary::CANARY;
use crate::domain::{ServiceSpec, TaskId};
use crate::health::volumes::volumes;
use crate::health::{self, Facts, NodePart, OwnFacts, Raised};
use crate::state::View;

/// Longer than the delay of a restart and the update of all replicas.
const SETTLE_TIME: Duration = Duration::from_secs(12);

/// A command with the objects that it means.
#[derive(Clone, Debug)]
pub(super) enum Action {
    Plain(Command),
    Transfer {
        host: usize,
        volume: String,
        to: usize,
        purpose: Purpose,
        every: Option<&'static str>,
    },
    Use(Vec<String>),
    Detach(usize, String),
    Backup(usize, String),
    Restore(usize, String),
    Remove(usize, String),
    RemoveConstraint(String, String),
}

pub(super) struct Operator {
    pub(super) cluster: TestCluster,
    pub(super) seed: u64,
    /// The stack file as it was deployed last.
    file: std::sync::Mutex<Vec<ServiceFile>>,
    pub(super) transcript: Vec<String>,
    pub(super) successes: BTreeMap<&'static str, u64>,
}

/// What is compared before and after a command.
struct Before {
    view: View,
    /// The containers of services that run, with their services.
    running: BTreeMap<TaskId, String>,
}

fn root() -> Requester {
    Requester::daemon()
}

async fn finished(steps: Result<ToldSteps, Error>) -> Result<(), Error> {
    let mut steps = steps?;
    while let Some(step) = steps.recv().await {
        match step {
            WorkStep::Done => return Ok(()),
            WorkStep::Failed(error) => return Err(error),
            _ => {}
        }
    }
    Err(Error::unavailable("the manager has ended"))
}

impl Action {
    fn kind(&self) -> &'static str {
        match self {
            Self::Plain(Command::Prune) => "prune",
            Self::Plain(Command::Canary(_)) => "canary",
            Self::Plain(_) | Self::RemoveConstraint(..) => "other",
            Self::Transfer { purpose: Purpose::Move, .. } => "move",
            Self::Transfer { .. } => "copy",
            Self::Use(_) => "use",
            Self::Detach(..) => "detach",
            Self::Backup(..) => "backup",
            Self::Restore(..) => "restore",
            Self::Remove(..) => "rm",
        }
    }

    fn is_about_volumes(&self) -> bool {
        !matches!(self.kind(), "other" | "canary")
    }

    /// The volumes of which a person chooses the data.
    fn chosen_volumes(&self) -> Vec<&str> {
        match self {
            Self::Use(copies) => copies.iter().map(|it| it.split_once('/').unwrap().1).collect(),
            Self::Detach(_, volume) | Self::Restore(_, volume) | Self::Remove(_, volume) => {
                vec![volume]
            }
            _ => Vec::new(),
        }
    }

    fn text(&self) -> String {
        let copy = |host: &usize, volume| format!("{} {}/{volume}", self.kind(), host_name(*host));
        match self {
            Self::Plain(Command::HostOff(host)) => format!("switch off {}", host_name(*host)),
            Self::Plain(Command::HostOn(host)) => format!("switch on {}", host_name(*host)),
            Self::Plain(Command::Drain(host)) => format!("drain {}", host_name(*host)),
            Self::Plain(Command::Activate(host)) => format!("activate {}", host_name(*host)),
            Self::Plain(Command::EnginePrune(host)) => format!("docker prune {}", host_name(*host)),
            Self::Plain(command) => format!("{command:?}"),
            Self::Transfer { host, volume, to, every, .. } => {
                format!(
                    "{} {}{}",
                    copy(host, volume),
                    host_name(*to),
                    every.map_or("", |_| " --every")
                )
            }
            Self::Use(copies) => format!("use {}", copies.join(" ")),
            Self::Detach(host, volume)
            | Self::Backup(host, volume)
            | Self::Restore(host, volume)
            | Self::Remove(host, volume) => copy(host, volume),
            Self::RemoveConstraint(service, text) => {
                format!("update --constraint-rm {text} {service}")
            }
        }
    }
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
                }
                _ => drop(self.step(self.resolve(command)).await?),
            }
        }
        self.follow_advice().await
    }

    /// The action that a command means now. Commands about volumes mostly mean one that a service uses.
    fn resolve(&self, command: &Command) -> Action {
        let rows = volumes(&self.cluster.view());
        let pick = |row: &Row, is_owned: bool| {
            let mut fitting: Vec<_> =
                rows.iter().filter(|it| it.owners.is_empty() != is_owned).collect();
            if fitting.is_empty() || row % 7 == 0 {
                fitting = rows.iter().collect();
            }
            let found = fitting.get(row % fitting.len().max(1));
            let host = |node| (0..HOSTS).find(|host| host_id(*host) == node).unwrap();
            found.map_or_else(|| (0, "a".to_owned()), |it| (host(it.node), it.name.clone()))
        };
        let transfer = |row, to: &usize, purpose, every| {
            let (host, volume) = pick(row, true);
            let to = if *to == host && row % 5 != 0 { (host + 1) % HOSTS } else { *to };
            Action::Transfer { host, volume, to, purpose, every }
        };
        let on = |action: fn(usize, String) -> Action, (host, volume)| action(host, volume);
        match command {
            Command::Move(row, to) => transfer(row, to, Purpose::Move, None),
            Command::Copy(row, to) => transfer(row, to, Purpose::Copy, None),
            Command::Standby(row, to) => transfer(row, to, Purpose::Copy, Some("60")),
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
            self.check_volume_command(&action, &before, result.is_ok())?;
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

    async fn perform(&self, action: &Action) -> Result<(), Error> {
        let chosen = action.chosen_volumes();
        if chosen.is_empty() {
            return self.call(action).await;
        }
        let before: Vec<_> = chosen.iter().map(|volume| self.claimed_histories(volume)).collect();
        self.cluster.world().is_choice_open = true;
        let result = self.call(action).await;
        for (volume, before) in chosen.into_iter().zip(before) {
            self.record_choice(volume, &before);
        }
        self.cluster.world().is_choice_open = false;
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
        let world = &mut *self.cluster.world();
        let mut standing = Standing::GivenUp;
        for host in after.keys() {
            let Some(present) = world.hosts[*host].volumes.get_mut(volume) else { continue };
            if before.get(host) != Some(&Some(present.content.history)) {
                // The copy begins a history of its own; what it was a copy of is kept as it is.
                world.hosts[*host].kept.push(present.content);
                present.content =
                    world.oracle.begin(volume, present.content.writes, Standing::Current);
                standing = Standing::ReplacedBy(present.content.history);
            }
        }
        for (host, history) in before {
            let stays = after.contains_key(host) && world.hosts[*host].history(volume) == *history;
            if let Some(history) = history.filter(|_| !stays) {
                world.oracle.set_standing(history, standing);
            }
        }
    }

    async fn call(&self, action: &Action) -> Result<(), Error> {
        let (app, view) = (&self.cluster.app(), &self.cluster.view());
        let named = |host: &usize, volume: &str| format!("{}/{volume}", host_name(*host));
        match action {
            Action::Plain(command) => self.call_plain(command).await,
            Action::Transfer { host, volume, to, purpose, every } => {
                let (from, to) = (host_name(*host), host_name(*to));
                let (from, to) = (Some(from.as_str()), Some(to.as_str()));
                let wish = TransferWish {
                    volume,
                    purpose: *purpose,
                    from,
                    to,
                    limit: None,
                    every: *every,
                };
                finished(transfers::begin(app, &Caller::Root, view, wish)).await
            }
            Action::Use(copies) => choices::adopt(app, &root(), copies).await,
            Action::Detach(host, volume) => {
                choices::detach(app, &root(), &named(host, volume)).await.map(drop)
            }
            Action::Backup(host, volume) => {
                let (volume, directory) = (volume.clone(), "s3://backups/shop".to_owned());
                let wish = BackupWish {
                    volume,
                    directory,
                    keep: "daily=1".to_owned(),
                    ..BackupWish::default()
                };
                finished(backups::back_up(app, &Caller::Root, view, host_id(*host), wish)).await
            }
            Action::Restore(host, volume) => {
                let wish = VolumeReturn {
                    volume: volume.clone(),
                    node: host_id(*host),
                    source: BackupSource::new(
                        &Caller::Root,
                        view,
                        volume,
                        Some("s3://backups/shop"),
                        None,
                    )?,
                    passphrase: Bytes::new(),
                };
                finished(backups::restore(app, &Caller::Root, wish)).await
            }
            Action::Remove(host, volume) => self.remove_volume(*host, volume).await,
            Action::RemoveConstraint(service, text) => {
                let remove = |spec: &mut ServiceSpec| {
                    let placement = spec.task_template.placement.get_or_insert_default();
                    placement.constraints.retain(|it| it != text);
                };
                self.edit(service, remove).await
            }
        }
    }

    async fn call_plain(&self, command: &Command) -> Result<(), Error> {
        let cluster = &self.cluster;
        match command {
            Command::Deploy(file) => {
                self.file.lock().unwrap().clone_from(file);
                return self.deploy().await;
            }
            Command::Redeploy => return self.deploy().await,
            Command::RemoveStack => return self.remove_services(|_| true).await,
            Command::Update(service, change) => {
                return self.edit(service, |spec| apply(change, spec)).await;
            }
            Command::Rollback(service) => {
                return services::roll_back(&cluster.app(), &root(), service).await;
            }
            Command::Canary(service) => return self.toggle_canary(service).await,
            Command::Drain(host) => return self.set(*host, Availability::Drain).await,
            Command::Activate(host) => return self.set(*host, Availability::Active).await,
            Command::Prune => return self.prune().await,
            Command::HostOff(host) => cluster.switch_off(*host),
            Command::HostOn(host) => cluster.switch_on(*host),
            Command::LeaderChange => cluster.elect(),
            Command::Wait => {
                cluster.env.clock.sleep(Duration::from_secs(60)).await;
                cluster.world().hosts.iter_mut().for_each(|host| host.is_report_due = true);
            }
            Command::EnginePrune(host) => self.prune_engine(*host),
            other => panic!("{other:?} is resolved to an action of its own"),
        }
        Ok(())
    }

    /// Deploys as Docker's client does with `--prune`: one service after the other.
    async fn deploy(&self) -> Result<(), Error> {
        let file = self.file.lock().unwrap().clone();
        self.remove_services(|name| !file.iter().any(|it| name.starts_with(it.name))).await?;
        // Which service comes first is chance.
        let first = usize::try_from(self.seed % 3).unwrap();
        for service in file.iter().cycle().skip(first).take(file.len()) {
            self.put(service.spec()).await?;
            self.cluster.env.clock.sleep(Duration::from_millis(30)).await;
        }
        Ok(())
    }

    async fn put(&self, spec: ServiceSpec) -> Result<(), Error> {
        spec.validate().map_err(|error| Error::invalid(error.to_string()))?;
        let (app, view) = (&self.cluster.app(), self.cluster.view());
        let Some(service) = view.service_named(&spec.name).filter(|it| !it.removing) else {
            let draft = services::draft(app, &root()).await?;
            return services::create(app, &root(), &draft, spec).await.map(drop);
        };
        let open = services::open(app, &spec.name, service.meta.spec_revision).await?;
        let update = ServiceUpdate {
            spec,
            credentials: PullCredentials::OfCurrent,
            is_newest_wanted: false,
        };
        services::update(app, &root(), &open, update).await.map(drop)
    }

    fn spec(&self, name: &str) -> Result<ServiceSpec, Error> {
        let view = self.cluster.view();
        let service = view.service_named(name).filter(|it| !it.removing);
        let spec = service.and_then(|it| view.current_spec(it));
        Ok(ServiceSpec::clone(spec.ok_or_else(|| Error::not_found("service", name))?))
    }

    async fn edit(&self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Result<(), Error> {
        let mut spec = self.spec(name)?;
        edit(&mut spec);
        self.put(spec).await
    }

    async fn remove_services(&self, is_meant: impl Fn(&str) -> bool) -> Result<(), Error> {
        let view = self.cluster.view();
        for service in view.services_of_users().filter(|it| is_meant(&it.name)) {
            services::remove(&self.cluster.app(), &root(), &service.name).await?;
        }
        Ok(())
    }

    async fn toggle_canary(&self, service: &str) -> Result<(), Error> {
        let name = format!("{service}-canary");
        if self.spec(&name).is_ok() {
            return self.remove_services(|it| it == name).await;
        }
        let mut spec = self.spec(service)?;
        spec.replicas().ok_or_else(|| Error::invalid("--canary needs a service with replicas"))?;
        (spec.name, spec.mode) = (name, Mode::Replicated { replicas: Some(1) });
        spec.labels.insert(CANARY.to_owned(), format!("{service} 10%"));
        self.put(spec).await
    }

    async fn set(&self, host: usize, availability: Availability) -> Result<(), Error> {
        let node = self.cluster.view().node(host_id(host)).cloned().unwrap();
        let spec = NodeSpec { availability, ..node.spec.clone() };
        let at = (&*host_name(host), node.meta.spec_revision);
        nodes::update(&self.cluster.app(), &root(), at, spec).await
    }

    async fn remove_volume(&self, host: usize, name: &str) -> Result<(), Error> {
        let (app, volume) = (&self.cluster.app(), format!("{}/{name}", host_name(host)));
        let before = self.cluster.world().hosts[host].volumes.get(name).copied();
        let read = app.read_to_change().await?;
        space::remove(app, &root(), &read, &VolumeRemovalWish { volume, force: false }).await?;
        let world = &mut *self.cluster.world();
        let current =
            before.filter(|it| it.marker.is_none() && world.oracle.is_complete(it.content));
        let Some(history) = current.map(|it| it.content.history) else { return Ok(()) };
        let exists = |name: &str| read.view.service_named(name).is_some_and(|it| !it.removing);
        if world.oracle.is_binding(history) && world.oracle.owners(history).any(exists) {
            world.oracle.report(format!("the data of a service is removed: {name}"));
        }
        world.oracle.set_standing(history, Standing::GivenUp);
        Ok(())
    }

    async fn prune(&self) -> Result<(), Error> {
        for volume in space::unused(&self.cluster.app(), &self.cluster.view(), None).await? {
            let host = (0..HOSTS).find(|host| host_id(*host) == volume.node).unwrap();
            Box::pin(self.perform(&Action::Remove(host, volume.name))).await?;
        }
        Ok(())
    }

    fn prune_engine(&self, host: usize) {
        let world = &mut *self.cluster.world();
        let host = &mut world.hosts[host];
        let is_idle = |name: &&String| {
            let is_written = host.locks.get(*name).is_some_and(|it| it.strong_count() > 0);
            host.off_since.is_none() && !host.is_referred_to(name) && !is_written
        };
        for name in host.volumes.keys().filter(is_idle).cloned().collect::<Vec<_>>() {
            let content = host.volumes.remove(&name).unwrap().content;
            host.pruned.insert(name, content.history);
            world.oracle.removed(content);
        }
    }

    fn running(&self) -> BTreeMap<TaskId, String> {
        let (view, world) = (self.cluster.view(), self.cluster.world());
        let of_service = |id: &TaskId| {
            let task = view.task(*id).filter(|task| task.is_live())?;
            let service = view.service(task.service).filter(|it| it.job.is_none())?;
            Some((*id, service.name.clone()))
        };
        world.hosts.iter().flat_map(Host::running).filter_map(|(id, _)| of_service(id)).collect()
    }

    /// Waits, and checks what must hold at rest.
    async fn settle(&self) -> Result<(), String> {
        self.cluster.env.clock.sleep(SETTLE_TIME).await;
        let (view, running) = (self.cluster.view(), self.running());
        let is_content = self.is_status_content(&view);
        let world = &mut *self.cluster.world();
        for (index, host) in world.hosts.iter().enumerate() {
            let wanted = host.running().filter(|(id, _)| running.contains_key(id));
            for user in wanted.flat_map(|(_, container)| &container.uses) {
                world.oracle.judge(user, &host_name(index), host.volumes[&user.volume].content);
            }
        }
        let present = world.hosts.iter().flat_map(|host| {
            host.volumes.values().map(|it| it.content).chain(host.kept.iter().copied())
        });
        world.oracle.check_nothing_is_lost(&present.collect::<Vec<_>>());
        for service in view.services_of_users().filter(|_| is_content) {
            let wanted = view.current_spec(service).and_then(|spec| spec.replicas());
            let count = running.values().filter(|it| **it == service.name).count();
            if wanted.is_some_and(|wanted| wanted > count as u64) {
                world
                    .oracle
                    .report(format!("status is content while a service is down: {}", service.name));
            }
        }
        world.oracle.violation.clone().map_or(Ok(()), Err)
    }

    pub(super) fn alarms(&self, view: &View) -> Vec<health::Alarm> {
        let local = OwnFacts::default();
        health::alarms(&Facts {
            now: self.cluster.env.clock.now(),
            local: &local,
            state: Some(view),
        })
    }

    fn is_status_content(&self, view: &View) -> bool {
        let local = OwnFacts { part: NodePart::Manager, is_led: Some(true), ..OwnFacts::default() };
        let now = self.cluster.env.clock.now();
        let raised = self.alarms(view).into_iter().map(|alarm| Raised { alarm, since: now });
        let facts = Facts { now, local: &local, state: Some(view) };
        health::report(&facts, &raised.collect::<Vec<_>>()).is_well
    }

    /// A command about volumes edits no spec, stops nothing if it is refused, and has done what it says if it succeeds.
    fn check_volume_command(
        &self,
        action: &Action,
        before: &Before,
        is_ok: bool,
    ) -> Result<(), String> {
        let (view, running) = (self.cluster.view(), self.running());
        let is_known = |spec: &ServiceSpec| {
            before.view.specs.values().any(|it| it.spec.task_template == spec.task_template)
        };
        if let Some(edited) = view.specs.values().find(|it| !is_known(&it.spec)) {
            return Err(format!("a volume command edits a spec: {}", edited.spec.name));
        }
        let count = |all: &BTreeMap<TaskId, String>, name: &str| {
            all.values().filter(|it| *it == name).count()
        };
        let is_replicated =
            |name: &&String| self.spec(name).is_ok_and(|it| it.replicas().is_some());
        let services: BTreeSet<_> = before.running.values().filter(is_replicated).collect();
        let stopped =
            services.into_iter().find(|it| count(&running, it) < count(&before.running, it));
        match (action, stopped) {
            (Action::Detach(..), _) if is_ok => return Ok(()),
            (_, Some(name)) => return Err(format!("a volume command stops a service: {name}")),
            (_, None) => {}
        }
        let target = match action {
            Action::Transfer { purpose: Purpose::Move, volume, to, .. } => {
                (host_name(*to), volume.as_str())
            }
            Action::Use(copies) => {
                copies[0].split_once('/').map(|(host, name)| (host.to_owned(), name)).unwrap()
            }
            _ => return Ok(()),
        };
        let is_moved = |it: &&std::sync::Arc<crate::domain::Claim>| {
            (&it.host, &*it.volume) == (&target.0, target.1)
        };
        for claim in view.claims.values().filter(is_moved).filter(|_| is_ok) {
            let Some(service) = view.service_named(&claim.service) else { continue };
            let waits = |view: &View| {
                view.tasks_of(service.id)
                    .any(|it| it.is_live() && it.slot == claim.slot && it.node.is_none())
            };
            // A service whose volumes are on several hosts needs one move for each host.
            let may_wait = action.kind() == "move" && waits(&before.view);
            let has_rolled_back =
                before.view.service(service.id).is_none_or(|it| it.current != service.current);
            if waits(&view) && !may_wait && !has_rolled_back && !self.is_fenced(&view, service.id) {
                return Err(format!("a command succeeds and its service waits: {}", claim.service));
            }
        }
        Ok(())
    }

    /// Whether a task of a service that runs at most once may still run on a lost host.
    fn is_fenced(&self, view: &View, service: crate::domain::ServiceId) -> bool {
        let is_once = view
            .service(service)
            .and_then(|it| view.current_spec(it))
            .is_some_and(|it| it.is_once());
        let world = self.cluster.world();
        is_once && world.hosts.iter().any(|host| host.off_since.is_some())
    }
}

fn apply(change: &ServiceChange, spec: &mut ServiceSpec) {
    let template = &mut spec.task_template;
    match change {
        ServiceChange::Image => {
            template.container_spec.image =
                format!("{}1", template.container_spec.image.replace("missing", "app:"))
        }
        ServiceChange::MissingImage => template.container_spec.image = "missing".to_owned(),
        ServiceChange::Scale(count) if !spec.mode.is_job() => {
            spec.mode = spec.mode.scaled(*count).unwrap_or_else(|| spec.mode.clone());
        }
        ServiceChange::Scale(_) => {}
        ServiceChange::Constraint(constraint) => {
            template.placement.get_or_insert_default().constraints =
                constraint.iter().cloned().collect();
        }
        ServiceChange::Mount((volume, _)) if volume.contains("{{") && spec.mode.is_per_node() => {}
        ServiceChange::Mount(wanted) => {
            let (mounts, mount) = (&mut template.container_spec.mounts, mount_of(wanted));
            let had = mounts.contains(&mount);
            mounts.retain(|it| it.source != mount.source);
            mounts.extend(Some(mount).filter(|_| !had));
        }
    }
}
