//! A service whose mount changes in every way, amid failed updates, rollbacks and removals. Each change that takes it off
//! its data must give a warning, and an alarm that lasts until the service returns or a user confirms the change.

use std::time::Duration;

use serde_json::{Value, json};
use swarm_app::{ChangeOrigin, services};
use swarm_domain::ServiceSpec;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::labels::DATA_UNMOUNTED;
use swarm_health::AlarmName;

use super::Operator;
use super::action::Action;
use super::commands::{Command, Random, ServiceChange};

const SEEDS: std::ops::Range<u64> = 0..25;
const COMMANDS_PER_SEED: usize = 12;

fn volume(source: &str) -> Value {
    json!({"Type": "volume", "Source": source, "Target": "/d"})
}

fn bind(source: &str) -> Value {
    json!({"Type": "bind", "Source": source, "Target": "/d"})
}

fn random_mounts(random: &mut Random) -> Value {
    let mut mount = match random.below(8) {
        0 => return json!([]),
        1 => json!({"Type": "tmpfs", "Target": "/d"}),
        2 | 3 => bind(random.pick(&["/srv/one", "/srv/two"])),
        4 => json!({"Source": "first", "Target": "/d", "VolumeOptions": {"Subpath": "part"}}),
        _ => volume(random.pick(&["first", "second"])),
    };
    mount["Target"] = random.pick(&["/d", "/d", "/d", "/e"]).into();
    json!([mount])
}

fn db(image: &str, mounts: &Value) -> ServiceSpec {
    let mut spec: ServiceSpec = serde_json::from_value(json!({
        "Name": "db",
        "Mode": {"Replicated": {"Replicas": 1}},
        "TaskTemplate": {"ContainerSpec": {"Image": image, "Mounts": mounts}},
        "UpdateConfig": {"Parallelism": 1, "FailureAction": "rollback", "Monitor": 1_000_000_000},
    }))
    .unwrap();
    spec.fill_in();
    spec
}

/// The part of a message that names the data, without the commands.
fn facts(message: &str) -> &str {
    message.split_once(": the data").map_or(message, |it| it.0)
}

impl Operator {
    async fn deploy_and_settle(&self, spec: ServiceSpec) -> String {
        let warnings = self.put_with_warnings(spec).await.unwrap();
        self.settle().await.unwrap();
        warnings.join("\n")
    }

    /// Rolls `db` back if it has a previous spec, and returns the warnings.
    async fn roll_back_db(&self) -> String {
        let app = self.cluster.app();
        let revision = self.cluster.view().service_named("db").unwrap().meta.spec_revision;
        let target = services::read_for_update(&app, "db", revision).await.unwrap();
        let warnings = services::roll_back_at_revision(
            &app,
            &ChangeOrigin::daemon(),
            &target,
            services::CanaryAfterRollback::Removed,
        )
        .await
        .map(|it| it.warnings);
        self.settle().await.unwrap();
        warnings.unwrap_or_default().join("\n")
    }

    /// The text of the alarms about unmounted data; empty if there are none.
    fn unmounted_alarm(&self) -> String {
        let alarms = self.all_alarms(&self.cluster.view()).into_iter();
        alarms.filter(|it| it.name == AlarmName::DataUnmounted).map(|it| it.text).collect()
    }

    /// Gives the command by which the alarm says that the change is confirmed.
    async fn confirm_unmounted_data(&self) {
        let (alarm, mut spec) = (self.unmounted_alarm(), self.spec("db").unwrap());
        let Some((_, label)) = alarm.split_once("--label-add ") else { return };
        let (key, value) =
            label.strip_suffix(" db`").unwrap().trim_matches('\'').split_once('=').unwrap();
        spec.labels.insert(key.to_owned(), value.to_owned());
        let running = self.running();
        assert_eq!(self.deploy_and_settle(spec).await, "");
        assert_eq!((self.unmounted_alarm(), self.running()), (String::new(), running));
    }

    fn data_mount(&self) -> Option<Mount> {
        let mounts = self.spec("db").unwrap().task_template.container_spec.mounts;
        mounts.into_iter().find(|it| it.kind != MountKind::Tmpfs)
    }
}

async fn play(seed: u64) -> usize {
    let (mut operator, random) = (Operator::new(seed).await, &mut Random(seed));
    operator.deploy_and_settle(db("app:1", &json!([volume("first")]))).await;
    // The mounts that the alarm must name. One without a target was lost in a removal, and any mount of it will do.
    let (mut owed, mut count) = (Vec::<Mount>::new(), 0);
    for index in 0..COMMANDS_PER_SEED {
        let (before, view) = (operator.data_mount(), operator.cluster.view());
        let named = view.unmounted_data(view.service_named("db").unwrap());
        let (command, mounts) = (random.below(10), random_mounts(random));
        let mut warnings = String::new();
        match command {
            0 => warnings = operator.roll_back_db().await,
            1 => drop(operator.deploy_and_settle(db("missing", &mounts)).await),
            2 => {
                operator.confirm_unmounted_data().await;
                owed.clear();
            }
            3 => {
                let others = [Command::LeaderChange, Command::Update("db", ServiceChange::Image)];
                operator.step(Action::Plain(others[index % 2].clone())).await.unwrap();
            }
            4 => {
                operator.step(Action::Plain(Command::RemoveStack)).await.unwrap();
                warnings = operator.deploy_and_settle(db("app:1", &mounts)).await;
            }
            _ => warnings = operator.deploy_and_settle(db("app:1", &mounts)).await,
        }
        let (now, alarm) = (operator.data_mount(), operator.unmounted_alarm());
        let context = format!("seed {seed}, command {index} ({command}): {before:?} to {now:?}");
        let is_return =
            now.iter().any(|now| named.iter().any(|it| it.location.source == now.source));
        let is_new = command == 4 || !is_return;
        let mut left: Vec<_> =
            before.filter(|it| is_new && Some(it) != now.as_ref()).into_iter().collect();
        if command == 4 {
            for mount in owed.iter_mut().chain(&mut left) {
                mount.target.clear();
            }
        }
        let label = operator.spec("db").unwrap().labels.remove(DATA_UNMOUNTED).unwrap_or_default();
        let is_owed = |it: &Mount| {
            let is_back =
                |now: &Mount| it == now || it.target.is_empty() && it.source == now.source;
            let can_be_known = it.kind == MountKind::Volume || !it.target.is_empty();
            can_be_known && !now.iter().any(is_back) && !label.contains(&it.source)
        };
        left.retain(is_owed);
        for mount in &left {
            assert!(facts(&warnings).contains(&mount.source), "{context}: {warnings}");
            count += 1;
        }
        owed.extend(left);
        owed.retain(is_owed);
        for mount in &owed {
            assert!(facts(&alarm).contains(&mount.source), "{context}: {mount:?}: {alarm}");
        }
    }
    operator.confirm_unmounted_data().await;
    count
}

#[tokio::test(start_paused = true)]
async fn no_change_of_a_mount_takes_a_service_off_its_data_silently() {
    let mut count = 0;
    for seed in SEEDS {
        count += Box::pin(play(seed)).await;
    }
    assert!(count >= 50, "only {count} changes have unmounted data");
}

#[tokio::test(start_paused = true)]
async fn the_alarm_names_the_volume_until_the_service_returns_to_it() {
    let operator = Operator::new(0).await;
    let on_host = db("app:1", &json!([bind("/srv/data")]));
    operator.deploy_and_settle(db("app:1", &json!([volume("data")]))).await;
    let host = operator.cluster.view().claims.values().next().unwrap().host.clone();
    let expected = format!(
        "db no longer mounts the volume data of {host} at /d, where it now has the host path \
         /srv/data: the data is still there; to return to it, run `swarm service rollback db`; if \
         the change is intended, run `swarm service update --label-add \
         swarm.data.unmounted=data:/d db`"
    );
    for _ in 0..2 {
        assert_eq!(operator.deploy_and_settle(on_host.clone()).await, expected);
        assert_eq!(operator.unmounted_alarm(), expected);
    }
    assert_eq!(
        operator.roll_back_db().await,
        "db has the volume data at /d instead of the host path /srv/data, whose files stay where they are"
    );
    assert_eq!(operator.unmounted_alarm(), "");

    operator.deploy_and_settle(on_host).await;
    let detach = Action::Detach(host[1..].parse::<usize>().unwrap() - 1, "data".to_owned());
    operator.perform(&detach).await.unwrap();
    assert_eq!(operator.unmounted_alarm(), "");
}

#[tokio::test(start_paused = true)]
async fn a_canary_on_other_data_has_the_alarm_until_it_ends() {
    let operator = Operator::new(0).await;
    operator.deploy_and_settle(db("app:1", &json!([volume("data")]))).await;
    let canary = db("app:2", &json!([volume("other")])).into_managed_canary(10, 1);
    let warnings = operator.deploy_and_settle(canary).await;
    assert!(warnings.starts_with("db-canary no longer mounts the volume data"), "{warnings}");
    assert!(operator.unmounted_alarm().contains("`swarm service update --canary back db`"));
    operator.call_plain(&Command::Canary("db")).await.unwrap();
    assert_eq!(operator.unmounted_alarm(), "");
}

#[tokio::test(start_paused = true)]
async fn a_path_that_no_container_has_used_is_corrected_without_a_warning() {
    let operator = Operator::new(0).await;
    operator.put(db("missing", &json!([bind("/srv/typo")]))).await.unwrap();
    operator.cluster.env.clock.sleep(Duration::from_secs(5)).await;
    assert_eq!(operator.deploy_and_settle(db("app:1", &json!([bind("/srv/data")]))).await, "");
    assert_eq!(operator.unmounted_alarm(), "");
}
