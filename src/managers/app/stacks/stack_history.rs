//! Records the deployments of stacks, and reads their history.
//!
//! A client makes a deployment with the ordinary requests, and reports its beginning and its progress here. The managers
//! take the author from the request's authentication and the service specs from the cluster state.
//!
//! The specs are stored as content-addressed objects (`state/stack_history`). The client renews a lease while it deploys;
//! without a lease, the leader decides the outcome (`controllers/stack_history`, `health/verdict`).

pub mod decisions;

pub use decisions::{NewDeploy, files_in_effect};

use swarm_domain::Timestamp;
use swarm_domain::access::Permission;
use swarm_domain::secret::masking::mask_url_passwords;
use swarm_domain::stack::{
    DeployFile, DeployNumber, DeployProgress, DeployRecord, DeploySource, MAX_DEPLOY_FILES_BYTES,
    RecordedFiles, StackSnapshot,
};
use swarm_state::{StackHistoryEdit, State};

use crate::{App, ChangeOrigin, Error, MAX_ATTEMPTS};

/// The maximum length of a stack's name, and of the URL and the commit of a deployment's source, in bytes.
const MAX_TEXT_BYTES: usize = 1_024;

/// Adds a running deployment to the history of a stack, and returns its number.
pub async fn begin_deploy(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
    mut new: NewDeploy,
) -> Result<DeployNumber, Error> {
    authorize(by, stack)?;
    check_text("stack name", stack)?;
    if !new.source.is_from_client() {
        return Err(Error::invalid(
            "Source: the kind must be command-line, dashboard, git or rollback",
        ));
    }
    if let DeploySource::Git { url, commit } = &mut new.source {
        check_text("Source.Url", url)?;
        check_text("Source.Commit", commit)?;
        // The user in an SSH URL is not a credential.
        if url.starts_with("http") {
            *url = mask_url_passwords(url);
        }
    }
    edit_history(app, stack, |edit, now| decisions::begin(edit, by.author(), &new, now)).await
}

/// Records what the client of a running deployment reports.
pub async fn report_progress(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
    number: DeployNumber,
    progress: &DeployProgress,
) -> Result<(), Error> {
    authorize(by, stack)?;
    edit_history(app, stack, |edit, now| {
        let record = find(edit, number)?;
        if record.author != by.author() {
            let text = format!("only the author of deployment {number} may report its progress");
            return Err(Error::forbidden(text));
        }
        if number + 1 == edit.stack.next_number() {
            decisions::report(edit, progress, now);
        }
        Ok(())
    })
    .await
}

/// Ends the running deployment of a stack if it is one of `author`, whose client the caller has stopped.
pub async fn interrupt_deploy(
    app: &App,
    stack: &str,
    author: &str,
    reason: &str,
) -> Result<(), Error> {
    edit_history(app, stack, |edit, now| {
        decisions::interrupt(edit, author, reason, now);
        Ok(())
    })
    .await
}

pub async fn remove_history(app: &App, by: &ChangeOrigin, stack: &str) -> Result<(), Error> {
    authorize(by, stack)?;
    edit_history(app, stack, |edit, _| {
        if edit.state.stack_services(stack).next().is_some() {
            return Err(Error::conflict(format!(
                "stack {stack} still has services: remove it with `swarm stack rm {stack}`"
            )));
        }
        if std::mem::take(&mut edit.stack.deploys).is_empty() {
            return Err(Error::not_found("stack", stack));
        }
        Ok(())
    })
    .await
}

/// Returns the recorded deployments of a stack, oldest first.
pub fn deploys(state: &State, stack: &str) -> Result<Vec<DeployRecord>, Error> {
    Ok(read_history(state, stack)?.stack.deploys)
}

/// Returns the services and networks of a stack as a deployment has specified them.
pub fn snapshot(state: &State, stack: &str, number: DeployNumber) -> Result<StackSnapshot, Error> {
    let history = read_history(state, stack)?;
    let record = find(&history, number)?;
    history.snapshot(record).ok_or_else(|| {
        Error::missing(if record.is_applying() {
            format!(
                "deployment {number} of stack {stack} is still making its changes: try again later"
            )
        } else {
            format!("stack {stack} was too large for deployment {number} to record its services")
        })
    })
}

pub fn files(state: &State, stack: &str, number: DeployNumber) -> Result<Vec<DeployFile>, Error> {
    let history = read_history(state, stack)?;
    let record = find(&history, number)?;
    match record.files {
        RecordedFiles::Stored(id) => {
            Ok(state.deploy_files(history.stack.id, id).unwrap_or_default().to_vec())
        }
        RecordedFiles::Absent => Err(Error::missing(format!(
            "deployment {number} of stack {stack} has no files, because its source is: {}",
            record.source
        ))),
        RecordedFiles::TooLarge => Err(Error::missing(format!(
            "the files of deployment {number} of stack {stack} were too large to be stored: the \
             limit is {} KiB",
            MAX_DEPLOY_FILES_BYTES >> 10
        ))),
    }
}

/// Reads the history of a stack. A stack that has not changed since its history could begin has one entry, which is not
/// stored yet.
fn read_history<'a>(state: &'a State, stack: &str) -> Result<StackHistoryEdit<'a>, Error> {
    let mut history = StackHistoryEdit::new(state, stack);
    decisions::take_over(&mut history);
    Ok(history)
}

fn find<'a>(
    history: &'a StackHistoryEdit<'_>,
    number: DeployNumber,
) -> Result<&'a DeployRecord, Error> {
    let stack = &history.stack.name;
    history.stack.deploy(number).ok_or_else(|| {
        Error::missing(format!(
            "stack {stack} has no deployment {number}: `swarm stack history {stack}` lists the \
             recorded ones"
        ))
    })
}

/// Applies a decision to the history of a stack, and commits the result. After a write conflict, it decides again.
pub async fn edit_history<T: Send>(
    app: &App,
    stack: &str,
    decide: impl Fn(&mut StackHistoryEdit<'_>, Timestamp) -> Result<T, Error> + Send,
) -> Result<T, Error> {
    let mut attempt = 1;
    'decide: loop {
        let read = app.read_to_change().await?;
        let now = app.env.clock.now().max(read.view.clock);
        let mut edit = StackHistoryEdit::new(&read.view, stack);
        let decided = decide(&mut edit, now)?;
        for command in edit.into_commands(now) {
            match app.propose(&read.store, &ChangeOrigin::daemon(), command).await {
                Ok(_) => {}
                Err(error) if attempt < MAX_ATTEMPTS && error.is_write_conflict() => {
                    attempt += 1;
                    continue 'decide;
                }
                Err(error) => return Err(error),
            }
        }
        return Ok(decided);
    }
}

pub(crate) fn authorize(by: &ChangeOrigin, stack: &str) -> Result<(), Error> {
    by.caller.authorize_account(|account| {
        account.may_in_stack(Permission::Deploy, stack).map_err(|denied| denied.to_string())
    })
}

pub(crate) fn check_text(field: &str, text: &str) -> Result<(), Error> {
    if text.is_empty() || text.len() > MAX_TEXT_BYTES || text.contains(char::is_control) {
        return Err(Error::invalid(format!(
            "{field}: use 1 to {MAX_TEXT_BYTES} bytes without control characters"
        )));
    }
    Ok(())
}
