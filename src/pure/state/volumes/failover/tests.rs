//! Tests of the failover decision. The model-based test plays it together with the planner and the use cases.

use serde_json::{Value, json};
use swarm_domain::cluster::timing::Timing;
use swarm_domain::node::{Availability, ManagerStatus, Membership};
use swarm_domain::volume::ReportedVolume;
use swarm_domain::volume::copy::{InactiveVolumeCopyKind, NonCurrentCopyMarker};
use swarm_domain::volume::data_set::{VolumeDataOrigin, VolumeDataSetId};
use swarm_domain::volume::fault::{DiskFault, FailedDiskProbe, VolumeFaultReport};
use swarm_domain::volume::lease::{ExpiredLease, FencingMode, VolumeLeaseReport};
use swarm_domain::{AssignmentSet, ClaimId, Cluster, Task, TaskState};

use super::*;
use crate::assignment::{AssignmentIndex, for_node};
use crate::fixtures::{
    cluster, commit, create, node, node_id, placed, put, service, small, version,
};
use crate::{Change, Object, Precondition, View};

const VOLUMES: [&str; 2] = ["data", "wal"];

fn at(seconds: u64) -> Timestamp {
    Timestamp(1_800_000_000_000_000_000).after(Duration::from_secs(seconds))
}

fn failover_labels() -> Value {
    json!({"swarm.once": "true", "swarm.failover.every": "30s"})
}

/// A cluster in which `web1` runs on n1 with two volumes.
struct Fixture(State);

impl Fixture {
    fn new(labels: &Value) -> Self {
        let mut fixture = Self(small());
        let cluster = Cluster { format: Format::NEWEST, ..cluster() };
        fixture.commit(vec![put(cluster, Precondition::Any)]);
        for number in 1..=3 {
            fixture.edit_node(number, |node| {
                node.description.as_mut().unwrap().agent_format = Some(Format::NEWEST.0);
            });
        }
        fixture.deploy(2, labels);
        fixture.commit(vec![create(Task { spec: 2, ..placed(1, 1, 1, TaskState::Running) })]);
        for (id, volume) in (1..).zip(VOLUMES) {
            let slot = ("web1", Slot::Number(1));
            fixture.put_claim(VolumeClaim::new(
                ClaimId::from_bytes([id; 16]),
                slot,
                volume,
                &node(1),
            ));
        }
        fixture
    }

    /// The same cluster with standby copies of second 100 on n2.
    fn with_standby(labels: &Value) -> Self {
        let mut fixture = Self::new(labels);
        for volume in VOLUMES {
            fixture.set_standby(volume, at(100));
            fixture.report_copy(2, volume);
        }
        fixture
    }

    fn commit(&mut self, changes: Vec<Change>) {
        commit(&mut self.0, changes).0.unwrap();
    }

    fn deploy(&mut self, number: u64, labels: &Value) {
        let mounts =
            VOLUMES.map(|it| json!({"Type": "volume", "Source": it, "Target": format!("/{it}")}));
        let template = json!({"ContainerSpec": {"Mounts": mounts}});
        let spec = json!({"Name": "web1", "Labels": labels, "TaskTemplate": template});
        let version = version(1, number, serde_json::from_value(spec).unwrap());
        self.commit(vec![create(version), put(service(1, number), Precondition::Any)]);
    }

    fn edit_node(&mut self, number: u8, edit: impl FnOnce(&mut Node)) {
        let mut node = Node::clone(self.0.node(node_id(number)).unwrap());
        edit(&mut node);
        self.commit(vec![put(node, Precondition::Any)]);
    }

    fn lose(&mut self, number: u8, since: Timestamp) {
        self.edit_node(number, |node| {
            (node.status.reachability, node.status.since) = (Reachability::Unreachable, since);
        });
    }

    fn report_leases(&mut self, edit: impl FnOnce(&mut VolumeLeaseReport)) {
        self.edit_node(1, |node| edit(&mut node.description.as_mut().unwrap().volume_leases));
    }

    fn report_copy(&mut self, number: u8, volume: &str) {
        let kind = InactiveVolumeCopyKind::Standby;
        let marker = Some(NonCurrentCopyMarker { kind, as_of: at(100), data_set: None });
        let copy = ReportedVolume { name: volume.to_owned(), marker, ..ReportedVolume::default() };
        self.edit_node(number, |node| node.description.as_mut().unwrap().volumes.push(copy));
    }

    fn put_claim(&mut self, claim: VolumeClaim) {
        let object = Object::Claim(Arc::new(claim));
        self.commit(vec![Change::Put { object, expect: Precondition::Any }]);
    }

    fn claim(&self, volume: &str) -> VolumeClaim {
        VolumeClaim::clone(self.0.claims_on(node_id(1), volume).next().unwrap())
    }

    fn set_standby(&mut self, volume: &str, copied: Timestamp) {
        let claim = self.claim(volume);
        let standby = StandbyCopy { copied, ..standby_on(&claim, &node(2), policy()) };
        self.put_claim(VolumeClaim { standby: Some(standby), ..claim });
    }

    fn group(&self) -> FailoverGroup<'_> {
        let mut all = FailoverGroup::all(&self.0);
        assert_eq!(all.len(), 1, "the volumes of one service are one group");
        all.remove(0)
    }

    fn step(&self, second: u64) -> FailoverStep {
        self.group().next_step(&StandbyAttempts::default(), at(second))
    }

    /// The reason why the volumes never fail over.
    fn obstacle(&self) -> FailoverObstacle {
        assert_eq!(self.step(9_000), FailoverStep::Wait);
        self.group().plan(at(9_000)).unwrap_err()
    }
}

fn policy() -> FailoverPolicy {
    FailoverPolicy::new(Duration::from_secs(30), None).unwrap()
}

#[test]
fn a_standby_is_chosen_updated_and_given_up_with_the_labels() {
    let mut fixture = Fixture::new(&failover_labels());
    assert_eq!(fixture.step(0), FailoverStep::SetStandby(node_id(2)));
    fixture.report_copy(3, "data");
    assert_eq!(fixture.step(0), FailoverStep::SetStandby(node_id(3)), "it has an earlier copy");

    let mut fixture = Fixture::with_standby(&failover_labels());
    assert_eq!(fixture.step(129), FailoverStep::Wait);
    let first = StandbyUpdate { to: node_id(2), pulls_images: true, replaces: None };
    assert_eq!(fixture.step(130), FailoverStep::UpdateStandby(first));
    fixture.deploy(3, &json!({"swarm.once": "true"}));
    assert_eq!(fixture.step(130), FailoverStep::RemoveStandby);
}

#[test]
fn a_standby_that_stays_down_or_is_drained_is_replaced() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    fixture.lose(2, at(110));
    assert_eq!(fixture.step(119), FailoverStep::Wait);
    assert_eq!(fixture.step(200), FailoverStep::WithdrawStandby);
    assert_eq!(fixture.step(201), FailoverStep::SetStandby(node_id(3)));

    let mut fixture = Fixture::with_standby(&failover_labels());
    fixture.edit_node(2, |node| node.spec.availability = Availability::Drain);
    assert_eq!(fixture.step(101), FailoverStep::SetStandby(node_id(3)));
}

#[test]
fn after_an_absence_of_the_managers_the_standby_gets_time_to_follow_the_source() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    fixture.lose(2, at(110));
    fixture.edit_node(1, |node| node.status.since = at(700));
    assert_eq!(fixture.step(709), FailoverStep::Wait);
    assert_eq!(fixture.step(710), FailoverStep::SetStandby(node_id(3)));
}

#[test]
fn a_former_standby_renews_the_lease_until_the_source_has_confirmed_the_change() {
    let changes: [fn(&VolumeClaim) -> Option<StandbyCopy>; 3] = [
        |it| it.standby.clone().map(|it| StandbyCopy { is_withdrawn: true, ..it }),
        |it| Some(standby_on(it, &node(3), policy())),
        |_| None,
    ];
    for change in changes {
        let mut fixture = Fixture::with_standby(&failover_labels());
        let claim = fixture.claim("data");
        let standby = change(&claim);
        let next = standby.as_ref().filter(|it| !it.is_withdrawn).map(|it| it.node);
        fixture.put_claim(VolumeClaim { standby, ..claim });
        let mut index = AssignmentIndex::new(&View::new(fixture.0.clone()));
        let mut standbys_sent = |held| {
            fixture.report_leases(|it| it.held = [("data".to_owned(), held)].into());
            index.update_tasks(&View::new(fixture.0.clone()));
            [1, 2].map(|number| {
                let all = for_node(node_id(number), &index);
                let set =
                    AssignmentSet::default().after(all.since(None, &all.shared().since(None)));
                set.unwrap().volume_leases().find(|it| it.volume == "data").map(|it| it.standby)
            })
        };
        let former = node_id(2);
        assert_eq!(standbys_sent(FencingMode::Standby(former)), [Some(next), Some(Some(former))]);
        let confirmed = next.map_or(FencingMode::NoSuccessor, FencingMode::Standby);
        assert_eq!(standbys_sent(confirmed), [Some(next), None]);
    }
}

/// Makes an attempt every 10 s from second 130 on, and returns the seconds at which another node than n2 was tried.
fn trials(fixture: &Fixture, succeeds: impl Fn(u64, StandbyUpdate) -> bool) -> Vec<u64> {
    let (mut attempts, mut trials) = (StandbyAttempts::default(), Vec::new());
    for second in (130..700).step_by(10) {
        let step = fixture.group().next_step(&attempts, at(second));
        let FailoverStep::UpdateStandby(update) = step else { panic!("{step:?} at {second}") };
        trials.extend(update.replaces.map(|_| second));
        match succeeds(second, update) {
            true => attempts.succeeded(update),
            false => attempts.failed(update, policy(), at(second)),
        }
    }
    trials
}

#[test]
fn other_nodes_are_tried_with_a_backoff_while_updates_keep_failing() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    assert_eq!(trials(&fixture, |_, _| false), [170, 240, 370, 620]);
    assert_eq!(trials(&fixture, |_, it| !it.pulls_images), [170, 240, 370, 620]);
    assert_eq!(trials(&fixture, |second, _| second > 150), [0; 0], "a short outage");
    assert_eq!(trials(&fixture, |second, _| second % 30 == 10), [0; 0], "occasional failures");
    fixture.edit_node(3, |node| node.spec.availability = Availability::Drain);
    assert_eq!(trials(&fixture, |_, _| false), [0; 0], "no other node is suitable");
}

#[test]
fn volumes_fail_over_only_after_the_fencing_delay() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    fixture.lose(1, at(120));
    assert_eq!(fixture.step(158), FailoverStep::Wait);
    let FailoverStep::FailOver(plan) = fixture.step(159) else { panic!("no failover") };
    assert_eq!((plan.to, plan.copied, plan.lost_at), (node_id(2), at(100), at(120)));
    assert_eq!(fixture.step(9_000), FailoverStep::FailOver(plan), "the age counts up to the loss");
    assert_eq!((fixture.group().fencing_seconds(), plan.missing_seconds()), (Some(39), 20 + 39));
}

#[test]
fn a_copy_beyond_the_maximum_age_is_not_used() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    fixture.lose(1, at(191));
    let expected = "the standby copy on n2 lacks 91s of writes, plus any that a disconnected node \
                    accepts until it has stopped its tasks, and the maximum age is 90s";
    assert_eq!(fixture.obstacle().to_string(), expected);
}

#[test]
fn copies_of_different_times_are_not_used() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    fixture.set_standby("wal", at(70));
    fixture.lose(1, at(120));
    assert_eq!(fixture.obstacle(), FailoverObstacle::NoCopy("n2".to_owned()));
}

#[test]
fn a_node_whose_daemon_has_exited_may_still_write() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    fixture.lose(1, at(120));
    fixture.edit_node(1, |node| node.status.set_reason(Some(UnreachableReason::DaemonClosed)));
    let (host, removal) = ("n1".to_owned(), "swarm node rm --force n1".to_owned());
    assert_eq!(fixture.obstacle(), FailoverObstacle::DaemonExited { host, removal });
    fixture.report_leases(|it| it.has_watchdog = true);
    assert!(matches!(fixture.step(159), FailoverStep::FailOver(_)), "time alone ends its writers");
    fixture.report_leases(|it| it.suspended_at = Some(at(110)));
    assert!(matches!(fixture.obstacle(), FailoverObstacle::UnfencedTask { .. }));
}

#[test]
fn a_withdrawn_standby_takes_over_nothing_and_returns_once_the_source_has_confirmed() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    for volume in VOLUMES {
        let mut claim = fixture.claim(volume);
        claim.standby.as_mut().unwrap().is_withdrawn = true;
        fixture.put_claim(claim);
    }
    let modes = |mode| VOLUMES.map(|it| (it.to_owned(), mode)).into();
    fixture.report_leases(|it| it.held = modes(FencingMode::Standby(node_id(2))));
    assert_eq!(fixture.step(110), FailoverStep::Wait);
    assert_eq!(fixture.group().plan(at(110)), Err(FailoverObstacle::Withdrawn("n2".to_owned())));
    fixture.report_leases(|it| it.held = modes(FencingMode::NoSuccessor));
    assert_eq!(fixture.step(110), FailoverStep::ReinstateStandby);
}

#[test]
fn both_the_service_and_its_task_must_run_at_most_once() {
    let mut fixture = Fixture::with_standby(&json!({}));
    let claim = fixture.claim("data");
    fixture.put_claim(VolumeClaim { failover: Some(policy()), ..claim });
    fixture.lose(1, at(120));
    assert_eq!(fixture.obstacle(), FailoverObstacle::NotAtMostOnce("web1".to_owned()));
    fixture.deploy(3, &json!({"swarm.once": "true"}));
    let (service, host) = ("web1".to_owned(), "n1".to_owned());
    let removal = "swarm node rm --force n1".to_owned();
    assert_eq!(fixture.obstacle(), FailoverObstacle::UnfencedTask { service, host, removal });
}

#[test]
fn a_hung_disk_ends_the_ageing_of_the_copy_but_not_the_unflushed_writes() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    let probe = FailedDiskProbe { fault: DiskFault::Hung, since: Timestamp::default() };
    let disks = VOLUMES.map(|it| (it.to_owned(), probe)).into();
    let mut report = VolumeFaultReport { disks, ..VolumeFaultReport::default() };
    report.date(None, at(127));
    report.date(Some(&report.clone()), at(500));
    fixture.edit_node(1, |node| node.description.as_mut().unwrap().volume_faults = report);
    assert_eq!(fixture.step(9_000), FailoverStep::StopWriters(VolumeFault::Disk(DiskFault::Hung)));
    let plan = fixture.group().plan(at(130)).unwrap();
    assert_eq!((plan.lost_at, plan.missing_seconds()), (at(107), 30));
}

#[test]
fn a_copy_does_not_age_while_nobody_can_renew_the_lease() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    let held = VOLUMES.map(|it| (it.to_owned(), FencingMode::Standby(node_id(2)))).into();
    fixture.report_leases(|it| it.held = held);
    fixture.lose(1, at(5_000));
    fixture.edit_node(1, |node| node.status.unheard_since = Some(at(140)));
    let mut renewed_until = |second| {
        let lease = ExpiredLease { source: node_id(1), renewed_at: at(second), age: None };
        fixture.edit_node(2, |node| {
            let leases = &mut node.description.as_mut().unwrap().volume_leases;
            leases.expired = VOLUMES.map(|it| (it.to_owned(), lease)).into();
        });
        fixture.group().plan(at(5_001)).map(|it| (it.lost_at, it.not_before))
    };
    let due = Some(at(5_000).after(Timing::DEFAULT.volume_lease_expiry()));
    assert_eq!(renewed_until(0), Ok((at(140), due)));
    assert_eq!(renewed_until(150), Ok((at(150), due)));
    assert!(matches!(renewed_until(4_000), Err(FailoverObstacle::TooOld { .. })));
}

#[test]
fn a_volume_is_not_ready_on_a_host_without_which_there_is_no_quorum() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    assert!(fixture.group().readiness(at(101)).is_ok());
    let (addr, membership) = (([10, 0, 0, 1], 2377).into(), Membership::Voter);
    let manager =
        ManagerStatus { raft_id: swarm_domain::RaftId(1), addr, membership, silent: false };
    fixture.edit_node(1, |node| node.manager = Some(manager));
    assert!(fixture.group().plan(at(101)).is_ok());
    for availability in [Availability::Active, Availability::Drain] {
        fixture.edit_node(1, |node| node.spec.availability = availability);
        let obstacle = fixture.group().readiness(at(101)).unwrap_err();
        assert!(matches!(obstacle, FailoverObstacle::NoQuorum { .. }), "{obstacle}");
    }
}

#[test]
fn a_manager_whose_log_takes_no_entries_does_not_count_for_readiness() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    for number in 1..=3 {
        let (addr, membership) = (([10, 0, 0, number], 2377).into(), Membership::Voter);
        let raft_id = swarm_domain::RaftId(number.into());
        let manager = ManagerStatus { raft_id, addr, membership, silent: false };
        fixture.edit_node(number, |node| node.manager = Some(manager));
    }
    for (number, is_ready) in [(1, true), (3, false)] {
        fixture.edit_node(number, |node| {
            node.description.as_mut().unwrap().volume_faults.raft_log = Some(DiskFault::Full);
        });
        assert_eq!(fixture.group().readiness(at(101)).is_ok(), is_ready);
    }
}

#[test]
fn a_standby_copy_that_is_later_than_its_record_counts_only_until_an_update_has_been_tried() {
    let mut fixture = Fixture::with_standby(&failover_labels());
    let is_unrecorded = |it: &Fixture| it.0.data().has_unrecorded_standby(&it.group().copies()[0]);
    assert!(!is_unrecorded(&fixture));
    VOLUMES.into_iter().for_each(|it| fixture.set_standby(it, at(70)));
    assert!(is_unrecorded(&fixture));
    assert!(matches!(fixture.step(101), FailoverStep::UpdateStandby(_)));
    for volume in VOLUMES {
        let mut claim = fixture.claim(volume);
        claim.standby.as_mut().unwrap().error = "failed".to_owned();
        fixture.put_claim(claim);
    }
    assert!(!is_unrecorded(&fixture));
}

#[test]
fn a_new_volume_is_first_copied_once_its_writer_has_served_for_a_while() {
    let mut fixture = Fixture::new(&failover_labels());
    let data_set = Some(VolumeDataSetId { origin: VolumeDataOrigin::Empty, id: 1 });
    let since = fixture.0.tasks_on(node_id(1)).next().unwrap().meta.updated_at;
    fixture.put_claim(VolumeClaim { data_set, since, ..fixture.claim("data") });
    let is_initializing =
        |it| fixture.group().is_initializing(since.after(Duration::from_secs(it)));
    assert_eq!([29, 30].map(is_initializing), [true, false]);
}
