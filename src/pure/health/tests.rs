//! Tests of the alarms and reports that follow from given health inputs.

use std::net::SocketAddr;

use swarm_domain::cluster::{CertificateAuthority, RootRotation, TrustBundle};
use swarm_domain::node::{ManagerStatus, Membership, Reachability, Role};
use swarm_domain::secret::Sensitive;
use swarm_domain::service::policy::{RestartCondition, RestartPolicy};
use swarm_domain::service::progress::ReplicaCounts;
use swarm_domain::service::{Mode, TaskTemplate, UpdateState, UpdateStatus};
use swarm_domain::{
    Cluster, Format, Node, RaftId, Service, ServiceSpec, Task, TaskState, TaskStatus, Timestamp,
};
use swarm_state::fixtures::{
    commit, node, node_id, placed, put, service, service_id, small, task, version,
};
use swarm_state::{Precondition, State};

use super::report::{DataFormatUpgrade, DataFormatUpgradeBlocker};
use super::services::reasons::{Reason, ReasonKind};
use super::services::service_health;
use super::*;

pub(crate) fn at(seconds: u64) -> Timestamp {
    Timestamp(seconds * 1_000_000_000)
}

pub(crate) fn healthy_status() -> LocalNodeStatus {
    LocalNodeStatus {
        node: Some(node_id(1)),
        name: "n1".into(),
        phase: NodeLifecyclePhase::Manager,
        has_leader: Some(true),
        is_connected: Some(true),
        log_disk: Some(RaftLogDiskSpace { free: 1 << 40, write_error: None }),
        certificate: Some(CertificateValidity { from: at(0), until: at(1_000) }),
        ..LocalNodeStatus::default()
    }
}

pub(crate) fn voter(number: u8) -> Node {
    let mut voter = node(number);
    voter.spec.role = Role::Manager;
    voter.manager = Some(ManagerStatus {
        raft_id: RaftId(u64::from(number)),
        addr: SocketAddr::from(([192, 0, 2, number], 2377)),
        membership: Membership::Voter,
        silent: false,
    });
    voter
}

/// A state with three managers and one service with one running task.
pub(crate) fn managers() -> State {
    let mut state = small();
    let mut changes: Vec<_> = (1..=3).map(|number| put(voter(number), Precondition::Any)).collect();
    changes.push(put(placed(1, 1, 1, TaskState::Running), Precondition::Any));
    commit(&mut state, changes).0.unwrap();
    state
}

fn change(state: &mut State, node: Node) {
    commit(state, vec![put(node, Precondition::Any)]).0.unwrap();
}

fn found(local: &LocalNodeStatus, state: Option<&State>) -> Vec<(&'static str, String)> {
    let facts = HealthInputs { now: at(100), local, state };
    alarms(&facts).into_iter().map(|alarm| (alarm.name.as_str(), alarm.subject)).collect()
}

fn pair(name: &'static str, subject: &str) -> (&'static str, String) {
    (name, subject.to_owned())
}

#[test]
fn healthy_cluster_raises_no_alarm() {
    let (local, state) = (healthy_status(), managers());
    assert_eq!(found(&local, Some(&state)), []);
    let facts = HealthInputs { now: at(100), local: &local, state: Some(&state) };
    let report = report(&facts, &[]);
    assert!(report.is_healthy, "{report:?}");
    let census = report.cluster.unwrap();
    assert_eq!((census.managers, census.managers_reachable, census.quorum), (3, 3, 2));
    assert_eq!((census.nodes, census.ready), (3, 3));
    assert_eq!((census.services, census.wanted, census.running), (1, 1, 1));
}

#[test]
fn a_task_whose_container_ended_with_its_engine_does_not_count_as_running() {
    let (local, mut state) = (healthy_status(), managers());
    let mut vanished = placed(1, 1, 1, TaskState::Running);
    vanished.status.error = swarm_domain::TaskCondition::Vanished.to_string();
    commit(&mut state, vec![put(vanished, Precondition::Any)]).0.unwrap();
    let facts = HealthInputs { now: at(100), local: &local, state: Some(&state) };
    let counts = report(&facts, &[]).cluster.unwrap();
    assert_eq!((counts.wanted, counts.running), (1, 0));
}

#[test]
fn every_local_problem_raises_its_alarm() {
    let of = |change: &dyn Fn(&mut LocalNodeStatus)| {
        let mut local = healthy_status();
        change(&mut local);
        found(&local, None)
    };
    let one =
        |name, change: &dyn Fn(&mut LocalNodeStatus)| assert_eq!(of(change), [pair(name, "n1")]);
    one("node-broken", &|it| it.phase = NodeLifecyclePhase::Broken);
    one("manager-locked", &|it| it.phase = NodeLifecyclePhase::Locked);
    one("no-quorum", &|it| it.has_leader = Some(false));
    one("no-session", &|it| it.is_connected = Some(false));
    one("node-degraded", &|it| it.degraded = "no engine".into());
    one("manager-unfit", &|it| it.unfit_reasons.push("the disk does not answer".into()));
    one("clock-stepped", &|it| it.has_clock_stepped = true);
    one("state-outdated", &|it| it.nodes_ahead = [node_id(2)].into());
    one("engine-swarm-mode", &|it| it.is_engine_in_swarm_mode = true);
    one("socket-stale", &|it| it.stale_socket_mounts = [("web".into(), "busy".into())].into());
    one("log-large", &|it| it.large_logs = [("web".to_owned(), 200 << 20)].into());
    for (name, free) in [("disk-low", 5000), ("disk-full", 3)] {
        one(name, &|it| {
            it.data_inodes = Some(crate::DataDiskFreeSpace { path: "/d".to_owned(), free })
        });
    }
    one("certificate-expiring", &|it| {
        it.certificate = Some(CertificateValidity { from: at(0), until: at(124) });
    });
    one("certificate-expiring", &|it| {
        it.certificate = Some(CertificateValidity { from: at(101), until: at(200) });
    });
    one("certificate-expiring", &|it| {
        it.phase = NodeLifecyclePhase::Worker;
        it.certificate = Some(CertificateValidity { from: at(0), until: at(99) });
    });
    one("disk-full", &|it| {
        it.log_disk = Some(RaftLogDiskSpace { free: 1, write_error: Some("no room".into()) })
    });
    one("disk-low", &|it| {
        it.log_disk = Some(RaftLogDiskSpace { free: 500 << 20, write_error: None })
    });
    let disk =
        |free: u64| Some(DataDiskFreeSpace { path: "/var/lib/docker".into(), free: free << 20 });
    one("disk-full", &|it| it.data_disk = disk(63));
    one("disk-low", &|it| it.data_disk = disk(64));
    one("backup-overdue", &|it| it.backup_overdue = Some("none since Monday".into()));
    assert_eq!(
        of(&|it| it.certificate = Some(CertificateValidity { from: at(0), until: at(126) })),
        []
    );
    assert_eq!(
        of(&|it| {
            it.phase = NodeLifecyclePhase::Locked;
            it.certificate = Some(CertificateValidity { from: at(0), until: at(124) });
        }),
        [pair("manager-locked", "n1"), pair("certificate-expiring", "n1")],
        "it is not renewed while it is locked"
    );
    assert_eq!(of(&|it| *it = LocalNodeStatus::default()), [], "in no swarm");
    assert_eq!(
        of(&|it| {
            it.phase = NodeLifecyclePhase::Locked;
            it.is_connected = Some(false);
        }),
        [pair("manager-locked", "n1")],
        "a locked manager has no session, of course"
    );
}

#[test]
fn node_problems_in_the_state_are_raised_once() {
    let mut state = managers();
    let mut silent = voter(3);
    silent.manager = silent.manager.map(|part| ManagerStatus { silent: true, ..part });
    silent.status.reachability = Reachability::Unreachable;
    change(&mut state, silent);
    assert_eq!(found(&healthy_status(), Some(&state)), [pair("manager-unreachable", "n3")]);

    let mut worker = node(3);
    worker.status.reachability = Reachability::Unreachable;
    change(&mut state, worker);
    let down = [pair("node-down", "n3"), pair("even-managers", "")];
    assert_eq!(found(&healthy_status(), Some(&state)), down);

    let mut state = managers();
    let mut degraded = voter(1);
    degraded.description.as_mut().unwrap().degraded = "no engine".into();
    change(&mut state, degraded);
    let local = LocalNodeStatus {
        name: "its-host".into(),
        degraded: "cannot run tasks: no engine".into(),
        ..healthy_status()
    };
    assert_eq!(found(&local, Some(&state)), [pair("node-degraded", "n1")], "not twice");

    let local = LocalNodeStatus { duplicate_identities: [node_id(2)].into(), ..healthy_status() };
    let state = managers();
    assert_eq!(found(&local, Some(&state)), [pair("identity-twice", "n2")]);
}

#[test]
fn stuck_rotation_lists_the_blocking_nodes() {
    let mut state = managers();
    let authority =
        CertificateAuthority { root_pem: "next".into(), key_pem: Sensitive::new(b"key") };
    let rotation = Some(RootRotation { next: authority, cross_pem: "cross".into() });
    let cluster = (**state.cluster.as_ref().unwrap()).clone();
    let trust = TrustBundle { generation: 1, rotation };
    commit(&mut state, vec![put(Cluster { trust, ..cluster }, Precondition::Any)]).0.unwrap();
    let waiting = |state: &State| {
        let facts = HealthInputs { now: at(100), local: &healthy_status(), state: Some(state) };
        let stuck = alarms(&facts).into_iter().find(|it| it.name == AlarmName::RotationStuck);
        stuck.map(|alarm| (alarm.subject, alarm.text))
    };
    let trusting = |number| Node { trust: 1, ..voter(number) };
    change(&mut state, trusting(1));
    let mut down = voter(3);
    down.status.reachability = Reachability::Unreachable;
    change(&mut state, down);
    let (subject, text) = waiting(&state).unwrap();
    assert_eq!(subject, "", "it is the swarm's");
    assert!(text.contains("the new root: n2 (ready), n3 (down); start the nodes"), "{text}");
    assert!(text.contains(&format!("swarm node replace {}", node_id(3))), "{text}");
    for number in 4..=9 {
        change(&mut state, node(number));
    }
    let (_, text) = waiting(&state).unwrap();
    assert!(text.contains("n6 (ready), 3 more; start the nodes"), "{text}");
    (2..=9).for_each(|number| change(&mut state, trusting(number)));
    assert_eq!(waiting(&state), None);

    // The alarm is delayed: with all nodes connected, a rotation takes seconds.
    let alarm = Alarm { name: AlarmName::RotationStuck, subject, text };
    let mut tracker = AlarmTracker::default();
    assert_eq!(tracker.update(at(10), vec![alarm.clone()]), []);
    assert_eq!(tracker.update(at(609), vec![alarm.clone()]), []);
    assert_eq!(tracker.update(at(610), vec![alarm]).len(), 1);
}

#[test]
fn lagging_clock_raises_an_alarm() {
    let mut state = managers();
    let told = |state: &State| {
        let facts = HealthInputs { now: at(100), local: &healthy_status(), state: Some(state) };
        alarms(&facts).into_iter().map(|alarm| alarm.text).collect::<Vec<_>>()
    };
    state.clock = at(400);
    assert_eq!(told(&state), [""; 0]);
    state.clock = at(401);
    let texts = told(&state);
    let words = "shows 1970-01-01T00:01:40Z, but the swarm's time has already reached \
         1970-01-01T00:06:41Z";
    assert!(texts.len() == 1 && texts[0].contains(words), "{texts:?}");
}

#[test]
fn invalid_certificate_alarm_suggests_checking_the_clock_first() {
    let told = |from, until| {
        let local = LocalNodeStatus {
            certificate: Some(CertificateValidity { from, until }),
            ..healthy_status()
        };
        let facts = HealthInputs { now: at(100), local: &local, state: None };
        alarms(&facts).pop().unwrap().text
    };
    assert!(told(at(0), at(110)).contains("could not be renewed"));
    for (from, until) in [(at(0), at(99)), (at(101), at(900))] {
        let text = told(from, until);
        assert!(text.contains("clock of this machine shows 1970-01-01T00:01:40Z"), "{text}");
        assert!(text.contains("compare `date`"), "{text}");
    }
}

#[test]
fn every_alarm_says_what_to_do() {
    let mut state = managers();
    let mut silent = voter(3);
    silent.manager = silent.manager.map(|part| ManagerStatus { silent: true, ..part });
    change(&mut state, silent);
    let local = LocalNodeStatus { has_leader: Some(false), ..healthy_status() };
    let facts = HealthInputs { now: at(100), local: &local, state: Some(&state) };
    let texts: Vec<String> = alarms(&facts).into_iter().map(|alarm| alarm.text).collect();
    assert!(texts[0].contains("more than half of 3 (n1, n2, n3)"), "{texts:?}");
    assert!(texts[1].contains(&format!("swarm node replace {}", node_id(3))), "{texts:?}");
    // A host whose own address has changed cannot get a quorum by waiting for the others.
    let local = LocalNodeStatus { addr: Some([10, 0, 7, 7].into()), ..local };
    let facts = HealthInputs { now: at(100), local: &local, state: Some(&state) };
    let first = alarms(&facts).remove(0).text;
    assert!(first.starts_with("run `swarm recover --manager ADDRESS` here"), "{first}");
}

#[test]
fn node_returned_alarm_lasts_a_day() {
    let mut state = managers();
    change(&mut state, Node { returned: at(100), ..voter(3) });
    let told = |now| {
        let local = healthy_status();
        let facts = HealthInputs { now: at(now), local: &local, state: Some(&state) };
        alarms(&facts).into_iter().filter(|alarm| alarm.name == AlarmName::NodeReturned).count()
    };
    assert_eq!((told(101), told(100 + 25 * 3600)), (1, 0));
}

#[test]
fn alarm_is_raised_once_after_its_delay_and_cleared_once() {
    let alarm = |text: &str| Alarm {
        name: AlarmName::NoQuorum,
        subject: String::new(),
        text: text.to_owned(),
    };
    let mut tracker = AlarmTracker::default();
    assert_eq!(tracker.update(at(10), vec![alarm("a")]), [], "an election takes seconds");
    assert_eq!(tracker.update(at(13), vec![]), [], "nobody was told of it");
    assert_eq!(tracker.update(at(20), vec![alarm("a")]), []);
    assert_eq!(tracker.raised(), []);
    let raised = RaisedAlarm { alarm: alarm("b"), since: at(20) };
    assert_eq!(tracker.update(at(28), vec![alarm("b")]), [AlarmTransition::Raised(raised.clone())]);
    assert_eq!(tracker.raised(), [raised]);
    assert_eq!(tracker.update(at(31), vec![alarm("c")]), [], "it is known");
    let newest = RaisedAlarm { alarm: alarm("c"), since: at(20) };
    assert_eq!(tracker.update(at(34), vec![]), [AlarmTransition::Cleared(newest)]);
    assert_eq!(tracker.raised(), []);
    // The clock is set back while the condition holds: its delay starts again, without counting the step.
    assert_eq!(tracker.update(at(9_000), vec![alarm("d")]), []);
    assert_eq!(tracker.update(at(40), vec![alarm("d")]), []);
    let raised = RaisedAlarm { alarm: alarm("d"), since: at(40) };
    assert_eq!(tracker.update(at(48), vec![alarm("d")]), [AlarmTransition::Raised(raised)]);
}

#[test]
fn unhealthy_service_is_listed_with_its_reason() {
    let mut state = managers();
    let mut waiting = task(2, 1);
    waiting.status.error = "no suitable node".into();
    waiting.status.state = TaskState::Pending;
    let mode = Mode::Replicated { replicas: Some(2) };
    let wish = version(1, 2, ServiceSpec { mode, ..ServiceSpec::default() });
    let changes = vec![
        put(waiting, Precondition::Any),
        put(service(1, 2), Precondition::Any),
        put(wish, Precondition::Any),
    ];
    commit(&mut state, changes).0.unwrap();
    let local = healthy_status();
    let facts = HealthInputs { now: at(100), local: &local, state: Some(&state) };
    let report = report(&facts, &[]);
    assert!(!report.is_healthy);
    assert_eq!(report.verdict, "1 service is not in its desired state");
    let behind = ServiceHealth {
        service: "web1".into(),
        progress: ReplicaCounts { running: 1, wanted: 2, total: 2, ..ReplicaCounts::default() },
        reason: "no suitable node".into(),
        reasons: vec![Reason { kind: ReasonKind::MissingTasks, text: "no suitable node".into() }],
        is_failing: true,
    };
    assert_eq!(report.cluster.unwrap().behind, [behind]);
}

#[test]
fn reason_is_the_last_failure_and_an_update_does_not_raise_the_desired_count() {
    let mut state = managers();
    let web = state.service(service_id(1)).unwrap().clone();
    let surge = placed(2, 1, 1, TaskState::Running);
    let mut both = state.clone();
    commit(&mut both, vec![put(surge, Precondition::Any)]).0.unwrap();
    let standing_of = |state: &State| service_health(state, &web);
    assert_eq!(standing_of(&both).progress.to_string(), "1/1");
    let mut ended = placed(1, 1, 1, TaskState::Failed);
    ended.status.error = "task: non-zero exit (1)".into();
    let next = Task { desired: TaskState::Ready, ..placed(3, 1, 1, TaskState::Ready) };
    let changes = vec![put(ended, Precondition::Any), put(next, Precondition::Any)];
    commit(&mut state, changes).0.unwrap();
    let found = standing_of(&state);
    assert_eq!((found.progress.running, &*found.reason), (0, "task: non-zero exit (1)"));
}

#[test]
fn node_removed_while_running_reports_its_removal() {
    let local = LocalNodeStatus {
        is_connected: Some(false),
        is_removed: true,
        phase: NodeLifecyclePhase::Worker,
        ..healthy_status()
    };
    let facts = HealthInputs { now: at(100), local: &local, state: None };
    let found = alarms(&facts);
    assert!(found.iter().any(|alarm| alarm.text == REMOVED), "{found:?}");
    assert_eq!(report(&facts, &[]).verdict, "this node was removed from the swarm");
    // A manager that was replaced sees no leader any more, which must not be reported as a lost
    // majority.
    let local =
        LocalNodeStatus { has_leader: Some(false), phase: NodeLifecyclePhase::Manager, ..local };
    let state = managers();
    let facts = HealthInputs { now: at(100), local: &local, state: Some(&state) };
    let found = alarms(&facts);
    assert!(found.iter().all(|alarm| !alarm.text.contains("swarm recover")), "{found:?}");
    assert_eq!(report(&facts, &[]).verdict, "this node was removed from the swarm");
}

#[test]
fn managers_that_block_a_format_upgrade_are_listed_if_known() {
    let mut state = managers();
    let upgrade = |state: &State, formats: Option<&[(u8, u32)]>| {
        let known = |(node, format): &(u8, u32)| (node_id(*node), Format(*format));
        let formats = formats.map(|all| all.iter().map(known).collect());
        let local = LocalNodeStatus { formats, ..healthy_status() };
        let report = report(&HealthInputs { now: at(100), local: &local, state: Some(state) }, &[]);
        assert!(report.is_healthy, "nothing is wrong with it");
        report.upgrade
    };
    let used = |state: &mut State, format| {
        let cluster = (**state.cluster.as_ref().unwrap()).clone();
        let put = put(Cluster { format: Format(format), ..cluster }, Precondition::Any);
        commit(state, vec![put]).0.unwrap();
    };
    let (own, next) = (Format::NEWEST.0, Format::NEWEST.0 + 1);
    let old = Format::OLDEST.0;
    used(&mut state, old);
    let only_leader = DataFormatUpgrade { used: Format(old), known: Format(own), blockers: None };
    assert_eq!(upgrade(&state, None), Some(only_leader));
    let hold = |node: u8, knows: Option<u32>| DataFormatUpgradeBlocker {
        node: format!("n{node}"),
        id: node_id(node),
        supported: knows.map(Format),
    };
    let holds = |heard: &[(u8, u32)], state: &State| upgrade(state, Some(heard)).unwrap().blockers;
    let waits = vec![hold(2, Some(old)), hold(3, None)];
    assert_eq!(holds(&[(1, own), (2, old), (9, old)], &state), Some(waits));
    assert_eq!(holds(&[(1, own), (2, own), (3, own)], &state), Some(vec![]), "soon");
    used(&mut state, own);
    assert_eq!(upgrade(&state, Some(&[(1, own), (2, own), (3, own)])), None);
    assert_eq!(upgrade(&state, Some(&[(1, own)])), None, "nothing newer is known");
    let newer = upgrade(&state, Some(&[(1, own), (2, next), (3, next)])).unwrap();
    assert_eq!((newer.known, newer.blockers), (Format(next), Some(vec![hold(1, Some(own))])));
}

#[test]
fn completed_tasks_do_not_count_as_missing() {
    let mut state = managers();
    let restart_policy = Some(RestartPolicy {
        condition: Some(RestartCondition::OnFailure),
        ..RestartPolicy::default()
    });
    let task_template = TaskTemplate { restart_policy, ..TaskTemplate::default() };
    let wish = version(1, 2, ServiceSpec { task_template, ..ServiceSpec::default() });
    let done = placed(1, 1, 1, TaskState::Complete);
    let all = [
        put(wish, Precondition::Any),
        put(service(1, 2), Precondition::Any),
        put(done, Precondition::Any),
    ];
    commit(&mut state, all.into()).0.unwrap();
    let standing = service_health(&state, state.service(service_id(1)).unwrap());
    assert_eq!(standing.progress.to_string(), "0/0 (1/1 completed)");
    assert!(!standing.lacks_tasks());
}

#[test]
fn a_task_that_starts_is_no_failure() {
    let mut state = small();
    let mut starting = placed(1, 1, 1, TaskState::Starting);
    starting.status.message = "starting".into();
    commit(&mut state, vec![put(starting, Precondition::Any)]).0.unwrap();
    let standing = service_health(&state, state.service(service_id(1)).unwrap());
    assert_eq!((standing.lacks_tasks(), standing.is_failing), (true, false));
}

#[test]
fn verdict_reflects_the_node_phase() {
    let verdict = |phase, has_leader| {
        let local = LocalNodeStatus { phase, has_leader, ..healthy_status() };
        report(&HealthInputs { now: at(100), local: &local, state: None }, &[]).verdict
    };
    assert_eq!(verdict(NodeLifecyclePhase::Outside, None), "this node is not part of a swarm");
    assert_eq!(verdict(NodeLifecyclePhase::Locked, None), "this manager is locked");
    assert_eq!(verdict(NodeLifecyclePhase::Manager, None), "this manager is starting");
    assert_eq!(verdict(NodeLifecyclePhase::Worker, None), "all is well");
}

#[test]
fn update_outcome_is_reported_although_enough_tasks_run() {
    let told = |state: UpdateState, message: &str, now: u64| {
        let mut known = managers();
        let update = UpdateStatus {
            state,
            target: 2,
            started_at: at(1),
            completed_at: None,
            message: message.into(),
            cause: Default::default(),
        };
        let mut wanted = ServiceSpec::default();
        wanted.task_template.container_spec.image = "b".into();
        let service = Service { update: Some(update), previous: Some(1), ..service(1, 2) };
        let waits = Task { spec: 2, ..task(2, 1) };
        let changes =
            vec![put(version(1, 2, wanted), Precondition::Any), put(service, Precondition::Any)];
        commit(&mut known, [changes, vec![put(waits, Precondition::Any)]].concat()).0.unwrap();
        let local = healthy_status();
        let facts = HealthInputs { now: at(now), local: &local, state: Some(&known) };
        let report = report(&facts, &[]);
        (report.is_healthy, report.cluster.unwrap().behind.pop().map(|it| it.reason))
    };
    let (is_well, paused) = told(UpdateState::Paused, "update paused due to x", 100);
    assert!(!is_well && paused.as_ref().unwrap().contains("`swarm service rollback web1`"));
    assert_eq!(told(UpdateState::Updating, "update in progress", 100), (true, None));
    let (is_well, hangs) = told(UpdateState::Updating, "update in progress", 300);
    assert!(!is_well && hangs.as_ref().unwrap().contains("its update hangs"), "{hangs:?}");
    let (is_well, outdated) = told(UpdateState::Completed, "update completed", 100);
    assert!(!is_well && outdated.as_ref().unwrap().contains("1 of its tasks run an earlier"));
}

#[test]
fn new_tasks_that_fail_beside_an_old_one_are_named() {
    let mut state = managers();
    let local = healthy_status();
    let mut told = |number: u8| {
        let failed = placed(number, 1, 2, TaskState::Failed);
        let status = TaskStatus { error: "exit 1".into(), ..failed.status.clone() };
        let failed = Task { slot: task(1, 1).slot, status, ..failed };
        commit(&mut state, vec![put(failed, Precondition::Any)]).0.unwrap();
        let report =
            report(&HealthInputs { now: at(100), local: &local, state: Some(&state) }, &[]);
        report.cluster.unwrap().behind.pop().map(|it| it.reason)
    };
    assert_eq!(told(2), None, "the next one may last");
    let again = told(3).unwrap();
    assert!(again.contains("old ones keep running (exit 1)"), "{again}");
}

#[test]
fn unevenly_spread_tasks_are_a_hint_not_a_problem() {
    let mut state = managers();
    let mode = Mode::Replicated { replicas: Some(2) };
    let two = ServiceSpec { mode, ..ServiceSpec::default() };
    let changes = vec![
        put(version(1, 2, two), Precondition::Any),
        put(service(1, 2), Precondition::Any),
        put(placed(2, 1, 1, TaskState::Running), Precondition::Any),
    ];
    commit(&mut state, changes).0.unwrap();
    let local = healthy_status();
    let facts =
        |state| report(&HealthInputs { now: at(100), local: &local, state: Some(state) }, &[]);
    let found = facts(&state);
    assert_eq!((found.is_healthy, &*found.verdict), (true, "everything runs, with 1 hint"));
    let hint = &found.cluster.unwrap().hints[0];
    assert!(hint.text.contains("`swarm rebalance`"), "{hint:?}");
}

#[test]
fn crash_looping_service_is_unhealthy_even_while_running() {
    let mut state = managers();
    let restarts = swarm_domain::task::CrashLoopState { count: 5, since: Timestamp(0) };
    let task = Task { restarts, ..placed(1, 1, 1, TaskState::Running) };
    commit(&mut state, vec![put(task, Precondition::Any)]).0.unwrap();
    let local = healthy_status();
    let told = |second| {
        let report =
            report(&HealthInputs { now: at(second), local: &local, state: Some(&state) }, &[]);
        report.cluster.unwrap().behind.pop().map(|it| it.reason)
    };
    let reason = told(30).unwrap();
    assert!(reason.contains("5 restarts in 0 s: see `swarm service logs web1`"), "{reason}");
    assert_eq!(told(100), None, "it has lasted");
}
