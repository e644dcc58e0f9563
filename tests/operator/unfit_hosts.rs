//! Hosts that the cluster chooses for a standby copy or a move, and that cannot take the volume.

use std::time::Duration;

use swarm_app::Caller;
use swarm_app::volumes::steps::ProgressEvent;
use swarm_app::volumes::transfers::{self, VolumeTransferMode, VolumeTransferRequest};
use swarm_domain::VolumeClaim;
use swarm_domain::volume::copy::InactiveVolumeCopyKind;

use super::Operator;
use super::action::Action;
use super::commands::Command;
use super::hosts::{HOSTS, HostDefect, host_id, host_name};
use super::stack::{Access, ServiceFile, ServiceMode, ServiceOption};

pub(super) const VOLUME: &str = "aa";

pub(super) fn play(option: ServiceOption, scenario: impl AsyncFnOnce(Operator)) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().start_paused(true).build().unwrap().block_on(async {
        let mut operator = Operator::new(0).await;
        let db = ServiceFile {
            name: "db",
            mode: ServiceMode::Replicas(1),
            mounts: vec![(VOLUME, Access::Write)],
            constraint: None,
            option: Some(option),
        };
        operator.step(Action::Plain(Command::Deploy(vec![db]))).await.unwrap();
        scenario(operator).await;
    });
}

fn claim(operator: &Operator) -> VolumeClaim {
    VolumeClaim::clone(operator.cluster.view().claims.values().next().unwrap())
}

pub(super) fn writer(operator: &Operator) -> usize {
    operator.cluster.world().hosts.iter().position(|it| it.is_in_use(VOLUME)).unwrap()
}

/// Lets time pass, and returns the hosts that have been the standby one after the other. Each must have a complete copy.
async fn standby_hosts(operator: &Operator, seconds: u64) -> Vec<usize> {
    let mut hosts = Vec::new();
    for _ in 0..seconds {
        operator.cluster.env.clock.sleep(Duration::from_secs(1)).await;
        let standby = claim(operator).standby.unwrap();
        let host = (0..HOSTS).find(|it| host_id(*it) == standby.node).unwrap();
        let marker = operator.cluster.world().hosts[host].volumes[VOLUME].marker.unwrap();
        assert_eq!(marker.kind, InactiveVolumeCopyKind::Standby);
        assert!(standby.copied.0 > 0, "the last complete copy was given up");
        hosts.push(host);
    }
    hosts.dedup();
    hosts
}

#[test]
fn a_failing_standby_host_is_replaced_once_another_has_a_copy() {
    for defect in [HostDefect::DiskFull, HostDefect::CannotPull] {
        play(ServiceOption::Failover, async |mut operator| {
            operator.step(Action::Plain(Command::Wait)).await.unwrap();
            let (writer, first) = (writer(&operator), standby_hosts(&operator, 1).await[0]);
            let second = (0..HOSTS).find(|it| ![writer, first].contains(it)).unwrap();
            for host in [first, second] {
                operator.cluster.world().hosts[host].defect = Some(defect);
            }
            // A new leader has the standby host pull the images again.
            operator.cluster.elect();
            assert_eq!(standby_hosts(&operator, 120).await, [first], "{defect:?} everywhere");
            let age =
                operator.cluster.env.clock.now().since(claim(&operator).standby.unwrap().copied);
            assert_eq!(age.as_secs() < 60, defect == HostDefect::CannotPull, "{defect:?}: {age:?}");

            operator.cluster.world().hosts[second].defect = None;
            assert_eq!(standby_hosts(&operator, 300).await, [first, second], "{defect:?}");
            operator.cluster.world().hosts[first].defect = None;
            assert_eq!(standby_hosts(&operator, 60).await, [second], "{defect:?}");

            operator.step(Action::Plain(Command::HostOff(writer))).await.unwrap();
            operator.step(Action::Plain(Command::Wait)).await.unwrap();
            assert!(operator.cluster.world().hosts[second].is_in_use(VOLUME), "{defect:?}");
        });
    }
}

/// Moves the volume, and returns the destinations that the manager has announced and whether it has succeeded.
async fn move_to(operator: &Operator, to: &str) -> (Vec<String>, bool) {
    let request = VolumeTransferRequest {
        volume: VOLUME,
        purpose: VolumeTransferMode::Move,
        from: None,
        to: Some(to),
        limit: None,
        every: None,
        failover: false,
        max_age: None,
    };
    let (app, view) = (operator.cluster.app(), operator.cluster.view());
    let mut steps = transfers::begin(&app, &Caller::Root, &view, request).unwrap();
    let mut hosts = Vec::new();
    loop {
        match steps.recv().await.unwrap() {
            ProgressEvent::Planned { host, .. } => hosts.push(host),
            ProgressEvent::Done => return (hosts, true),
            ProgressEvent::Failed(_) => return (hosts, false),
            _ => {}
        }
    }
}

#[test]
fn a_move_to_the_best_host_goes_on_to_the_next_if_that_fails() {
    for defect in [HostDefect::DiskFull, HostDefect::CannotPull] {
        play(ServiceOption::Once, async |mut operator| {
            let before = claim(&operator);
            operator.cluster.world().hosts.iter_mut().for_each(|it| it.defect = Some(defect));
            let (tried, is_moved) = move_to(&operator, "*").await;
            assert_eq!((tried.len(), is_moved, claim(&operator).node), (2, false, before.node));

            let fit = (0..HOSTS).find(|it| host_name(*it) == tried[1]).unwrap();
            operator.cluster.world().hosts[fit].defect = None;
            assert_eq!(move_to(&operator, &tried[0]).await, (tried[..1].to_vec(), false));
            assert_eq!(move_to(&operator, "*").await, (tried, true));
            operator.step(Action::Plain(Command::Wait)).await.unwrap();
            assert_eq!(writer(&operator), fit);
        });
    }
}
