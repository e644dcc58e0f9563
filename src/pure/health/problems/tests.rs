//! Tests of the grouping: each describes a fault of the cluster, and checks the problems of its report.

mod incidents;
mod indicators;
mod reasons;
mod reinstalled;
mod workers;

use std::sync::Arc;

use serde_json::{Value, json};
use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::versions::ServiceVersionHealth;
use swarm_domain::service::{UpdateState, UpdateStatus};
use swarm_domain::task::{CrashLoopState, Slot};
use swarm_domain::volume::ReportedVolume;
use swarm_domain::volume::claim::{StandbyCopy, VolumeExistenceCertainty};
use swarm_domain::volume::copy::{InactiveVolumeCopyKind, NonCurrentCopyMarker};
use swarm_domain::volume::failover::FailoverRecord;
use swarm_domain::{ClaimId, Node, Service, Task, TaskState, VolumeClaim};
use swarm_state::fixtures::{
    cluster_image, commit, create, node, node_id, placed, put, service, service_id, task, version,
};
use swarm_state::{Change, Object, Precondition, State};

use super::*;
use crate::tests::{at, healthy_status, managers};
use crate::{
    AlarmName, DataDiskFreeSpace, HealthReport, LocalNodeStatus, NodeLifecyclePhase, alarms,
    report, report_on_services,
};

/// Three managers, of which n1 reports and runs `web1`.
struct Fixture {
    state: State,
    local: LocalNodeStatus,
}

impl Fixture {
    fn new() -> Self {
        Self { state: managers(), local: healthy_status() }
    }

    fn commit(&mut self, changes: Vec<Change>) {
        commit(&mut self.state, changes).0.unwrap();
    }

    /// Adds the service `web<number>` with one task, which runs on a node.
    fn deploy(&mut self, number: u8, node: u8, mut spec: Value) {
        spec["Name"] = json!(format!("web{number}"));
        let version = version(number, 1, serde_json::from_value(spec).unwrap());
        let task =
            Task { slot: Slot::Number(1), ..placed(number, number, node, TaskState::Running) };
        self.commit(vec![create(service(number, 1)), create(version), create(task)]);
    }

    /// Adds `web2`, which runs on n2 with the volume `db`.
    fn with_database(labels: &Value) -> Self {
        let mut fixture = Self::new();
        let mounts = json!([{"Type": "volume", "Source": "db", "Target": "/data"}]);
        let template = json!({"ContainerSpec": {"Mounts": mounts}});
        fixture.deploy(2, 2, json!({"Labels": labels, "TaskTemplate": template}));
        fixture.claim(|_| {});
        fixture
    }

    fn claim(&mut self, edit: impl FnOnce(&mut VolumeClaim)) {
        let slot = ("web2", Slot::Number(1));
        let mut claim = VolumeClaim::new(ClaimId::from_bytes([1; 16]), slot, "db", &node(2));
        edit(&mut claim);
        let object = Object::Claim(Arc::new(claim));
        self.commit(vec![Change::Put { object, expect: Precondition::Any }]);
    }

    /// Starts an update of a service to version 2, which has paused.
    fn pause_update(&mut self, number: u8) {
        let mut spec = self.state.spec(service_id(number), 1).unwrap().spec.as_ref().clone();
        spec.task_template.container_spec.image = "new".into();
        let (state, message) = (UpdateState::Paused, "update paused".to_owned());
        let update = Some(UpdateStatus {
            state,
            message,
            target: 2,
            started_at: at(90),
            completed_at: None,
            cause: Default::default(),
        });
        let (trial, previous) = (ServiceVersionHealth::Failed, Some(1));
        let service = Service { update, trial, previous, ..service(number, 2) };
        self.commit(vec![create(version(number, 2, spec)), put(service, Precondition::Any)]);
    }

    fn edit_task(&mut self, number: u8, edit: impl FnOnce(&mut Task)) {
        let mut task = self.state.task(task(number, 1).id).unwrap().as_ref().clone();
        edit(&mut task);
        self.commit(vec![put(task, Precondition::Any)]);
    }

    fn edit_node(&mut self, number: u8, edit: impl FnOnce(&mut Node)) {
        let mut node = self.state.node(node_id(number)).unwrap().as_ref().clone();
        edit(&mut node);
        self.commit(vec![put(node, Precondition::Any)]);
    }

    fn lose(&mut self, number: u8) {
        self.edit_node(number, |node| node.status.reachability = Reachability::Unreachable);
    }

    /// Shuts down the task of a service, and adds a replacement that finds no node.
    fn replace_task(&mut self, service: u8) {
        let old = self.state.tasks_of(service_id(service)).next().unwrap().as_ref().clone();
        let mut new = Task { slot: Slot::Number(1), ..task(100 + service, service) };
        (new.status.state, new.status.error) = (TaskState::Pending, "no suitable node".into());
        let old = Task { desired: TaskState::Shutdown, ..old };
        self.commit(vec![put(old, Precondition::Any), create(new)]);
    }

    /// Adds the service `web<number>`, whose container keeps exiting on the given nodes and now runs on the last one.
    fn crash(&mut self, number: u8, nodes: [u8; 2]) {
        let spec = serde_json::from_value(json!({"Name": format!("web{number}")})).unwrap();
        let slot = Slot::Number(1);
        let mut failed = Task { slot, ..placed(number, number, nodes[0], TaskState::Failed) };
        (failed.desired, failed.status.error) = (TaskState::Shutdown, "exit 1".into());
        self.commit(vec![
            create(service(number, 1)),
            create(version(number, 1, spec)),
            create(failed),
        ]);
        let (restarts, not_before) = (CrashLoopState { count: 5, since: at(80) }, at(99));
        let next = placed(100 + number, number, nodes[1], TaskState::Running);
        self.commit(vec![create(Task { slot, restarts, not_before, ..next })]);
    }

    fn facts(&self) -> HealthInputs<'_> {
        let is_manager = self.local.phase == NodeLifecyclePhase::Manager;
        HealthInputs { now: at(100), local: &self.local, state: is_manager.then_some(&self.state) }
    }

    fn raised(&self, more: &[(AlarmName, &str)]) -> Vec<RaisedAlarm> {
        let more = more.iter().map(|(name, subject)| Alarm {
            name: *name,
            subject: (*subject).to_owned(),
            text: "its message".to_owned(),
        });
        let all = alarms(&self.facts()).into_iter().chain(more);
        all.map(|alarm| RaisedAlarm { alarm, since: at(90) }).collect()
    }

    /// Returns the report with some more alarms, and checks that each alarm is a finding of exactly one problem.
    fn report(&self, more: &[(AlarmName, &str)]) -> HealthReport {
        let raised = self.raised(more);
        let report = report(&self.facts(), &raised);
        let findings = report.problems.iter().flat_map(|problem| &problem.findings);
        let mut grouped: Vec<_> = findings.filter_map(|it| it.alarm.clone()).collect();
        let mut raised: Vec<_> = raised.into_iter().map(|it| it.alarm).collect();
        grouped.sort();
        raised.sort();
        assert_eq!(grouped, raised);
        assert_eq!(report.problems.is_empty(), report.is_healthy);
        report
    }

    fn only_problem(&self, more: &[(AlarmName, &str)]) -> Problem {
        let mut problems = self.report(more).problems;
        assert_eq!(problems.len(), 1, "{problems:#?}");
        problems.remove(0)
    }

    fn titles(&self, more: &[(AlarmName, &str)]) -> Vec<String> {
        self.report(more).problems.into_iter().map(|problem| problem.title).collect()
    }
}

fn texts(problem: &Problem) -> Vec<&str> {
    problem.findings.iter().map(|finding| finding.text.as_str()).collect()
}

/// Returns the risk and the last command of each remedy.
fn commands(problem: &Problem) -> Vec<(Risk, &str)> {
    let remedies = problem.remedies.iter();
    remedies.map(|it| (it.risk, it.text.rsplit('`').nth(1).unwrap_or_default())).collect()
}

#[test]
fn healthy_cluster_has_no_problems() {
    assert_eq!(Fixture::with_database(&json!({"swarm.once": "true"})).titles(&[]), [""; 0]);
}

#[test]
fn lost_host_is_one_problem_whose_first_remedy_is_to_start_it() {
    let mut fixture = Fixture::with_database(&json!({}));
    fixture.deploy(3, 2, json!({}));
    fixture.edit_node(3, |node| {
        let kind = InactiveVolumeCopyKind::Standby;
        let marker = Some(NonCurrentCopyMarker { kind, as_of: at(50), data_set: None });
        let standby = ReportedVolume { name: "db".into(), marker, ..ReportedVolume::default() };
        node.description.as_mut().unwrap().volumes.push(standby);
    });
    fixture.lose(2);
    fixture.replace_task(3);
    let problem = fixture.only_problem(&[]);
    assert_eq!(problem.title, "n2 is down");
    assert_eq!((problem.severity, problem.node), (Some(Severity::Critical), Some(node_id(2))));
    let expected = [
        "it is unreachable, so its tasks move to other nodes if they can; 2 of 3 managers are \
         left, and the swarm needs 2",
        "web2 waits for its volume db, which is on n2",
        "web3 runs 0 of 1 task: no suitable node",
    ];
    assert_eq!(texts(&problem), expected);
    assert!(problem.remedies[0].text.starts_with("start n2"), "{problem:?}");
    let replace = format!("swarm node replace {}", node_id(2));
    let expected = [
        (Risk::Safe, "swarm status"),
        (Risk::LosesRecentWrites, "swarm volume use n3/db"),
        (Risk::RemovesNode, &replace),
        (Risk::AbandonsData, "swarm volume detach n2/db"),
    ];
    assert_eq!(commands(&problem), expected);
    assert!(problem.remedies[1].text.starts_with("for web2, continue with "), "{problem:?}");
}

#[test]
fn lost_host_says_why_its_volume_does_not_fail_over() {
    let labels = json!({"swarm.once": "true", "swarm.failover.every": "30s"});
    let mut fixture = Fixture::with_database(&labels);
    fixture.lose(2);
    let text = fixture.only_problem(&[]).findings.remove(1).text;
    assert!(text.contains("which is on n2; it does not fail over, because "), "{text}");
    assert!(!text.contains("to recover"), "{text}");
}

#[test]
fn alarms_about_copies_and_images_belong_to_the_lost_host() {
    let mut fixture = Fixture::with_database(&json!({}));
    fixture.claim(|claim| {
        claim.standby = Some(StandbyCopy { node: node_id(3), ..StandbyCopy::default() });
        let (copied, at, from_host) = (at(80), at(90), "n3".to_owned());
        claim.last_failover =
            Some(FailoverRecord { at, from_host, copied, lost_at: at, fenced_at: None });
    });
    let image = cluster_image("shop/web", "1", &[1, 3]);
    fixture.state.cluster_images.insert(image.id(), Arc::new(image));
    let more = [(AlarmName::FailoverUnready, "n2/db"), (AlarmName::ImageSingleCopy, "")];
    assert_eq!(
        fixture.titles(&more),
        [
            "some images have only one copy",
            "the volume n2/db has failed over",
            "the volume n2/db cannot fail over"
        ]
    );
    fixture.lose(3);
    let problem = fixture.only_problem(&more);
    assert_eq!(
        (problem.title.as_str(), problem.severity),
        ("n3 is down", Some(Severity::Critical))
    );
    assert!(texts(&problem).iter().any(|it| it.starts_with("web2 is affected: the volume failed")));
}

#[test]
fn lost_host_is_not_blamed_for_a_crash_loop() {
    let mut fixture = Fixture::new();
    fixture.crash(2, [1, 3]);
    fixture.lose(3);
    let problems = fixture.report(&[]).problems;
    let shown: Vec<_> = problems.iter().map(|it| (it.title.as_str(), it.severity)).collect();
    let expected = [
        ("web2 runs 0 of 1 task", Some(Severity::Critical)),
        ("n3 is down", Some(Severity::Warning)),
    ];
    assert_eq!(shown, expected);
}

#[test]
fn host_that_has_joined_again_is_not_the_one_to_remove() {
    let mut fixture = Fixture::new();
    for number in [4, 5] {
        let description = node(4).description;
        fixture.commit(vec![create(Node { description, ..node(number) })]);
    }
    fixture.lose(5);
    let remove = format!("swarm node rm --force {}", node_id(5));
    assert_eq!(commands(&fixture.only_problem(&[]))[1], (Risk::RemovesNode, remove.as_str()));
}

#[test]
fn drained_node_is_a_problem_only_with_its_effects() {
    let mut fixture = Fixture::with_database(&json!({}));
    fixture.deploy(3, 2, json!({}));
    fixture.edit_node(3, |node| node.spec.availability = Availability::Drain);
    assert_eq!(fixture.titles(&[]), [""; 0]);
    fixture.edit_node(2, |node| node.spec.availability = Availability::Drain);
    [2, 3].into_iter().for_each(|service| fixture.replace_task(service));
    let problem = fixture.only_problem(&[]);
    assert_eq!((problem.title.as_str(), problem.findings.len()), ("n2 is drained", 2));
    let expected = [
        (Risk::Safe, "swarm node update --availability active n2"),
        (Risk::Safe, "swarm volume move n2/db NODE"),
    ];
    assert_eq!(commands(&problem), expected);
}

#[test]
fn missing_volume_lists_abandoning_it_last() {
    let mut fixture = Fixture::with_database(&json!({}));
    fixture.claim(|claim| claim.presence = VolumeExistenceCertainty::Reported);
    fixture.replace_task(2);
    let problem = fixture.only_problem(&[]);
    assert_eq!((problem.title.as_str(), problem.findings.len()), ("web2 runs 0 of 1 task", 1));
    let expected = [(Risk::Safe, ""), (Risk::AbandonsData, "swarm volume detach n2/db")];
    assert_eq!(commands(&problem), expected);
}

#[test]
fn full_disk_explains_the_failures_on_its_node_only() {
    let mut fixture = Fixture::new();
    fixture.local.data_disk = Some(DataDiskFreeSpace { path: "/var".into(), free: 0 });
    fixture.local.unfit_reasons.push("its disk is full".into());
    fixture.crash(2, [1, 1]);
    fixture.crash(3, [2, 1]);
    assert_eq!(fixture.titles(&[]), ["n1 has a full disk", "web3 is in a crash loop"]);
    let problem = fixture.report(&[]).problems.remove(0);
    assert_eq!(problem.findings.len(), 3, "{problem:?}");
    assert_eq!(problem.findings[2].service.as_deref(), Some("web2"));
}

#[test]
fn node_without_an_engine_explains_its_tasks() {
    let mut fixture = Fixture::new();
    fixture.deploy(2, 2, json!({}));
    fixture.edit_node(2, |node| node.description.as_mut().unwrap().degraded = "no engine".into());
    fixture.replace_task(2);
    let problem = fixture.only_problem(&[]);
    assert_eq!(problem.title, "n2 is degraded");
    assert_eq!(texts(&problem)[1], "web2 runs 0 of 1 task: no suitable node");
}

#[test]
fn symptoms_of_one_service_are_one_problem_and_other_alarms_are_their_own() {
    let mut fixture = Fixture::new();
    fixture.replace_task(1);
    let more = [
        (AlarmName::ImageVolume, "web1"),
        (AlarmName::GitUnreachable, ""),
        (AlarmName::NodeReturned, "n2"),
    ];
    let problems = fixture.report(&more).problems;
    assert_eq!(problems.len(), 3, "{problems:#?}");
    assert_eq!(problems[0].title, "web1 runs 0 of 1 task");
    assert_eq!(texts(&problems[0]), ["its message", "no suitable node"]);
    assert_eq!(commands(&problems[0]), [(Risk::Safe, "swarm service explain web1")]);
    assert_eq!(problems[2].title, "n2 has returned with an expired certificate");
    assert_eq!(texts(&problems[2]), ["its message"]);
}

#[test]
fn every_kind_of_alarm_is_shown_whatever_its_subject() {
    let fixture = Fixture::with_database(&json!({}));
    for subject in ["", "n2", "web2", "n2/db", "unknown"] {
        let all: Vec<_> = AlarmName::ALL.iter().map(|name| (*name, subject)).collect();
        assert!(!fixture.report(&all).problems.is_empty());
    }
}

#[test]
fn services_without_alarms_are_limited_in_each_list() {
    let mut fixture = Fixture::new();
    for number in 2..=26 {
        fixture.deploy(number, 2 + number % 2, json!({}));
        fixture.replace_task(number);
    }
    fixture.lose(2);
    let report = fixture.report(&[]);
    assert_eq!((report.problems[0].findings.len(), report.problems[0].omitted_services), (11, 3));
    assert_eq!((report.problems.len(), report.omitted_problems), (11, 2));
    assert_eq!(report.cluster.unwrap().behind.len(), 10);
}

#[test]
fn report_on_some_services_names_no_others_and_no_alarms_of_nodes() {
    let mut fixture = Fixture::with_database(&json!({}));
    fixture.deploy(3, 2, json!({"Labels": {"swarm.once": "true"}}));
    fixture.deploy(4, 1, json!({"Labels": {"swarm.once": "true"}}));
    fixture.local.data_disk = Some(DataDiskFreeSpace { path: "/var".into(), free: 0 });
    fixture.replace_task(1);
    fixture.lose(2);
    fixture.lose(3);
    let sees = |service| [service_id(1), service_id(2)].contains(&service);
    let mut raised = fixture.raised(&[]);
    raised.retain(|it| it.alarm.service(&fixture.state).is_some_and(sees));
    let report = report_on_services(&fixture.facts(), &raised, &sees);
    let titles: Vec<_> = report.problems.iter().map(|it| it.title.as_str()).collect();
    assert_eq!(titles, ["n2 is down", "web1 runs 0 of 1 task"]);
    let shown = format!("{report:?}");
    for hidden in ["web3", "web4", "n3", "disk", "swarm node"] {
        assert!(!shown.contains(hidden), "{hidden}: {shown}");
    }
}

#[test]
fn lost_quorum_comes_first_and_names_the_services_that_stop() {
    let mut fixture = Fixture::with_database(&json!({"swarm.once": "true"}));
    fixture.lose(3);
    (fixture.local.has_leader, fixture.local.is_connected) = (Some(false), Some(false));
    assert_eq!(fixture.titles(&[]), ["the swarm does not have a leader", "n3 is down"]);
    let report = fixture.report(&[]);
    let [quorum, host] = &report.problems[..] else { panic!("two problems") };
    let stops = "no leader for 20 s stops the tasks that must never run twice, until there is one \
                 again: web2; other containers";
    assert!(
        texts(quorum)[1].contains(stops) && texts(quorum)[2].contains("last known"),
        "{quorum:?}"
    );
    assert!(quorum.findings[2].alarm.as_ref().unwrap().text.contains(stops));
    assert_eq!(commands(quorum), [(Risk::Safe, ""), (Risk::LosesRecentWrites, "swarm recover")]);
    assert!(!texts(host)[0].contains("managers are left"), "{host:?}");
    assert_eq!(report.cluster.unwrap().self_fencing.running, 1);
}

#[test]
fn disconnected_worker_names_its_own_tasks_that_stop() {
    let mut fixture = Fixture::new();
    let local = &mut fixture.local;
    (local.phase, local.has_leader) = (NodeLifecyclePhase::Worker, None);
    local.is_connected = Some(false);
    assert!(texts(&fixture.only_problem(&[]))[0].contains("; containers and DNS keep working;"));
    fixture.local.self_fencing.services.insert("db".to_owned());
    let problem = fixture.only_problem(&[]);
    assert_eq!(problem.title, "n1 reaches no manager");
    assert!(texts(&problem)[0].contains("until there is one again: db; other containers"));
}
