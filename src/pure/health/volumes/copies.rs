//! Alarms for data whose scheduled backup or standby copy is missing or old, or whose backup cannot be restored.

use std::time::Duration;

use swarm_domain::backup::name::BackupName;
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::volume::{BackupState, short_duration, volume_name};
use swarm_domain::{Node, Task, TaskState, Timestamp};
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName};
use crate::facts::name_of;

/// Returns one alarm for each volume without a recent backup, and one for each volume whose standby copy on another node
/// is out of date.
pub(crate) fn alarms(state: &State, now: Timestamp, zones: &TimeZoneDatabase) -> Vec<Alarm> {
    let with_backups = state.specs.values().filter(|it| BackupPlan::all(&it.spec).next().is_some());
    let mut services: Vec<_> = with_backups.map(|version| version.service).collect();
    services.dedup();
    let tasks = services.into_iter().flat_map(|service| state.tasks_of(service));
    let running = tasks.filter(|it| it.status.state == TaskState::Running);
    let mut found: Vec<_> = running.flat_map(|task| of_task(state, task, now, zones)).collect();
    for alarm in state.nodes.values().flat_map(|node| failed_restore_tests(state, node)) {
        match found.iter_mut().find(|it| it.subject == alarm.subject) {
            Some(same) => same.text = format!("{}; also, {}", same.text, alarm.text),
            None => found.push(alarm),
        }
    }
    for claim in state.claims.values().filter(|it| !it.detached) {
        let Some(copy) = claim.standby.as_ref().filter(|it| !it.is_for_failover) else { continue };
        let (volume, age) = (&claim.volume, describe_time(copy.copied));
        let text = match state.node(copy.node) {
            None => format!(
                "the node with its standby copy is not in the swarm any more: `swarm volume \
                 copy --every {} {} NODE` chooses another node",
                short_duration(Duration::from_secs(copy.every)),
                state.volume_reference(claim.node, volume)
            ),
            Some(node) if copy.is_stale(now) => {
                let why =
                    if copy.error.is_empty() { "copying takes too long" } else { &copy.error };
                format!(
                    "the standby copy on {} is {age}: {why}; the copy will be retried",
                    name_of(node)
                )
            }
            Some(_) => continue,
        };
        let subject = format!("{}/{volume}", claim.host);
        found.push(Alarm { name: AlarmName::CopyOld, subject, text });
    }
    found
}

fn of_task(state: &State, task: &Task, now: Timestamp, zones: &TimeZoneDatabase) -> Vec<Alarm> {
    let Some(version) = state.assigned_version(task) else { return Vec::new() };
    let Some(node) = task.node.and_then(|id| state.node(id)) else { return Vec::new() };
    let plans = BackupPlan::all(&version.spec).filter_map(|(source, plan)| {
        let volume = volume_name(source, &version.spec.name, task.slot)?;
        let held = node.volumes().iter().find(|it| it.name == volume);
        let BackupState { last, error } = held.map(|it| it.backup.clone()).unwrap_or_default();
        let used = state.claims_on(node.id, &volume).map(|it| it.since).min();
        let text = if !error.is_empty() {
            format!(
                "the backup failed on {}: {error}; it is retried every 5 minutes",
                name_of(node)
            )
        } else {
            let due = plan.overdue(last, used.unwrap_or(task.meta.created_at), now, zones)?;
            format!(
                "the backup due at {} was not made, and the last one is {}; see the daemon's \
                 log on {}",
                due.brief(),
                describe_time(last),
                name_of(node)
            )
        };
        let subject = format!("{}/{volume}", name_of(node));
        Some(Alarm { name: AlarmName::VolumeBackup, subject, text })
    });
    plans.collect()
}

/// Returns an alarm for each volume in use whose newest tested backup could not be restored.
fn failed_restore_tests<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = Alarm> + 'a {
    node.volumes().iter().filter_map(move |held| {
        let (error, volume) = (held.restore_tests.failure()?, &held.name);
        // The volume may have been removed and created again, or have got other data.
        let data_set = state.data().claimed_copy(node.id, volume).and_then(|it| it.data_set());
        BackupName::parse(volume, &held.restore_tests.backup).filter(|it| it.data_set == data_set)?;
        let mut plans = Vec::new();
        for task in state.tasks_on(node.id).filter(|it| it.is_live()) {
            let Some(version) = state.assigned_version(task) else { continue };
            plans.extend(version.spec.mounts_of_volume(volume, task.slot).map(|it| BackupPlan::from_labels(it).unwrap_or_default()));
        }
        if plans.is_empty() || !plans.iter().all(BackupPlan::tests_restores) {
            return None;
        }
        let text = format!(
            "its backup {} failed a restore test: {error}; remove the cause and back it up again, or turn the tests \
             off with the label swarm.backup.verify=false",
            held.restore_tests.backup
        );
        Some(Alarm { name: AlarmName::VolumeBackup, subject: format!("{}/{volume}", name_of(node)), text })
    })
}

fn describe_time(at: Timestamp) -> String {
    if at == Timestamp::default() { "missing".to_owned() } else { format!("from {}", at.brief()) }
}

#[cfg(test)]
mod tests {
    use swarm_domain::ServiceSpec;
    use swarm_domain::node::Description;
    use swarm_domain::volume::ReportedVolume;
    use swarm_state::fixtures::{commit, create, node, placed, small, version};
    use swarm_state::{Change, Precondition};

    use super::*;

    #[test]
    fn failed_or_overdue_backup_raises_an_alarm_with_the_reason() {
        let mut state = small();
        let labels = serde_json::json!({
            "swarm.backup.schedule": "0 3 * * *", "swarm.backup.to": "/backup",
        });
        let spec: ServiceSpec = serde_json::from_value(serde_json::json!({
            "Name": "web1",
            "TaskTemplate": {"ContainerSpec": {"Mounts": [{
                "Type": "volume", "Source": "db", "Target": "/data",
                "VolumeOptions": {"Labels": labels},
            }]}},
        }))
        .unwrap();
        let task = Task { spec: 2, ..placed(1, 1, 1, TaskState::Running) };
        commit(&mut state, vec![create(version(1, 2, spec)), create(task)]).0.unwrap();
        let day = 86_400 * 1_000_000_000;
        let mut said = |last: u64, error: &str, now: u64| {
            let backup = BackupState { last: Timestamp(last), error: error.to_owned() };
            let volume =
                ReportedVolume { name: "db".to_owned(), backup, ..ReportedVolume::default() };
            let volumes = vec![volume];
            let mut node = node(1);
            node.description = Some(Description { volumes, ..Description::default() });
            let object = node.into();
            commit(&mut state, vec![Change::Put { object, expect: Precondition::Any }]).0.unwrap();
            let found = alarms(&state, Timestamp(now), &TimeZoneDatabase::default()).into_iter();
            found.map(|it| (it.name, it.text)).collect::<Vec<_>>()
        };
        assert_eq!(said(20_000 * day, "", 20_000 * day + day / 2).len(), 1, "since three o'clock");
        assert_eq!(said(20_000 * day + day / 4, "", 20_000 * day + day / 2), []);
        let failed = said(20_000 * day + day / 4, "the disk is full", 20_000 * day + day / 2);
        assert!(failed[0].0 == AlarmName::VolumeBackup && failed[0].1.contains("the disk is full"));
        let host = name_of(state.node(node(1).id).unwrap());
        assert!(failed[0].1.contains(&format!("failed on {host}:")), "{failed:?}");
    }
}
