//! Tests which messages the alerts without a condition send about the faults of a cluster.

use swarm_domain::cluster::notification::AlertChannel;
use swarm_domain::git_source::GitSource;
use swarm_domain::stack::{DeployOutcome, DeployRecord, DeploySource, Stack};
use swarm_domain::{Cluster, Format, GitSourceId, Meta};

use super::*;
use crate::incidents::IncidentTracker;
use crate::notifications::pending_messages;

const NOTHING: [&str; 0] = [];

fn in_shop() -> Value {
    json!({"Labels": {swarm_domain::access::STACK: "shop"}})
}

impl Fixture {
    fn edit_cluster(&mut self, edit: impl FnOnce(&mut Cluster)) {
        let mut cluster = Cluster::clone(self.state.cluster.as_ref().unwrap());
        edit(&mut cluster);
        self.commit(vec![put(cluster, Precondition::Any)]);
    }

    /// Sets an alert for each stack, with the stack's name; `all` is for the whole cluster.
    fn with_alerts(mut self, names: &[&str]) -> Self {
        let alert = |name: &&str| json!({"Name": name, "Stack": name.replace("all", ""), "Webhook": "https://a.test", "For": at(30).0});
        let alerts = serde_json::from_value(names.iter().map(alert).collect()).unwrap();
        self.edit_cluster(|it| (it.format, it.spec.alerts) = (Format::NEWEST, alerts));
        self
    }

    /// Lets a new leader look for incidents for some seconds.
    fn watch(&mut self, seconds: u64) {
        let mut tracker = IncidentTracker::default();
        for second in (0..=seconds).step_by(5) {
            let log = tracker.evaluate(&HealthInputs { now: at(100 + second), ..self.facts() });
            self.edit_cluster(|it| it.notifications = log);
        }
    }

    /// Returns the messages that a new leader has after some seconds, and marks them as sent.
    fn messages(&mut self, seconds: u64) -> Vec<String> {
        self.watch(seconds);
        let (cluster, mut sent) = (self.state.cluster.clone().unwrap(), Vec::new());
        for alert in cluster.spec.alerts.iter().flatten() {
            for pending in pending_messages(&cluster, alert) {
                let items = pending.notification(&self.state, alert).items;
                let sign = if items[0].ended.is_some() { '-' } else { '+' };
                let what = if items.len() == 1 {
                    items[0].summary.clone()
                } else {
                    items.len().to_string()
                };
                sent.push(format!("{} {sign} {what}", alert.name));
                self.edit_cluster(|it| pending.mark_sent(it, at(100)));
            }
        }
        sent
    }

    fn record_deploy(&mut self, number: u64, source: DeploySource, outcome: DeployOutcome) {
        let mut stack = self
            .state
            .stack_named("shop")
            .map_or_else(|| Stack::new("shop"), |it| Stack::clone(it));
        stack.deploys.retain(|it| it.number != number);
        let finished_at = (outcome != DeployOutcome::Running).then(|| at(90 + number));
        stack.deploys.push(DeployRecord {
            outcome,
            finished_at,
            ..DeployRecord::new(number, source, at(90))
        });
        self.commit(vec![put(Object::Stack(Arc::new(stack)), Precondition::Any)]);
    }
}

#[test]
fn a_lost_host_with_forty_services_is_one_message_for_each_affected_alert() {
    let mut fixture = Fixture::new().with_alerts(&["all", "shop", "blog"]);
    (2..42).for_each(|number| fixture.deploy(number, 2, in_shop()));
    let healthy = fixture.state.clone();
    fixture.lose(2);
    (2..42).for_each(|number| fixture.replace_task(number));
    assert_eq!(fixture.messages(25), NOTHING);
    assert_eq!(fixture.messages(30), ["all + n2 is down", "shop + n2 is down"]);
    assert_eq!(fixture.messages(60), NOTHING);
    let log = std::mem::replace(&mut fixture.state, healthy)
        .cluster
        .clone()
        .unwrap()
        .notifications
        .clone();
    fixture.edit_cluster(|it| it.notifications = log);
    assert_eq!(fixture.messages(25), NOTHING);
    assert_eq!(fixture.messages(30), ["all - n2 is down", "shop - n2 is down"]);
    assert_eq!(fixture.messages(60), NOTHING);
}

#[test]
fn problems_that_begin_together_share_a_message_and_do_not_end_with_their_host() {
    let mut fixture = Fixture::new().with_alerts(&["all"]);
    for number in 2..42 {
        fixture.deploy(number, 2, json!({}));
        fixture.replace_task(number);
    }
    assert_eq!(fixture.messages(30), ["all + 40"]);
    fixture.lose(2);
    assert_eq!(fixture.messages(30), ["all + n2 is down"]);
}

#[test]
fn a_new_leader_does_not_end_an_alarm_that_has_a_delay() {
    let mut fixture = Fixture::new().with_alerts(&["all"]);
    fixture.local.backup_overdue = Some("none".to_owned());
    assert_eq!(fixture.messages(55), NOTHING);
    assert_eq!(fixture.messages(60), ["all + the cluster backup on n1 is overdue"]);
    assert_eq!(fixture.messages(55), NOTHING);
}

#[test]
fn a_problem_that_ends_before_its_delivery_is_still_reported() {
    let mut fixture = Fixture::new().with_alerts(&["all"]);
    fixture.lose(2);
    fixture.watch(30);
    fixture.edit_node(2, |it| it.status.reachability = Reachability::Reachable);
    assert_eq!(fixture.messages(30), ["all - n2 is down"]);
}

#[test]
fn a_refused_delivery_is_reported_only_through_other_alerts() {
    let mut fixture = Fixture::new().with_alerts(&["all", "shop"]);
    fixture.edit_cluster(|cluster| {
        for alert in cluster.spec.alerts.clone().unwrap() {
            cluster.record_delivery(&alert, AlertChannel::Messages, &Err("no".to_owned()), at(1));
        }
    });
    assert_eq!(fixture.messages(30), ["all + the alert shop is not delivered"]);
}

#[test]
fn each_failed_deployment_is_one_message_and_hides_no_other_fault() {
    let mut fixture = Fixture::new().with_alerts(&["shop", "blog"]);
    (2..4).for_each(|number| fixture.deploy(number, 2, in_shop()));
    fixture.commit(vec![put(
        Service { trial: ServiceVersionHealth::Failed, ..service(2, 1) },
        Precondition::Any,
    )]);
    fixture.replace_task(2);
    for number in 1..3 {
        fixture.record_deploy(number, DeploySource::CommandLine, DeployOutcome::Running);
        assert_eq!(fixture.messages(60), NOTHING);
        fixture.record_deploy(number, DeploySource::CommandLine, DeployOutcome::Failed);
        assert_eq!(
            fixture.messages(60),
            [format!("shop + deployment {number} of shop has failed")]
        );
    }
    fixture.replace_task(3);
    assert_eq!(fixture.messages(30), ["shop + web3 runs 0 of 1 task"]);
    fixture.record_deploy(3, DeploySource::CommandLine, DeployOutcome::Succeeded);
    assert_eq!(fixture.messages(0), ["shop - deployment 2 of shop has failed"]);
}

#[test]
fn a_failed_commit_is_one_message_although_it_has_a_record_and_an_alarm() {
    let mut fixture = Fixture::new().with_alerts(&["all"]);
    let finish = |fixture: &mut Fixture, digit: &str, second, error: Option<&str>| {
        let finished =
            json!({"Commit": digit.repeat(40), "At": at(second).0, "Error": error, "Output": ""});
        let source = GitSource {
            id: GitSourceId::from_bytes([7; 16]),
            meta: Meta::default(),
            stack: "shop".to_owned(),
            spec: serde_json::from_value(json!({"Url": "https://a.test/shop"})).unwrap(),
            owner: None,
            webhook_secret: None,
            status: serde_json::from_value(json!({"Finished": finished})).unwrap(),
        };
        fixture.commit(vec![put(Object::GitSource(Arc::new(source)), Precondition::Any)]);
    };
    fixture.record_deploy(
        1,
        DeploySource::Git { url: String::new(), commit: "a".repeat(40) },
        DeployOutcome::Failed,
    );
    assert_eq!(fixture.messages(0).len(), 1);
    finish(&mut fixture, "a", 95, Some("no"));
    assert_eq!(fixture.messages(60), NOTHING);
    finish(&mut fixture, "b", 96, Some("no"));
    assert_eq!(fixture.messages(60), ["all + commit bbbbbbbbbbbb of shop has failed to deploy"]);
    finish(&mut fixture, "c", 97, None);
    assert_eq!(fixture.messages(0), ["all - commit bbbbbbbbbbbb of shop has failed to deploy"]);
}

#[test]
fn an_automatic_rollback_is_reported_unless_a_deployment_covers_it() {
    let mut fixture = Fixture::new().with_alerts(&["shop"]);
    fixture.deploy(2, 2, in_shop());
    fixture.record_deploy(1, DeploySource::CommandLine, DeployOutcome::RolledBack);
    for (second, subject) in [(90, "deployment 1 of shop"), (99, "the update of web2")] {
        let (state, message) = (UpdateState::RollbackCompleted, "a task has failed".to_owned());
        let update = Some(UpdateStatus {
            state,
            message,
            target: 1,
            started_at: at(second),
            completed_at: None,
            cause: Default::default(),
        });
        fixture.commit(vec![put(Service { update, ..service(2, 1) }, Precondition::Any)]);
        assert_eq!(
            fixture.messages(60),
            [format!("shop + {subject} has failed, and was rolled back")]
        );
    }
    fixture.record_deploy(10, DeploySource::CommandLine, DeployOutcome::Failed);
    assert_eq!(fixture.messages(0), ["shop + deployment 10 of shop has failed"]);
}

/// Returns a cluster in which a deployment of `web2` has failed and was reported, while its old task serves on.
fn after_failed_deployment() -> Fixture {
    let mut fixture = Fixture::new().with_alerts(&["shop"]);
    fixture.deploy(2, 2, in_shop());
    fixture.pause_update(2);
    fixture.record_deploy(1, DeploySource::CommandLine, DeployOutcome::Failed);
    assert_eq!(fixture.messages(300), ["shop + deployment 1 of shop has failed"]);
    fixture
}

#[test]
fn each_outage_after_a_failed_deployment_is_reported() {
    let mut fixture = after_failed_deployment();
    for (old, new) in [(2, 3), (3, 4)] {
        fixture.edit_task(old, |it| {
            (it.desired, it.status.state, it.status.at) =
                (TaskState::Shutdown, TaskState::Failed, at(95));
        });
        assert_eq!(fixture.messages(30), ["shop + web2 runs 0 of 1 task"]);
        fixture.commit(vec![create(Task {
            slot: Slot::Number(1),
            ..placed(new, 2, 2, TaskState::Running)
        })]);
        assert_eq!(fixture.messages(30), ["shop - web2 runs 0 of 1 task"]);
    }
}

#[test]
fn a_failed_deployment_is_over_once_the_services_work_and_does_not_return() {
    let mut fixture = after_failed_deployment();
    let mut repairing = fixture.state.service(service_id(2)).unwrap().as_ref().clone();
    let update = repairing.update.as_mut().unwrap();
    (update.state, update.started_at) = (UpdateState::Updating, at(99));
    fixture.commit(vec![put(repairing.clone(), Precondition::Any)]);
    assert_eq!(fixture.messages(300), NOTHING);
    fixture.commit(vec![put(Service { previous: Some(2), ..service(2, 1) }, Precondition::Any)]);
    assert_eq!(fixture.messages(300), ["shop - deployment 1 of shop has failed"]);
    fixture.commit(vec![put(repairing, Precondition::Any)]);
    let log =
        IncidentTracker::default().evaluate(&HealthInputs { now: at(900), ..fixture.facts() });
    assert_eq!(log.incidents, []);
}

#[test]
fn a_running_deployment_delays_no_message_about_a_service_that_it_has_not_changed() {
    let mut fixture = Fixture::new().with_alerts(&["shop"]);
    fixture.deploy(2, 2, in_shop());
    fixture.replace_task(2);
    fixture.record_deploy(1, DeploySource::CommandLine, DeployOutcome::Running);
    assert_eq!(fixture.messages(30), ["shop + web2 runs 0 of 1 task"]);
}

#[test]
fn a_stored_variable_in_the_output_of_a_check_is_masked() {
    let mut fixture = Fixture::new().with_alerts(&["shop"]);
    let mut stack = Stack::new("shop");
    stack.variables.0 =
        [("LICENSE", "abc-123"), ("NAME", "web2")].map(|it| (it.0.into(), it.1.into())).into();
    fixture.commit(vec![put(Object::Stack(Arc::new(stack)), Precondition::Any)]);
    fixture.deploy(2, 2, in_shop());
    fixture.edit_task(2, |it| {
        (it.status.state, it.status.error) = (TaskState::Failed, "unhealthy".into());
        it.status.check_output = "abc-123 has expired".into();
    });
    fixture.watch(30);
    let incidents = &fixture.state.cluster.as_ref().unwrap().notifications.incidents;
    assert_eq!(incidents[0].findings, ["unhealthy", "web2.1 reports: ${LICENSE} has expired"]);
}
