//! The rules of a stack's history, as pure functions: when a deployment may begin, what it records, and how it ends.

use std::collections::BTreeMap;

use swarm_domain::service::verdict::{Verdict, VerdictState};
use swarm_domain::stack::{
    DEPLOY_LEASE, DeployFile, DeployNumber, DeployOutcome, DeployProgress, DeployRecord,
    DeploySource, RecordedFiles, RecordedSnapshot, StackSnapshot,
};
use swarm_domain::{TaskId, Timestamp};
use swarm_health::verdict::deploy_verdict;
use swarm_state::{StackHistoryEdit, State};

use crate::Error;

/// The maximum length of the reason for a deployment's failure, in characters.
const MAX_REASON_CHARS: usize = 2_000;

/// The last lines of failed tasks, from which the reason of a failure quotes.
pub type TaskOutput = BTreeMap<TaskId, Vec<String>>;

/// A deployment that a client is about to make.
#[derive(Clone, Debug)]
pub struct NewDeploy {
    pub source: DeploySource,
    /// The stack files of the deployment; `None` if they are too large to be stored.
    pub files: Option<Vec<DeployFile>>,
    /// The number of the stack's newest deployment when this one was planned; 0 if there was none.
    pub planned_after: DeployNumber,
}

/// Adds a running deployment to the history, after an entry for the present state if no entry has it. Returns the number
/// of the new deployment.
pub(super) fn begin(
    edit: &mut StackHistoryEdit<'_>,
    author: &str,
    new: &NewDeploy,
    now: Timestamp,
) -> Result<DeployNumber, Error> {
    let rival = edit.stack.deploys.iter().rfind(|it| {
        it.is_applying() && it.has_live_client(now)
            || it.source.is_from_client() && it.number > new.planned_after
    });
    if let Some(DeployRecord { number, author, .. }) = rival {
        return Err(Error::conflict(format!(
            "stack {0} is being changed by deployment {number} of {author}, so nothing was changed: \
             try again when `swarm stack history {0}` shows its outcome",
            edit.stack.name
        )));
    }
    if edit.stack.deploys.last().is_some_and(DeployRecord::is_applying) {
        settle(edit, &TaskOutput::new(), now);
    } else if let Some(record) = running(edit) {
        // A client that still monitors its services may yet be superseded.
        let enough = if record.has_live_client(now) {
            VerdictState::Succeeded
        } else {
            VerdictState::Monitoring
        };
        conclude(edit, enough, &TaskOutput::new(), now);
        let reason =
            format!("the next deployment, by {author}, began before the services had converged");
        end(edit, DeployOutcome::Interrupted, &reason, now);
    }
    let state = edit.state;
    record_found_state(edit, state, StackSnapshot::has_same_settings);
    let files = new.files.as_ref().map_or(RecordedFiles::TooLarge, |it| edit.store_files(it));
    let number = edit.stack.next_number();
    edit.push(DeployRecord {
        author: author.to_owned(),
        requester: requester(state, &edit.stack.name, author),
        files,
        lease_expires_at: Some(now.after(DEPLOY_LEASE)),
        ..DeployRecord::new(number, new.source.clone(), now)
    });
    Ok(number)
}

/// Returns the user who has asked for a deployment, if its author is the stack's git source.
fn requester(state: &State, stack: &str, author: &str) -> Option<String> {
    let source = state.git_source(stack).filter(|it| it.deployer_account().name == author)?;
    source.status.requester().map(str::to_owned)
}

/// Records what the client of the stack's newest deployment reports. A deployment that has ended stays as it is.
pub(super) fn report(edit: &mut StackHistoryEdit<'_>, progress: &DeployProgress, now: Timestamp) {
    let Some(record) = edit.stack.deploys.last_mut() else { return };
    if record.lease_expires_at.is_none() {
        return;
    }
    // The client was taken for lost, but was only cut off for a while.
    if record.outcome == DeployOutcome::Interrupted {
        (record.outcome, record.snapshot) = (DeployOutcome::Running, RecordedSnapshot::Pending);
        (record.finished_at, record.reason) = (None, String::new());
    }
    let goes_on = matches!(progress, DeployProgress::Heartbeat | DeployProgress::Applied);
    record.lease_expires_at = goes_on.then(|| now.after(DEPLOY_LEASE));
    if *progress != DeployProgress::Heartbeat {
        take_snapshot(edit);
    }
    match progress {
        DeployProgress::Heartbeat | DeployProgress::Applied | DeployProgress::Detached => {}
        // The client has seen the end of each service's monitor period, which a restart since then does not undo.
        DeployProgress::Finished => {
            conclude(edit, VerdictState::Monitoring, &TaskOutput::new(), now)
        }
        DeployProgress::Interrupted { reason } => {
            end(edit, DeployOutcome::Interrupted, reason, now)
        }
        DeployProgress::Failed { reason } => fail(edit, reason, now),
        DeployProgress::RolledBack { reason } => end(edit, DeployOutcome::RolledBack, reason, now),
    }
}

/// Ends the running deployment if it is one of `author` whose client has not reported its end. Its changes are recorded.
pub(super) fn interrupt(
    edit: &mut StackHistoryEdit<'_>,
    author: &str,
    reason: &str,
    now: Timestamp,
) {
    if running(edit).is_some_and(|it| it.author == author && it.lease_expires_at.is_some()) {
        take_snapshot(edit);
        end(edit, DeployOutcome::Interrupted, reason, now);
    }
}

/// Decides the outcome of a running deployment whose client has detached or is lost, as soon as it is known.
pub fn settle(edit: &mut StackHistoryEdit<'_>, output: &TaskOutput, now: Timestamp) {
    let Some(record) = running(edit).filter(|it| !it.has_live_client(now)) else { return };
    if !record.is_applying() {
        conclude(edit, VerdictState::Succeeded, output, now);
        return;
    }
    let expired_lease = record.lease_expires_at;
    take_snapshot(edit);
    let reason = "the client was lost before it had made all changes: deploy again to continue";
    end(edit, DeployOutcome::Interrupted, reason, now);
    // The expired lease lets the client continue if it comes back.
    if let Some(record) = edit.stack.deploys.last_mut() {
        record.lease_expires_at = expired_lease;
    }
}

/// Records the changes that were made to a stack without a deployment. `before` is the cluster state before those
/// changes. Scaling and forced restarts get no entry. The history of a stack that was removed is removed too.
pub fn record_external_changes(edit: &mut StackHistoryEdit<'_>, before: &State) {
    let (state, name) = (edit.state, edit.stack.name.clone());
    if !state.stack_has_objects(&name) {
        // The reason why a first deployment failed stays readable.
        if edit.stack.deploys.iter().any(|it| it.outcome != DeployOutcome::RolledBack) {
            edit.stack.deploys.clear();
        }
        return;
    }
    if edit.stack.deploys.is_empty() {
        if before.stack_snapshot(&name).has_same_versions(&state.stack_snapshot(&name)) {
            return;
        }
        record_found_state(edit, before, StackSnapshot::has_same_versions);
        if edit.stack.deploys.is_empty() {
            return;
        }
    }
    record_found_state(edit, state, StackSnapshot::has_same_versions);
}

/// Gives a stack without a history its first entry, which describes the stack as it is now.
pub(super) fn take_over(edit: &mut StackHistoryEdit<'_>) {
    if edit.stack.deploys.is_empty() {
        let state = edit.state;
        record_found_state(edit, state, StackSnapshot::has_same_settings);
    }
}

/// Returns the deployment whose stored files describe the stack after these deployments. Rollbacks lead to earlier files.
pub fn files_in_effect(deploys: &[DeployRecord]) -> Option<DeployNumber> {
    let last_in_effect = |deploys: &[DeployRecord]| {
        deploys.iter().rposition(|it| it.outcome != DeployOutcome::RolledBack && !it.is_applying())
    };
    let (earlier, rest) = deploys.split_at(last_in_effect(deploys)?);
    let record = rest.first()?;
    match (record.files, &record.source) {
        (RecordedFiles::Stored(_), _) => Some(record.number),
        (RecordedFiles::TooLarge, _) => None,
        (RecordedFiles::Absent, DeploySource::Rollback { to: Some(number) }) => {
            let index = earlier.iter().position(|it| it.number == *number)?;
            match earlier.get(index)?.files {
                RecordedFiles::Stored(_) => Some(*number),
                RecordedFiles::Absent | RecordedFiles::TooLarge => {
                    files_in_effect(earlier.get(..=index)?)
                }
            }
        }
        (RecordedFiles::Absent, DeploySource::Rollback { to: None }) => {
            files_in_effect(earlier.get(..last_in_effect(earlier)?)?)
        }
        (RecordedFiles::Absent, _) => files_in_effect(earlier),
    }
}

/// Adds an entry for the stack as it is in `state`, unless `is_same` finds that the history already has it.
fn record_found_state(
    edit: &mut StackHistoryEdit<'_>,
    state: &State,
    is_same: fn(&StackSnapshot, &StackSnapshot) -> bool,
) {
    let (name, number) = (edit.stack.name.clone(), edit.stack.next_number());
    let (found, known) = (state.stack_snapshot(&name), snapshot_before(edit, number));
    if known.as_ref().is_some_and(|known| is_same(known, &found)) {
        return;
    }
    let snapshot = edit.store_snapshot(&found);
    let source = if number == 1 { DeploySource::TakenOver } else { DeploySource::External };
    if snapshot == RecordedSnapshot::TooLarge && source == DeploySource::External {
        return;
    }
    let changed_at = state.stack_services(&name).map(|(it, _)| it.meta.updated_at).max();
    let previous_at = edit.stack.deploys.last().map(|it| it.started_at);
    let changes = known.map(|known| found.changes_since(&known)).unwrap_or_default();
    edit.push(DeployRecord {
        author: state.authors_of_changes(&name, &changes, edit.stack.deploys.last()),
        snapshot,
        changes,
        outcome: DeployOutcome::Unknown,
        ..DeployRecord::new(number, source, changed_at.max(previous_at).unwrap_or(state.clock))
    });
}

/// Returns the stack as the history has it before the deployment with this number; `None` if it was too large.
fn snapshot_before(edit: &StackHistoryEdit<'_>, number: DeployNumber) -> Option<StackSnapshot> {
    let mut earlier = edit.stack.deploys.iter().filter(|it| it.number < number);
    match earlier.rfind(|it| it.outcome != DeployOutcome::RolledBack) {
        Some(record) => edit.snapshot(record),
        None => Some(StackSnapshot::default()),
    }
}

/// Returns the stack's newest deployment, if it is running.
pub fn running<'a>(edit: &'a StackHistoryEdit<'_>) -> Option<&'a DeployRecord> {
    edit.stack.deploys.last().filter(|it| it.outcome == DeployOutcome::Running)
}

/// Records the stack's services in the running deployment, unless it already has them.
fn take_snapshot(edit: &mut StackHistoryEdit<'_>) {
    let Some(number) = running(edit).filter(|it| it.is_applying()).map(|it| it.number) else {
        return;
    };
    let present = edit.state.stack_snapshot(&edit.stack.name);
    let changes = snapshot_before(edit, number).map(|before| present.changes_since(&before));
    let snapshot = edit.store_snapshot(&present);
    if let Some(record) = edit.stack.deploys.last_mut() {
        (record.snapshot, record.changes) = (snapshot, changes.unwrap_or_default());
    }
}

fn verdict(edit: &StackHistoryEdit<'_>, now: Timestamp) -> Option<Verdict> {
    let record = running(edit)?;
    let before = snapshot_before(edit, record.number).unwrap_or_default();
    let after = edit.snapshot(record).unwrap_or_default();
    Some(deploy_verdict(edit.state, &edit.stack.name, record, (&before, &after), now))
}

/// Returns the task whose output [`settle`] would quote.
pub fn failed_task(edit: &StackHistoryEdit<'_>, now: Timestamp) -> Option<TaskId> {
    running(edit).filter(|it| !it.has_live_client(now) && !it.is_applying())?;
    Some(verdict(edit, now).filter(Verdict::is_failure)?.task?.id)
}

/// Ends the running deployment by its verdict, if that is final, or is no worse than `enough` and has no doubt.
fn conclude(
    edit: &mut StackHistoryEdit<'_>,
    enough: VerdictState,
    output: &TaskOutput,
    now: Timestamp,
) {
    let Some(verdict) = verdict(edit, now) else { return };
    match verdict.state {
        VerdictState::Superseded => end(edit, DeployOutcome::Interrupted, &verdict.message, now),
        VerdictState::Failed | VerdictState::Blocked => {
            let quoted = verdict.task.as_ref().and_then(|task| {
                let service = edit.state.service(edit.state.task(task.id)?.service)?;
                let subject = edit.state.current_spec(service)?.verdict_subject();
                Some(verdict.describe(&subject, output.get(&task.id)?))
            });
            fail(edit, &quoted.unwrap_or(verdict.message), now);
        }
        VerdictState::Succeeded => end(edit, DeployOutcome::Succeeded, &verdict.message, now),
        VerdictState::Monitoring
            if enough == VerdictState::Monitoring && verdict.cause.is_none() =>
        {
            end(edit, DeployOutcome::Succeeded, "", now);
        }
        VerdictState::Monitoring | VerdictState::Pending => {}
    }
}

/// Ends the running deployment as failed, or as rolled back if the services' update policies have undone all its changes.
fn fail(edit: &mut StackHistoryEdit<'_>, reason: &str, now: Timestamp) {
    let Some(record) = running(edit) else { return };
    let present = edit.state.stack_snapshot(&edit.stack.name);
    let snapshots = snapshot_before(edit, record.number).zip(edit.snapshot(record));
    let is_undone = snapshots.is_some_and(|(before, applied)| {
        present.has_same_versions(&before) && !applied.has_same_versions(&before)
    });
    end(
        edit,
        if is_undone { DeployOutcome::RolledBack } else { DeployOutcome::Failed },
        reason,
        now,
    );
}

/// Gives the running deployment its outcome.
fn end(edit: &mut StackHistoryEdit<'_>, outcome: DeployOutcome, reason: &str, now: Timestamp) {
    let newest = edit.stack.deploys.last_mut();
    let Some(record) = newest.filter(|it| it.outcome == DeployOutcome::Running) else { return };
    let printable = reason.chars().filter(|it| *it == '\n' || !it.is_control());
    record.reason = printable.take(MAX_REASON_CHARS).collect();
    (record.outcome, record.finished_at, record.lease_expires_at) = (outcome, Some(now), None);
}
