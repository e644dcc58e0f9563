//! Volume operations as the dashboard uses them: their plans agree with the commands, and they end well without a client.

use std::time::Duration;

use bytes::Bytes;
use swarm_app::volumes::operations::{self, OperationTracker, RequestedOperation};
use swarm_app::volumes::plans::{self, RestoreEffects};
use swarm_app::volumes::restores::RestoreVolumeRequest;
use swarm_app::volumes::stored_backups::BackupSource;
use swarm_app::volumes::transfers::{self, VolumeTransferMode, VolumeTransferRequest};
use swarm_app::{Caller, ChangeOrigin, Error};
use swarm_domain::volume::operation::{VolumeOperationKind, VolumeOperationPhase};
use swarm_state::View;

use super::Operator;
use super::action::Action;
use super::commands::Command;
use super::hosts::{HOSTS, HostDefect, host_id, host_name};
use super::stack::ServiceOption;
use super::unfit_hosts::{VOLUME, play, writer};

fn restore_plan(view: &View, host: usize, volume: &str) -> Result<RestoreEffects, Error> {
    let file = Some("s3://backups/shop/any.tar.zst");
    let source = BackupSource::new(&Caller::Root, view, volume, file, None)?;
    let (volume, node) = (volume.to_owned(), host_id(host));
    let request = RestoreVolumeRequest { volume, node, source, passphrase: Bytes::new() };
    plans::restore_effects(&Caller::Root, view, &request)
}

impl Operator {
    /// Checks that a move is not refused if its plan offers it, and that a restore does not succeed if its plan refuses it.
    pub(super) fn compare_with_plan(&self, before: &View, action: &Action, error: Option<&Error>) {
        let disagreement = match (action, error) {
            (
                Action::Transfer { host, volume, to, purpose: VolumeTransferMode::Move, .. },
                Some(error),
            ) => {
                let all =
                    plans::destinations(&Caller::Root, before, volume, host_id(*host)).unwrap();
                let is_offered =
                    all.iter().any(|it| it.node == host_id(*to) && it.move_refusal.is_none());
                is_offered.then(|| error.clone())
            }
            (Action::Restore(host, volume), None) => restore_plan(before, *host, volume).err(),
            _ => None,
        };
        if let Some(error) = disagreement {
            self.cluster.world().oracle.report(format!("plan and command disagree: {error}"));
        }
    }
}

fn begin_move(operator: &Operator, to: usize) -> OperationTracker {
    let (app, view, to) = (operator.cluster.app(), operator.cluster.view(), host_name(to));
    let request = VolumeTransferRequest {
        volume: VOLUME,
        purpose: VolumeTransferMode::Move,
        from: None,
        to: Some(&to),
        limit: None,
        every: None,
        failover: false,
        max_age: None,
    };
    let events = transfers::begin(&app, &Caller::Root, &view, request).unwrap();
    let requested = RequestedOperation {
        kind: VolumeOperationKind::Move,
        volume: VOLUME.to_owned(),
        destination: None,
        backup: None,
        has_own_command: false,
    };
    OperationTracker::new(&app, &ChangeOrigin::daemon(), requested, events).unwrap()
}

/// Lets the newest operation end, and returns whether its record says that it has succeeded.
async fn has_succeeded(operator: &mut Operator) -> bool {
    operator.step(Action::Plain(Command::Wait)).await.unwrap();
    let (app, view) = (operator.cluster.app(), operator.cluster.view());
    let record = operations::list(&app, &Caller::Root, &view, VOLUME).await.unwrap().remove(0);
    let is_done = record.phase == VolumeOperationPhase::Done;
    assert!(record.ended.is_some() && record.error.is_none() == is_done, "{record:?}");
    is_done
}

#[test]
fn a_detached_move_runs_to_its_end_and_records_its_outcome() {
    play(ServiceOption::Once, async |mut operator| {
        let from = writer(&operator);
        let to = (from + 1) % HOSTS;
        for (defect, expected) in [(Some(HostDefect::DiskFull), (false, from)), (None, (true, to))]
        {
            operator.cluster.world().hosts[to].defect = defect;
            begin_move(&operator, to).detach();
            assert_eq!((has_succeeded(&mut operator).await, writer(&operator)), expected);
        }
    });
}

#[test]
fn whenever_the_client_of_a_move_leaves_its_record_says_where_the_data_is() {
    play(ServiceOption::Once, async |mut operator| {
        let mut outcomes = Vec::new();
        for exponent in 0..16 {
            let to = (writer(&operator) + 1) % HOSTS;
            let mut events = begin_move(&operator, to).attach();
            let followed = async move { while events.recv().await.is_some() {} };
            let delay = Duration::from_millis(1 << exponent);
            operator.cluster.env.clock.timeout(delay, followed).await.ok();
            let is_done = has_succeeded(&mut operator).await;
            assert_eq!(is_done, writer(&operator) == to, "after {delay:?}");
            outcomes.push(is_done);
        }
        outcomes.dedup();
        assert_eq!(outcomes, [false, true], "only a client that leaves early cancels the move");
    });
}

#[test]
fn the_plan_of_a_restore_names_the_services_and_where_the_old_data_stays() {
    play(ServiceOption::Once, async |mut operator| {
        let host = writer(&operator);
        let plan = restore_plan(&operator.cluster.view(), host, VOLUME).unwrap();
        assert_eq!(plan.services, ["db"]);
        assert_eq!((plan.has_previous_data, plan.previous_node), (true, None));

        let plan = restore_plan(&operator.cluster.view(), (host + 1) % HOSTS, VOLUME).unwrap();
        assert_eq!(plan.services, ["db"]);
        assert_eq!((plan.has_previous_data, plan.previous_node), (false, Some(host_name(host))));

        operator.step(Action::Plain(Command::HostOff(host))).await.unwrap();
        operator.step(Action::Plain(Command::Wait)).await.unwrap();
        let refusal = restore_plan(&operator.cluster.view(), host, VOLUME).unwrap_err();
        assert!(refusal.message.contains("is down"), "{refusal}");
    });
}

/// Until the restore has ended, the claim lists the restored copy as superseded, and the leader has it marked.
#[test]
fn a_service_runs_on_data_that_is_restored_on_its_former_host() {
    for millis in [0, 500, 1_000, 1_500, 2_000, 4_000] {
        play(ServiceOption::Once, async |mut operator| {
            let former = writer(&operator);
            let present = (former + 1) % HOSTS;
            begin_move(&operator, present).detach();
            assert!(has_succeeded(&mut operator).await);
            assert!(operator.step(Action::Backup(present, VOLUME.to_owned())).await.unwrap());

            operator.cluster.world().hosts[former].marking_delay = Duration::from_millis(millis);
            assert!(operator.step(Action::Restore(former, VOLUME.to_owned())).await.unwrap());
            operator.step(Action::Plain(Command::Wait)).await.unwrap();
            let host = &operator.cluster.world().hosts[former];
            assert_eq!(host.volumes[VOLUME].marker, None, "marked after {millis} ms");
            assert!(host.is_in_use(VOLUME), "marked after {millis} ms");
        });
    }
}
