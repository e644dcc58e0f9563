//! Tests of the label table.

use serde_json::{Value, json};

use super::*;
use crate::service::mode::Mode;
use crate::service::versions::TaskSpecDifference;
use crate::{Service, ServiceId, Timestamp};

fn service(labels: &Value) -> ServiceSpec {
    serde_json::from_value(json!({"Name": "web", "Labels": labels})).unwrap()
}

#[test]
fn every_label_belongs_to_the_family_that_declares_it() {
    for family in LabelFamily::all() {
        for label in family.labels() {
            assert_eq!(LabelFamily::of(label.key), Some(family), "{}", label.key);
        }
    }
    assert!(LabelFamily::all().map(LabelFamily::name).is_sorted());
    for key in ["swarm.routes", "swarm.", "swarm", "traefik.enable"] {
        assert_eq!(LabelFamily::of(key), None, "{key}");
    }
}

#[test]
fn deployers_set_only_known_unprivileged_labels_on_their_targets() {
    assert!(deployer_may_set("team", LabelTarget::Container));
    assert!(deployer_may_set(ROUTE_PORT, LabelTarget::Service));
    assert!(deployer_may_set(DATA, LabelTarget::Volume));
    assert!(!deployer_may_set(DATA, LabelTarget::Container));
    assert!(!deployer_may_set(BACKUP_TO, LabelTarget::Volume));
    for key in [API, PRIORITY, TOLERATE, FRONT, SHARED, "swarm.future"] {
        assert!(!deployer_may_set(key, LabelTarget::Service), "{key}");
    }
}

/// `state::access` refuses all `swarm.*` labels on these objects without asking the table.
#[test]
fn deployers_set_no_labels_on_networks_secrets_and_configs() {
    for target in [LabelTarget::Network, LabelTarget::Secret, LabelTarget::Config] {
        assert!(LabelFamily::all().all(|family| !deployer_may_set(family.name(), target)));
    }
}

fn created(spec: &ServiceSpec) -> Service {
    Service::create(ServiceId::from_bytes([1; 16]), spec.clone()).0
}

#[test]
fn an_upgrade_does_not_replace_tasks_whose_api_role_was_changed_earlier() {
    let (operator, viewer) = (service(&json!({API: "operator"})), service(&json!({API: "viewer"})));
    assert_eq!(TaskSpecDifference::between(&operator, &viewer), TaskSpecDifference::Same);
    assert_eq!(TaskSpecDifference::after_update(&operator, &viewer), TaskSpecDifference::Different);
    // A rollback between such versions is a request of the user, and does replace them.
    let versions = (&viewer.into(), &operator);
    let (_, restored) = created(&operator).rolled_back(versions, Timestamp(1), String::new());
    assert_eq!(
        TaskSpecDifference::between(&operator, &restored.spec),
        TaskSpecDifference::Different
    );
}

#[test]
fn a_rollback_of_the_api_role_keeps_the_tasks_that_were_not_replaced_yet() {
    let viewer = service(&json!({API: "viewer"}));
    let (updated, operator) =
        created(&viewer).with_spec(service(&json!({API: "operator"})), &viewer);
    let versions = (&viewer.clone().into(), &*operator.spec);
    let (rolled_back, restored) = updated.rolled_back(versions, Timestamp(1), String::new());
    assert_eq!(TaskSpecDifference::between(&viewer, &restored.spec), TaskSpecDifference::Same);
    assert_eq!(
        TaskSpecDifference::between(&operator.spec, &restored.spec),
        TaskSpecDifference::Different
    );
    let (_, without) = rolled_back.with_spec(service(&json!({})), &restored.spec);
    for earlier in [&viewer, &*operator.spec] {
        assert_eq!(
            TaskSpecDifference::between(earlier, &without.spec),
            TaskSpecDifference::Different
        );
    }
}

#[test]
fn changing_the_api_role_does_not_start_a_cron_job() {
    let cron_job = |role: &str| ServiceSpec {
        mode: Mode::GlobalJob {},
        ..service(&json!({API: role, SCHEDULE: "@daily"}))
    };
    let before = created(&cron_job("operator"));
    let (after, _) = before.with_spec(cron_job("viewer"), &cron_job("operator"));
    assert_eq!(after.job, before.job);
}

#[test]
fn the_nearest_label_is_suggested() {
    for (given, expected) in [
        ("swarm.onse", Some(ONCE)),
        ("swarm.placment", Some(PLACEMENT)),
        ("swarm.routes", Some(ROUTE)),
        ("swarm.prob.startup.delay", Some("swarm.probe.startup.delay")),
        ("swarm.backup.postt", Some("swarm.backup.post")),
        ("swarm.colour", None),
        (ONCE, None),
    ] {
        assert_eq!(suggestion(given).as_deref(), expected, "{given}");
    }
}

#[test]
fn unknown_and_misplaced_labels_cause_warnings() {
    let volume_labels = json!({"swarm.backup.schedul": "@daily", DATA: "free"});
    let container = json!({
        "Labels": {ONCE: "true", "team": "a"},
        "Mounts": [{"Source": "data", "Target": "/d", "VolumeOptions": {"Labels": volume_labels}}],
    });
    let mut spec = service(&json!({
        "swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@daily", "swarm.cronjob.skip-running": "true",
        "swarm.cronjob.replicas": "1", "swarm.autoscaler": "true", "swarm.autoscaler.maximum": "4",
        "swarm.route.header.X-A": "b", "swarm.probe.liveness.delay": "1s",
        "swarm.probe.liveness.successes": "1",
    }));
    spec.task_template.container_spec = serde_json::from_value(container).unwrap();
    expect_test::expect![[r"
        service web: the label swarm.backup.schedul is unknown and has no effect: did you mean swarm.backup.schedule?
        service web: the label swarm.once has no effect on a container: set it on the service (in a stack file, below deploy.labels)"]]
    .assert_eq(&Vec::from_iter(spec.label_warnings()).join("\n"));
}
