//! Tracks the volume operations that users request, so that other clients see their progress, and the audit log gets their
//! outcome.
//!
//! A manager keeps the last ten operations on each volume until it restarts. A move or restore that goes on after such a restart
//! is still listed, without its byte count.

use swarm_dispatcher::{DumpOutputChunk, VolumeCopyPassKind, VolumeOperationRegistry};
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::volume::claim::MaintenanceOperation;
use swarm_domain::volume::operation::{
    VolumeOperationKind, VolumeOperationPhase, VolumeOperationRecord,
};
use swarm_state::{State, View, VolumeOperation};
use tokio::sync::mpsc;

use super::dumps::unread_download;
use super::steps::{ProgressEvent, ProgressReceiver};
use crate::access::audit::AuditActor;
use crate::{App, Caller, ChangeOrigin, Error};

const MAX_WARNINGS: usize = 20;

#[derive(Debug)]
pub struct RequestedOperation {
    pub kind: VolumeOperationKind,
    pub volume: String,
    /// The name of the node to which the volume is copied or moved.
    pub destination: Option<String>,
    /// The backup or snapshot that the request names.
    pub backup: Option<String>,
    pub has_own_command: bool,
}

/// Updates the record of a running operation from its progress events.
#[derive(Debug)]
pub struct OperationTracker {
    app: App,
    actor: Option<AuditActor>,
    registry: VolumeOperationRegistry,
    record: VolumeOperationRecord,
    events: ProgressReceiver,
}

impl OperationTracker {
    /// Records that an operation has begun.
    pub fn new(
        app: &App,
        by: &ChangeOrigin,
        request: RequestedOperation,
        events: ProgressReceiver,
    ) -> Result<Self, Error> {
        let RequestedOperation { kind, volume, destination, backup, has_own_command } = request;
        let (id, started) = (format!("{:016x}", app.env.entropy.number()), app.env.clock.now());
        let record = VolumeOperationRecord {
            account: by.actor.as_ref().map(|it| it.who.clone()).unwrap_or_default(),
            destination,
            backup,
            has_own_command,
            ..VolumeOperationRecord::new(id, volume, kind, started.to_string())
        };
        let registry = app.dispatcher()?.volume_operations();
        registry.put(&record);
        Ok(Self { app: app.clone(), actor: by.actor.clone(), registry, record, events })
    }

    pub fn id(&self) -> &str {
        &self.record.id
    }

    /// Lets the operation run to its end without a client.
    pub fn detach(mut self) {
        let scope = self.app.scope.clone();
        scope.spawn("volume operation", async move {
            while let Some(event) = self.events.recv().await {
                self.apply(&event);
            }
        });
    }

    /// Returns the events for a client. Dropping the receiver cancels the operation, where that is still safe.
    pub fn attach(self) -> mpsc::Receiver<ProgressEvent> {
        // With room for one event, a download counts as done only once the client has taken its last chunk.
        let (client, receiver) = mpsc::channel(1);
        let scope = self.app.scope.clone();
        scope.spawn("volume operation", self.forward(client));
        receiver
    }

    async fn forward(mut self, client: mpsc::Sender<ProgressEvent>) {
        while let Ok(permit) = client.reserve().await {
            let event = tokio::select! {
                biased;
                () = client.closed() => break,
                event = self.events.recv() => event,
            };
            let Some(event) = event else { return };
            self.apply(&event);
            permit.send(event);
        }
        self.events.abandon();
        if self.record.kind != VolumeOperationKind::Download {
            self.detach();
        } else if self.record.ended.is_none() {
            self.apply(&ProgressEvent::Failed(unread_download()));
        }
    }

    fn apply(&mut self, event: &ProgressEvent) {
        advance(&mut self.record, event);
        if matches!(event, ProgressEvent::Done | ProgressEvent::Failed(_)) {
            self.record.ended = Some(self.app.env.clock.now().to_string());
            self.audit_outcome();
        }
        self.registry.put(&self.record);
    }

    fn audit_outcome(&self) {
        let (Some(actor), record) = (&self.actor, &self.record) else { return };
        let standby = (record.kind == VolumeOperationKind::Unschedule).then(|| "ended".to_owned());
        let values = [
            ("Node", record.destination.clone()),
            ("Backup", record.backup.clone()),
            ("PreviousData", record.previous_data.clone()),
            ("Standby", standby),
        ];
        let event = AuditEvent {
            action: record.kind.audit_action().to_owned(),
            what: "volume".to_owned(),
            name: record.volume.clone(),
            values: values
                .into_iter()
                .filter_map(|(key, it)| Some((key.to_owned(), it?)))
                .collect(),
            ..AuditEvent::default()
        };
        if record.phase == VolumeOperationPhase::Done {
            self.app.audit_completed(actor, event);
        } else {
            self.app.audit_failed(actor, event);
        }
    }
}

/// Applies a progress event to the record of its operation.
fn advance(record: &mut VolumeOperationRecord, event: &ProgressEvent) {
    let unless_empty = |text: &String| Some(text.clone()).filter(|it| !it.is_empty());
    record.error = None;
    match event {
        ProgressEvent::Planned { host, .. } => record.destination = Some(host.clone()),
        ProgressEvent::Warning(text) => {
            record.warnings.push(text.clone());
            record.warnings.truncate(MAX_WARNINGS);
        }
        ProgressEvent::Passing(kind, progress) => {
            (record.bytes, record.total_bytes) = (progress.done, Some(progress.total));
            record.phase = match *kind == VolumeCopyPassKind::Live {
                true => VolumeOperationPhase::Copying,
                false => VolumeOperationPhase::Finishing,
            };
        }
        ProgressEvent::Interrupted(error) => record.error = Some(error.message.clone()),
        ProgressEvent::Switching(_) => record.phase = VolumeOperationPhase::Switching,
        ProgressEvent::Reading => record.phase = VolumeOperationPhase::Reading,
        ProgressEvent::Stored { file, bytes, restore_test } => {
            (record.backup, record.bytes) = (unless_empty(file), *bytes);
            record.restore_test.clone_from(restore_test);
        }
        ProgressEvent::Verifying(file) => {
            (record.backup, record.phase) = (Some(file.clone()), VolumeOperationPhase::Verifying);
        }
        ProgressEvent::Verified { restore_test, .. } => {
            record.restore_test.clone_from(restore_test)
        }
        ProgressEvent::Selected(file) => record.backup = Some(file.clone()),
        ProgressEvent::Output(DumpOutputChunk::Stdout(data))
            if record.kind == VolumeOperationKind::Download =>
        {
            record.phase = VolumeOperationPhase::Sending;
            record.bytes += data.len() as u64;
        }
        ProgressEvent::Loading => record.phase = VolumeOperationPhase::Loading,
        ProgressEvent::Unpacking => record.phase = VolumeOperationPhase::Unpacking,
        ProgressEvent::PreviousDataKept(volume) | ProgressEvent::Restored(volume) => {
            record.previous_data = unless_empty(volume);
        }
        ProgressEvent::Done => record.phase = VolumeOperationPhase::Done,
        ProgressEvent::Failed(error) => {
            record.phase = VolumeOperationPhase::Failed;
            record.error = Some(error.message.clone());
        }
        ProgressEvent::Output(_) | ProgressEvent::Moved(_) | ProgressEvent::Copied => {}
    }
}

/// Returns the running and recent operations on a volume, the newest first. Their messages can quote the volume's data, so only
/// callers that may restore the volume get them.
pub async fn list(
    app: &App,
    caller: &Caller,
    view: &View,
    volume: &str,
) -> Result<Vec<VolumeOperationRecord>, Error> {
    caller.authorize_volume(view, VolumeOperation::ListBackups, volume)?;
    let may_restore = caller.authorize_volume(view, VolumeOperation::Restore, volume).is_ok();
    let mut records = app.dispatcher()?.volume_operations().collect(volume).await;
    if let Some(resumed) = unrecorded_operation(view, volume, &records) {
        records.insert(0, resumed);
    }
    for record in &mut records {
        let may_read_command = caller.is_admin() || record.account == caller.name();
        if !may_restore || record.has_own_command && !may_read_command {
            (record.error, record.warnings) = (None, Vec::new());
        }
    }
    Ok(records)
}

/// Derives the record of a running move or restore from the volume's claim, if the manager that began it has lost its own.
fn unrecorded_operation(
    state: &State,
    volume: &str,
    records: &[VolumeOperationRecord],
) -> Option<VolumeOperationRecord> {
    let maintenance = state.claim_table.on_volume(volume).find_map(|claim| claim.maintenance)?;
    let (kind, phase, to) = match maintenance.work {
        MaintenanceOperation::Move { to, .. } => {
            (VolumeOperationKind::Move, VolumeOperationPhase::Finishing, state.node(to))
        }
        MaintenanceOperation::Restore => {
            (VolumeOperationKind::Restore, VolumeOperationPhase::Switching, None)
        }
    };
    let started = maintenance.began.to_string();
    // The state may be older than a record of the operation's end.
    let is_later = |time: &String| time.trim_end_matches('Z') >= started.trim_end_matches('Z');
    if records.iter().any(|it| it.kind == kind && it.ended.as_ref().is_none_or(is_later)) {
        return None;
    }
    Some(VolumeOperationRecord {
        phase,
        destination: to.map(|node| node.title()),
        ..VolumeOperationRecord::new(
            format!("{:016x}", maintenance.began.0),
            volume.to_owned(),
            kind,
            started,
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_domain::task::Slot;
    use swarm_domain::volume::claim::VolumeMaintenance;
    use swarm_domain::{ClaimId, Timestamp, VolumeClaim};
    use swarm_state::fixtures::{commit, node, node_id, small};
    use swarm_state::{Change, Object, Precondition};

    use super::*;

    #[test]
    fn a_move_is_listed_once_whether_or_not_its_manager_has_restarted() {
        let id = ClaimId::from_bytes([1; 16]);
        let mut claim = VolumeClaim::new(id, ("web1", Slot::Number(1)), "db", &node(1));
        let work = MaintenanceOperation::Move { to: node_id(2), rate: 0 };
        claim.maintenance = Some(VolumeMaintenance { by: node_id(1), began: Timestamp(50), work });
        let (mut state, object) = (small(), Object::Claim(Arc::new(claim)));
        assert_eq!(unrecorded_operation(&state, "db", &[]), None);
        commit(&mut state, vec![Change::Put { object, expect: Precondition::Any }]).0.unwrap();
        let derived = unrecorded_operation(&state, "db", &[]).unwrap();
        assert_eq!(
            (derived.kind, derived.destination.as_deref()),
            (VolumeOperationKind::Move, Some("n2"))
        );
        for (ended, is_derived) in [(None, false), (Some(60), false), (Some(40), true)] {
            let ended = ended.map(|it| Timestamp(it).to_string());
            let known = [VolumeOperationRecord { ended, ..derived.clone() }];
            assert_eq!(unrecorded_operation(&state, "db", &known).is_some(), is_derived);
        }
    }
}
