//! Restores of the cluster and network partitions amid the operator's commands.
//!
//! The oracle is not restored: tasks must go on with the data that they wrote after the backup, or wait.
//!
//! No alarm may advise removing the newest copy. The seeds 317, 988 and 1022, which do not run by default, break a rule: they
//! reach the limits of a backup that is older than a volume (docs/storage/volume-recovery.md#limits).

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_app::ChangeOrigin;
use swarm_app::nodes::{self, NodeRemovalMode};
use swarm_domain::cluster::FormerManager;
use swarm_domain::{NodeId, VolumeClaim};
use swarm_state::{Change, Object, State, View};

use super::action::Action;
use super::advice::named_in;
use super::cluster::TestCluster;
use super::commands::{Command, Random, ServiceChange, sequence};
use super::failover::with_option;
use super::hosts::{HOSTS, host_id, host_name};
use super::oracle::Standing;
use super::stack::{Access, ServiceFile, ServiceMode, ServiceOption, random_stack};
use super::{Operator, check_sequences, chosen_seeds, select_seeds};

const RESTORE_SEEDS: std::ops::Range<u64> = 0..40;
/// Seeds beyond [`RESTORE_SEEDS`] whose sequences reach rare cases, one for each.
const RARE_RESTORE_SEEDS: [u64; 8] = [148, 291, 398, 435, 448, 459, 735, 747];
const PARTITION_SEEDS: std::ops::Range<u64> = 0..30;

fn host_of(node: NodeId) -> usize {
    (0..HOSTS).find(|host| host_id(*host) == node).unwrap()
}

impl TestCluster {
    pub(super) fn back_up(&self) {
        self.world().cluster_backup = Some(self.view());
    }

    /// Restores the last backup, if there is one. All hosts stay members, as workers do.
    pub(super) fn restore(&self) {
        self.restore_without(&[]);
    }

    /// Restores the last backup, and removes some hosts, as a restore does with the other managers.
    pub(super) fn restore_without(&self, managers: &[usize]) {
        let Some(backup) = self.world().cluster_backup.clone() else { return };
        let mut state = State::clone(&backup);
        for change in backup
            .pause_cluster_volumes_of(|it| managers.iter().any(|host| host_id(*host) == it.id))
        {
            if let Change::Put { object: Object::ClusterVolume(volume), .. } = change {
                state.cluster_volumes.insert(volume.id, volume);
            }
        }
        let removed: Vec<_> =
            managers.iter().filter_map(|it| state.nodes.remove(&host_id(*it))).collect();
        let record = state.restore_record(self.env.clock.now(), removed.iter());
        let spec = &mut Arc::make_mut(state.cluster.as_mut().unwrap()).spec;
        spec.last_restore = Some(record);
        let labelled = removed.iter().filter(|it| !it.spec.labels.is_empty());
        spec.former_managers.extend(labelled.map(|it| FormerManager {
            hostname: it.title(),
            spec: it.spec.clone(),
            removed_at: self.env.clock.now().0 / 1_000_000_000,
        }));
        for node in
            state.nodes.clone().values().filter_map(|it| backup.with_presumed_exemptions(it))
        {
            state.nodes.insert(node.id, Arc::new(node));
        }
        {
            let world = &mut *self.world();
            world.survivors =
                world.hosts.iter().flat_map(|it| it.containers.keys()).copied().collect();
            world.hosts.iter_mut().for_each(|host| host.is_report_due = true);
            world.oracle.forget_unused_choices(|(service, slot, volume), history| {
                let Some(claim) = state.claim_table.find(service, *slot, volume) else {
                    return Some(Standing::Offered);
                };
                let held = world.hosts[host_of(claim.node)].history(volume);
                (!claim.detached && held == Some(history)).then_some(Standing::Current)
            });
        }
        self.replace_state(state);
    }
}

impl Operator {
    /// Tells the oracle that a person's choice also replaces the data of which the restored claims knew nothing.
    pub(super) fn record_choice_after_restore(&self, volume: &str, before: &View) {
        let (view, world) = (self.cluster.view(), &mut *self.cluster.world());
        let is_chosen = |claim: &&Arc<VolumeClaim>| {
            let earlier = before.claims.get(&claim.id);
            view.last_restore().is_some() && earlier.is_some_and(|it| it.since < claim.since)
        };
        let mut renewed = BTreeSet::new();
        for claim in view.claim_table.on_volume(volume).filter(is_chosen) {
            let host = &mut world.hosts[host_of(claim.node)];
            let (mut standing, mut replaced) = (Standing::GivenUp, Vec::new());
            if let Some(present) = host.volumes.get_mut(volume).filter(|_| !claim.detached) {
                if renewed.insert(claim.node) {
                    let former = present.content;
                    host.kept.push(former);
                    replaced.push(former.history);
                    present.content = world.oracle.begin(volume, former.writes, Standing::Current);
                }
                standing = Standing::ReplacedBy(present.content.history);
            }
            replaced.extend(world.oracle.release(&claim.service, claim.slot, volume));
            // Other slots keep a history that they have shared with this one.
            let copies = view.data().current_copies(volume);
            let held = copies.iter().map(|it| world.hosts[host_of(it.node())].history(volume));
            let held: BTreeSet<_> = held.flatten().collect();
            for history in replaced.into_iter().filter(|it| !held.contains(it)) {
                world.oracle.set_standing(history, standing);
            }
        }
    }

    /// Checks that no alarm advises removing the newest copy. Once all hosts are there, no task may wait for one, and a copy that
    /// is called newer must be the newest.
    pub(super) fn check_advice_after_restore(&self, view: &View) -> Result<(), String> {
        if view.last_restore().is_none() {
            return Ok(());
        }
        let (alarms, world) = (self.alarms(view), self.cluster.world());
        let content = |host: usize, volume: &str| world.hosts[host].volumes.get(volume);
        let is_newest = |host: usize, volume: &str| {
            content(host, volume).is_some_and(|it| {
                world.oracle.is_complete(it.content) && world.oracle.is_binding(it.content.history)
            })
        };
        let removes_newest = |action: Action| {
            matches!(action, Action::Remove(host, volume)
                if is_newest(host, &volume) && content(host, &volume).unwrap().marker.is_none())
        };
        let is_complete = world.hosts.iter().all(|it| it.off_since.is_none());
        for text in alarms.iter().map(|it| &it.text) {
            if named_in(text).any(removes_newest) {
                return Err(format!("an alarm advises removing the newest copy: {text}"));
            }
            if is_complete && text.contains("may have newer data") {
                return Err(format!("a task waits for a host that is there: {text}"));
            }
            let advised = text.split_once("continue with the newer copy").filter(|_| is_complete);
            let Some(Action::Use(copies)) = advised.and_then(|(_, it)| named_in(it).next()) else {
                continue;
            };
            let (name, volume) = copies[0].split_once('/').unwrap();
            let named = (0..HOSTS).find(|host| host_name(*host) == name).unwrap();
            let history = content(named, volume).map(|it| it.content.history);
            // Tasks may go on with either history after a failover or choice that no task has written to.
            let is_optional = history.is_some_and(|it| {
                matches!(world.oracle.standing(it), Standing::GivenUp | Standing::Offered)
            });
            // Replicas may each have their own data under one name.
            let slots = |host: usize| {
                world.hosts[host].lineages.get(volume).into_iter().flat_map(|it| it.slots())
            };
            let is_better = |host| {
                is_newest(host, volume) && slots(host).any(|slot| slots(named).any(|it| it == slot))
            };
            if !is_newest(named, volume) && !is_optional && (0..HOSTS).any(is_better) {
                return Err(format!("an alarm advises a copy that is not the newest: {text}"));
            }
        }
        Ok(())
    }

    pub(super) async fn give(&mut self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            self.step(Action::Plain(command)).await.unwrap();
        }
    }

    /// The hosts of the current copy of `aa` and of its standby copy.
    fn hosts_of_data(&self) -> (usize, usize) {
        let copy = self.cluster.view().data().current_copies("aa").remove(0);
        (host_of(copy.node()), host_of(copy.standby().unwrap().node))
    }

    fn data_alarm(&self) -> String {
        let mut alarms = self.alarms(&self.cluster.view()).into_iter();
        alarms
            .find(|it| it.name.as_str().starts_with("data-"))
            .map(|it| it.text)
            .unwrap_or_default()
    }
}

fn deploy_database() -> Command {
    let db = ServiceFile {
        name: "db",
        mode: ServiceMode::Replicas(1),
        mounts: vec![("aa", Access::Write)],
        constraint: None,
        option: Some(ServiceOption::Failover),
    };
    Command::Deploy(vec![db])
}

/// Runs a test on a cluster that has a database with failover, and a backup.
fn with_backup(test: impl AsyncFnOnce(&mut Operator)) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().start_paused(true).build().unwrap().block_on(async {
        let mut operator = Operator::new(0).await;
        operator.give([deploy_database(), Command::Wait, Command::BackUpCluster]).await;
        test(&mut operator).await;
    });
}

#[test]
fn after_a_restore_a_task_waits_for_the_copy_to_which_it_had_failed_over() {
    with_backup(async |operator| {
        let (old, new) = operator.hosts_of_data();
        let lose = [Command::Partition(old), Command::Wait, Command::HostOff(old)];
        operator
            .give(lose.into_iter().chain([Command::RestoreCluster, Command::HostOn(old)]))
            .await;
        operator.give([Command::Wait, Command::Prune]).await;
        assert!(operator.running().is_empty());
        let (old, new) = (format!("{}/aa", host_name(old)), format!("{}/aa", host_name(new)));
        let alarm = operator.data_alarm();
        assert!(alarm.contains(&format!("is newer than {old}")), "{alarm}");
        assert!(alarm.contains(&format!("newer copy: `swarm volume use {new}`")), "{alarm}");
        for host in 0..HOSTS {
            assert!(!operator.step(Action::Remove(host, "aa".to_owned())).await.unwrap());
        }
        assert!(operator.step(Action::Use(vec![new])).await.unwrap());
        assert_eq!((operator.running().len(), operator.data_alarm()), (1, String::new()));
    });
}

#[test]
fn after_a_restore_a_task_waits_for_an_absent_host_until_a_user_chooses() {
    with_backup(async |operator| {
        let (old, new) = operator.hosts_of_data();
        operator.give([Command::HostOff(old), Command::Wait, Command::HostOff(new)]).await;
        operator.give([Command::RestoreCluster, Command::HostOn(old), Command::Wait]).await;
        assert!(operator.running().is_empty());
        let alarm = operator.data_alarm();
        assert!(alarm.contains(&format!("swarm node replace {}", host_name(new))), "{alarm}");
        assert!(operator.step(Action::Use(vec![format!("{}/aa", host_name(old))])).await.unwrap());
        assert_eq!(operator.running().len(), 1);
    });
}

#[test]
fn a_task_that_is_younger_than_the_backup_waits_if_a_standby_has_its_newest_data() {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().start_paused(true).build().unwrap().block_on(async {
        let mut operator = Operator::new(0).await;
        operator.give([Command::BackUpCluster, deploy_database(), Command::Wait]).await;
        let (old, new) = operator.hosts_of_data();
        operator.give([Command::HostOff(old), Command::Wait, Command::Wait]).await;
        let (_, standby) = operator.hosts_of_data();
        operator.give([Command::HostOff(new)]).await;
        operator.cluster.restore_without(&[new]);
        let (app, root) = (operator.cluster.app(), ChangeOrigin::daemon());
        nodes::remove(&app, &root, &host_name(new), NodeRemovalMode::Forced).await.unwrap();
        operator.give([Command::HostOn(old), Command::Prune, Command::Redeploy]).await;
        let (alarm, copy) = (operator.data_alarm(), format!("{}/aa", host_name(standby)));
        assert!(operator.running().is_empty());
        assert!(alarm.contains(&format!("`swarm volume use {copy}`")), "{alarm}");
        operator.perform(&Action::Use(vec![copy])).await.unwrap();
        operator.cluster.env.clock.sleep(std::time::Duration::from_secs(10)).await;
        let copies = operator.cluster.view().data().current_copies("aa");
        assert_eq!((operator.running().len(), copies[0].node()), (1, host_id(standby)));
    });
}

#[test]
fn only_a_forced_removal_ends_the_wait_for_a_former_manager() {
    with_backup(async |operator| {
        let (old, new) = operator.hosts_of_data();
        let manager = (0..HOSTS).find(|it| ![old, new].contains(it)).unwrap();
        operator.give([Command::HostOff(manager), Command::Wait]).await;
        let (cluster, name) = (&operator.cluster, host_name(manager));
        cluster.restore_without(&[manager]);
        let (app, root) = (cluster.app(), ChangeOrigin::daemon());
        let remove = |mode| nodes::remove(&app, &root, &name, mode);
        let refusal = remove(NodeRemovalMode::IfDown).await.unwrap_err().message;
        assert!(refusal.contains(&format!("`swarm node rm --force {name}`")), "{refusal}");
        assert_eq!(cluster.view().awaited_managers(), [name.clone()].into());
        remove(NodeRemovalMode::Forced).await.unwrap();
        assert!(cluster.view().awaited_managers().is_empty());
        assert!(remove(NodeRemovalMode::Forced).await.is_err(), "the host is unknown now");
    });
}

#[test]
fn a_restore_that_has_missed_nothing_neither_restarts_nor_delays_a_task() {
    with_backup(async |operator| {
        let (before, (_, standby)) = (operator.running(), operator.hosts_of_data());
        operator.give([Command::HostOff(standby), Command::RestoreCluster]).await;
        assert_eq!(operator.running(), before);
        operator.give([Command::HostOn(standby)]).await;
        assert_eq!(operator.running(), before);
        operator.give([Command::Update("db", ServiceChange::Image)]).await;
        assert_eq!((operator.running().len(), operator.data_alarm()), (1, String::new()));
        assert_ne!(operator.running(), before);
    });
}

/// One or more commands that may change which copy is current, or which hosts can tell.
fn event(random: &mut Random) -> Vec<Command> {
    let (host, row) = (random.below(HOSTS), random.below(60));
    match random.below(14) {
        0 | 1 => vec![Command::HostOff(host), Command::Wait],
        2 | 3 => vec![Command::Partition(host), Command::Wait],
        4 | 5 => vec![Command::HostOn(host)],
        6..9 => vec![Command::Move(row, host)],
        9 => vec![Command::Standby(row, host), Command::Use(random.below(60))],
        10 => vec![Command::Detach(row)],
        11 => vec![Command::Update("db", ServiceChange::Scale(random.pick(&[0, 1, 2])))],
        12 => vec![Command::Redeploy],
        _ => vec![Command::Prune],
    }
}

pub(super) fn sequence_with_restore(seed: u64) -> Vec<Command> {
    let random = &mut Random(seed);
    let mut deploy = Command::Deploy(random_stack(random));
    if random.below(2) == 0 {
        deploy = with_option(deploy, ServiceOption::Failover);
    }
    let mut commands = vec![deploy];
    // Some backups are older than the stack.
    commands.insert(usize::from(random.below(8) > 0), Command::BackUpCluster);
    commands.extend((0..2 + random.below(4)).flat_map(|_| event(random)));
    commands.push(Command::RestoreCluster);
    commands.extend((0..random.below(4)).flat_map(|_| event(random)));
    commands.extend([Command::Redeploy, Command::Prune]);
    commands
}

/// The ordinary sequence of a seed, in which hosts are also cut off while their containers go on.
fn sequence_with_partitions(seed: u64) -> Vec<Command> {
    let random = &mut Random(!seed);
    let has_failover = random.below(3) == 0;
    let mut commands = Vec::new();
    for command in sequence(seed) {
        commands.push(match command {
            Command::HostOff(host) => Command::Partition(host),
            other if has_failover => with_option(other, ServiceOption::Failover),
            other => other,
        });
        if random.below(6) == 0 {
            commands.push(Command::Partition(random.below(HOSTS)));
        }
    }
    commands
}

#[test]
fn no_task_starts_on_old_data_after_a_restore_of_the_cluster() {
    let seeds = select_seeds(RESTORE_SEEDS);
    let count = seeds.end - seeds.start;
    let rare = RARE_RESTORE_SEEDS.into_iter().filter(|_| chosen_seeds().is_none());
    let successes = check_sequences(seeds.chain(rare), sequence_with_restore);
    assert!(
        successes.get("use").unwrap_or(&0) >= &(count / 4),
        "copies are rarely chosen: {successes:?}"
    );
}

#[test]
fn no_partition_loses_data() {
    check_sequences(select_seeds(PARTITION_SEEDS), sequence_with_partitions);
}
