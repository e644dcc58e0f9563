//! This manager's copy of the audit log. The replicated state holds the newest records; an async task writes them to
//! files, and fetches missed records from other managers.

mod backlog;
mod files;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tonic::{Request, Response, Status};

use backlog::{AuditBacklog, AuditBacklogFiles};
use files::AuditFiles;
pub use files::AuditStorage;

use swarm_domain::access::audit::{AuditEvent, AuditRecord};
use swarm_domain::{NodeId, Timestamp};
use swarm_env::{AsyncTaskScope, Env, LogThrottle};
use swarm_leader::DialManager;
use swarm_raft::Store;
use swarm_state::View;
use swarm_wire::manager::audit_client::AuditClient;
use swarm_wire::manager::{AuditReply, AuditReport, AuditRequest, audit_server};

use super::tunnels::NodeTunnels;

/// Minimum interval between two writes to the audit log files, so that a busy cluster writes records in batches.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between checks for expired audit log files.
const TRIM_INTERVAL: Duration = Duration::from_secs(3_600);
/// The delay before a failed write of the audit log is retried. `MAX_FETCH_ATTEMPTS` limits the attempts to fetch missing
/// audit records from other managers.
const RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_FETCH_ATTEMPTS: u32 = 30;
/// The delay between two attempts to commit, through Raft, the audit records that could not be committed earlier. Each
/// attempt times out after `BACKLOG_COMMIT_TIMEOUT`.
const BACKLOG_RETRY_DELAY: Duration = Duration::from_secs(1);
const BACKLOG_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for another manager to return audit records. Verifying another manager's whole audit log has the longer
/// `CHECK_TIMEOUT`.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum bytes of record text in one response to another manager.
const MAX_REPLY_BYTES: usize = 2 << 20;

/// The audit log of this manager. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("AuditLog({files:?})")]
pub struct AuditLog {
    env: Env,
    store: Store,
    dial: DialManager,
    tunnels: NodeTunnels,
    scope: AsyncTaskScope,
    files: Option<AuditFiles>,
    backlog: watch::Sender<AuditBacklog>,
}

/// The result of verifying a manager's copy of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct AuditVerification {
    /// The sequence number of the first record in the verified copy of the audit log.
    pub first: u64,
    /// The sequence number of the last record in the verified copy of the audit log.
    pub last: u64,
    /// Descriptions of the problems that verifying the audit log found, such as missing or altered records.
    pub flaws: Vec<String>,
}

impl AuditLog {
    pub(super) fn start(
        storage: Option<AuditStorage>,
        node: NodeId,
        env: &Env,
        store: &Store,
        scope: &AsyncTaskScope,
        dial: DialManager,
        tunnels: NodeTunnels,
    ) -> Self {
        let backlog_files =
            storage.clone().map(|storage| AuditBacklogFiles { storage, env: env.clone() });
        let files = storage.map(|storage| AuditFiles::new(storage, env.clone()));
        let (env, store, scope) = (env.clone(), store.clone(), scope.clone());
        let log =
            Self { env, store, dial, tunnels, scope, files, backlog: watch::Sender::default() };
        log.scope.spawn("audit backlog", log.clone().commit_backlog(backlog_files, node));
        if let Some(files) = log.files.clone() {
            log.scope.spawn("audit", log.clone().write(files));
        }
        log
    }

    /// Queues the audit record of an event that could not be committed through Raft, and commits it as soon as possible.
    pub fn defer(&self, event: AuditEvent, at: Timestamp) {
        self.backlog.send_modify(|backlog| backlog.push(event, at));
    }

    /// Saves the backlog of uncommitted audit records to disk and commits it through Raft, until the async task is
    /// cancelled. A commit with an unknown outcome is retried, so a record may appear twice in the audit log.
    async fn commit_backlog(self, files: Option<AuditBacklogFiles>, node: NodeId) {
        let mut changes = self.backlog.subscribe();
        // The backlog that the files hold; `None` after a failed attempt to save it.
        let mut saved = None;
        if let Some(files) = files.clone() {
            let loaded = self.scope.blocking(move || files.load()).await.unwrap_or_default();
            saved = Some(loaded.clone());
            self.backlog.send_modify(|backlog| backlog.prepend(loaded));
        }
        loop {
            let backlog = changes.borrow_and_update().clone();
            let is_empty = backlog.is_empty();
            if let Some(files) = files.clone().filter(|_| saved.as_ref() != Some(&backlog)) {
                let result = self.blocking(move || files.save(&backlog).map(|()| backlog)).await;
                saved = result
                    .inspect_err(|error| tracing::debug!(%error, "cannot save the audit backlog"))
                    .ok();
            }
            if is_empty {
                if changes.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let manager = self.store.view().node(node).map(|node| node.title()).unwrap_or_default();
            let mut batch = Vec::new();
            self.backlog.send_modify(|backlog| batch = backlog.next_batch(manager));
            let count = batch.len();
            match self.store.propose(None, batch, BACKLOG_COMMIT_TIMEOUT).await {
                Ok(_) => self.backlog.send_modify(|backlog| backlog.remove_committed(count)),
                Err(_) => self.env.clock.sleep(BACKLOG_RETRY_DELAY).await,
            }
        }
    }

    /// Writes new audit records from the cluster state to the audit log files, until the async task is cancelled.
    async fn write(self, files: AuditFiles) {
        let clock = Arc::clone(&self.env.clock);
        let mut views = self.store.watch();
        let mut written: Option<Arc<AuditRecord>> = None;
        let mut trimmed = None;
        let (mut asked, mut failures) = (0, LogThrottle::default());
        loop {
            let view = views.borrow_and_update().clone();
            let is_new = view.last_record().is_some_and(|last| {
                // Comparing pointers is cheap, and most log entries add no record.
                !written.as_ref().is_some_and(|written| Arc::ptr_eq(written, last))
            });
            let now = clock.instant();
            if trimmed.is_none_or(|at| now.since(at) >= TRIM_INTERVAL) {
                trimmed = Some(now);
                let access = view.cluster.as_ref().and_then(|it| it.spec.access.as_ref());
                let limits = access.and_then(|it| it.audit).unwrap_or_default();
                let (files, at) = (files.clone(), view.clock);
                let done = self.blocking(move || files.trim(limits, at)).await;
                if let Err(error) = done {
                    tracing::warn!(%error, "cannot remove expired audit log records");
                }
            }
            let pause = match is_new {
                true => match self.catch_up(&files, &view, asked).await {
                    Ok(true) => {
                        written = view.last_record().cloned();
                        asked = 0;
                        WRITE_INTERVAL
                    }
                    Ok(false) => {
                        asked += 1;
                        RETRY_DELAY
                    }
                    Err(error) => {
                        if failures.record(now).is_some() {
                            tracing::error!(%error, "the audit log cannot be written on this manager: the other \
                                 managers have their own copies, and this one will retry");
                        }
                        RETRY_DELAY
                    }
                },
                false => {
                    tokio::select! {
                        changed = views.changed() => if changed.is_err() { return },
                        () = clock.sleep(TRIM_INTERVAL) => {}
                    }
                    continue;
                }
            };
            clock.sleep(pause).await;
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let done = self.scope.blocking(work).await;
        done.unwrap_or_else(|| Err(io::Error::other("the audit log operation was cancelled")))
    }

    /// Writes the audit records that the files do not have yet. Returns `false` if older missing records could not be
    /// fetched from other managers yet. `asked` is the number of attempts to fetch them so far.
    async fn catch_up(&self, files: &AuditFiles, view: &View, asked: u32) -> io::Result<bool> {
        let Some(oldest) = view.audit.values().next().cloned() else { return Ok(true) };
        let own = files.clone();
        let last = self.blocking(move || own.last()).await?;
        let known = last.as_ref().map_or(0, |last| last.number);
        let is_gap = known + 1 < oldest.number;
        if is_gap && !self.fetch(files, last, &oldest).await? && asked < MAX_FETCH_ATTEMPTS {
            return Ok(false);
        }
        let (own, view) = (files.clone(), view.clone());
        self.blocking(move || own.append(&unwritten(&own, &view)?)).await?;
        Ok(true)
    }

    /// Fetches the missing audit records before `until` from the other managers. Records that no manager has any more are
    /// skipped.
    async fn fetch(
        &self,
        files: &AuditFiles,
        mut last: Option<Arc<AuditRecord>>,
        until: &AuditRecord,
    ) -> io::Result<bool> {
        let managers = self.tunnels.other_managers();
        let mut is_whole = managers.is_empty();
        for addr in managers {
            loop {
                let from = last.as_ref().map_or(1, |last| last.number + 1);
                if from >= until.number {
                    return Ok(true);
                }
                let mut client = AuditClient::new((self.dial)(addr))
                    .max_decoding_message_size(2 * MAX_REPLY_BYTES);
                let asked = client.read(AuditRequest { from });
                let Ok(Ok(reply)) = self.env.clock.timeout(READ_TIMEOUT, asked).await else {
                    break;
                };
                let records = reply.into_inner().records.into_iter();
                let records = records.filter_map(|it| AuditRecord::try_from(it).ok());
                let mut fitting = Vec::new();
                for record in records.take_while(|it| it.number < until.number) {
                    let is_next = last.as_ref().is_none_or(|last| record.before == last.hash());
                    if !is_next {
                        break;
                    }
                    last = Some(Arc::new(record));
                    fitting.extend(last.clone());
                }
                if fitting.is_empty() {
                    // The manager responded, and has no more records.
                    is_whole = true;
                    break;
                }
                let own = files.clone();
                self.blocking(move || own.append(&fitting)).await?;
            }
        }
        Ok(is_whole)
    }

    /// Calls `visit` for the records in this manager's copy of the audit log, newest first, until it returns `false`.
    pub async fn search<T: Send + 'static>(
        &self,
        view: View,
        mut found: T,
        visit: impl Fn(&mut T, &AuditRecord) -> bool + Send + 'static,
    ) -> io::Result<T> {
        let files = self.files.clone();
        let search = move || {
            let newer = match &files {
                Some(files) => unwritten(files, &view)?,
                None => view.audit.values().cloned().collect(),
            };
            if newer.iter().rev().all(|record| visit(&mut found, record))
                && let Some(files) = files
            {
                files.visit_backwards(&mut |record| visit(&mut found, &record))?;
            }
            Ok(found)
        };
        self.blocking(search).await
    }

    /// Verifies this manager's copy of the audit log: each record against the previous one, and the last one against the
    /// replicated state.
    pub async fn check(&self) -> io::Result<AuditVerification> {
        let Some(files) = self.files.clone() else { return Ok(AuditVerification::default()) };
        let view = self.store.view();
        let backlog_flaws = self.backlog.borrow().flaws();
        let mut found = self.blocking(move || check(&files, &view)).await?;
        found.flaws.extend(backlog_flaws);
        Ok(found)
    }

    /// Has the other managers verify their copies of the audit log. Returns the results by manager address.
    pub async fn check_others(
        &self,
    ) -> Vec<(std::net::SocketAddr, Result<AuditVerification, String>)> {
        let ask = |addr| async move {
            let mut client = AuditClient::new((self.dial)(addr));
            let asked = client.check(AuditRequest { from: 0 });
            let result = match self.env.clock.timeout(CHECK_TIMEOUT, asked).await {
                Ok(Ok(reply)) => {
                    let AuditReport { first, last, flaws } = reply.into_inner();
                    Ok(AuditVerification { first, last, flaws })
                }
                Ok(Err(status)) => Err(status.message().to_owned()),
                Err(late) => Err(late.to_string()),
            };
            (addr, result)
        };
        futures::future::join_all(self.tunnels.other_managers().into_iter().map(ask)).await
    }
}

/// Returns the audit records in the cluster state that are not written to the files yet.
fn unwritten(files: &AuditFiles, view: &View) -> io::Result<Vec<Arc<AuditRecord>>> {
    let after =
        |number: u64| view.audit.range(number + 1..).map(|(_, it)| Arc::clone(it)).collect();
    let Some(last) = files.last()? else { return Ok(after(0)) };
    match (view.audit.get(&last.number), view.audit.values().next()) {
        (Some(known), _) if *known == last => return Ok(after(last.number)),
        (None, Some(oldest)) if oldest.number > last.number => return Ok(after(last.number)),
        _ => {}
    }
    // The state was replaced by a restored backup. The records after the last common one are appended to the existing
    // records.
    let mut common = 0;
    files.visit_backwards(&mut |record| {
        if view.audit.get(&record.number).is_some_and(|it| **it == record) {
            common = record.number;
        }
        let oldest = view.audit.values().next().map_or(0, |it| it.number);
        common == 0 && record.number >= oldest
    })?;
    Ok(after(common))
}

fn check(files: &AuditFiles, view: &View) -> io::Result<AuditVerification> {
    let written = files.last()?.map_or(0, |it| it.number);
    let mut found = AuditVerification::default();
    let mut last: Option<AuditRecord> = None;
    files.visit_forwards(0, &mut |record| {
        let number = record.number;
        match &last {
            None => found.first = number,
            Some(last) if record.before == last.hash() && number == last.number + 1 => {}
            Some(last) if number <= last.number => found.flaws.push(format!(
                "records {number} to {} appear twice because a backup was restored",
                last.number
            )),
            Some(last) if number > last.number + 1 => found.flaws.push(format!(
                "records {} to {} are missing",
                last.number + 1,
                number - 1
            )),
            Some(_) => {
                found
                    .flaws
                    .push(format!("record {} was modified after it was written", number - 1));
            }
        }
        found.flaws.extend(reported_loss(&record));
        last = Some(record);
        true
    })?;
    if let Some(last) = last {
        found.last = last.number;
        let known = view.audit.get(&last.number);
        if known.is_some_and(|known| known.hash() != last.hash()) {
            found.flaws.push(format!(
                "record {} differs from the copy in the swarm's replicated state",
                last.number
            ));
        }
    }
    found.flaws.extend(view.audit.range(found.last + 1..).filter_map(|(_, it)| reported_loss(it)));
    if found.last < written {
        found.flaws.push(format!(
            "records {} to {written} cannot be read: this manager gets them again with the next record",
            found.last + 1
        ));
        files.invalidate_tail();
    }
    Ok(found)
}

/// If an audit record reports that other records were lost, returns a description of that loss for the verification
/// result.
fn reported_loss(record: &AuditRecord) -> Option<String> {
    let event = Some(AuditEvent::read(&record.text)).filter(AuditEvent::is_loss)?;
    Some(format!(
        "{} lost records before record {} ({}) because of a full disk or a lost quorum",
        event.manager,
        record.number,
        record.at.brief()
    ))
}

fn failed(error: &io::Error) -> Status {
    Status::unavailable(format!("the audit log cannot be read: {error}"))
}

#[tonic::async_trait]
impl audit_server::Audit for AuditLog {
    async fn read(&self, request: Request<AuditRequest>) -> Result<Response<AuditReply>, Status> {
        let from = request.into_inner().from;
        let Some(files) = self.files.clone() else {
            return Ok(Response::new(AuditReply::default()));
        };
        let read = move || {
            let (mut records, mut bytes) = (Vec::new(), 0);
            files.visit_forwards(from, &mut |record| {
                bytes += record.text.len() + 64;
                records.push((&record).into());
                bytes < MAX_REPLY_BYTES
            })?;
            Ok(AuditReply { records })
        };
        Ok(Response::new(self.blocking(read).await.map_err(|error| failed(&error))?))
    }

    async fn check(&self, _: Request<AuditRequest>) -> Result<Response<AuditReport>, Status> {
        let AuditVerification { first, last, flaws } =
            self.check().await.map_err(|error| failed(&error))?;
        Ok(Response::new(AuditReport { first, last, flaws }))
    }
}
