//! Tests that a report has every reason of a service, under a title that names what is wrong.

use super::*;

#[test]
fn a_paused_update_hides_no_reason_for_missing_tasks() {
    let mut fixture = Fixture::new();
    fixture.deploy(2, 2, json!({"Mode": {"Replicated": {"Replicas": 2}}}));
    fixture.replace_task(2);
    let mut rejected = Task { slot: Slot::Number(2), ..placed(50, 2, 2, TaskState::Rejected) };
    rejected.status.error = "no such image".into();
    fixture.commit(vec![create(rejected)]);
    fixture.pause_update(2);
    let problem = fixture.only_problem(&[]);
    let beginnings =
        Vec::from_iter(texts(&problem).into_iter().map(|it| it.split(':').next().unwrap()));
    assert_eq!(beginnings, ["no suitable node", "no such image", "update paused"]);
}

#[test]
fn a_lost_volume_does_not_hide_a_paused_update() {
    let mut fixture = Fixture::with_database(&json!({}));
    fixture.pause_update(2);
    assert_eq!(fixture.titles(&[]), ["the update of web2 is stuck"]);
    fixture.lose(2);
    let problem = fixture.only_problem(&[]);
    let [_, volume, update] = texts(&problem)[..] else { panic!("{problem:#?}") };
    assert!(volume.starts_with("web2 waits for its volume db"), "{volume}");
    assert!(update.starts_with("web2 runs 0 of 1 task: update paused"), "{update}");
}

#[test]
fn an_alarm_is_headed_by_its_own_subject() {
    let mounts = json!([{"Type": "volume", "Source": "db", "Target": "/data"}]);
    let mut fixture = Fixture::new();
    for (number, condition) in [(2, "none"), (3, "any")] {
        let template =
            json!({"ContainerSpec": {"Mounts": mounts}, "RestartPolicy": {"Condition": condition}});
        fixture.deploy(number, 2, json!({"TaskTemplate": template}));
    }
    let backup = fixture.only_problem(&[(AlarmName::VolumeBackup, "n2/db")]);
    assert_eq!(backup.title, "the volume n2/db is not backed up");
    assert_eq!(backup.findings[0].service.as_deref(), Some("web3"), "not the migration");
    assert_eq!(fixture.titles(&[(AlarmName::JobFailed, "web2")]), ["the cron job web2 has failed"]);
    let more = [(AlarmName::ImageVolume, "web3"), (AlarmName::RouteUnreachable, "web3")];
    assert_eq!(fixture.titles(&more), ["the reverse proxy does not reach web3"]);
}
