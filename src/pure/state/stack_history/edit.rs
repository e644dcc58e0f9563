//! Edits the history of one stack, and turns the result into changes of the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::stack::{
    DeployFile, DeployRecord, MAX_RECORDED_DEPLOYS, RecordedFiles, RecordedSnapshot, SnapshotIndex,
    Stack, StackContent, StackContentBody, StackSnapshot,
};
use swarm_domain::{StackContentId, Timestamp};

use super::recorded_spec;
use crate::{Change, Object, ObjectKey, Precondition, State};

const MAX_SNAPSHOT_SERVICES: usize = 1_000;
/// The maximum total size of the services in a stored snapshot of a stack, in bytes.
const MAX_SNAPSHOT_BYTES: usize = 4 << 20;
/// The maximum size of the content objects in one Raft command, and so of one content object, in bytes.
const MAX_BATCH_BYTES: usize = 768 << 10;

/// A working copy of one stack's history.
#[derive(Debug)]
pub struct StackHistoryEdit<'a> {
    pub state: &'a State,
    /// The edited stack. An empty one is removed from the cluster state.
    pub stack: Stack,
    /// The content objects that the edit has added, each with its encoded size in bytes.
    added: BTreeMap<StackContentId, (Arc<StackContent>, usize)>,
}

impl<'a> StackHistoryEdit<'a> {
    /// Begins to edit the history of the named stack, which need not exist.
    pub fn new(state: &'a State, name: &str) -> Self {
        Self { state, stack: state.stack_or_new(name), added: BTreeMap::new() }
    }

    /// Appends a deployment, and drops the oldest one if the history is full.
    pub fn push(&mut self, record: DeployRecord) {
        self.stack.deploys.push(record);
        let expired = self.stack.deploys.len().saturating_sub(MAX_RECORDED_DEPLOYS);
        self.stack.deploys.drain(..expired);
    }

    /// Stores the files of a deployment, unless they are too large.
    pub fn store_files(&mut self, files: &[DeployFile]) -> RecordedFiles {
        if files.is_empty() {
            return RecordedFiles::Absent;
        }
        if !DeployFile::fit_in_history(files) {
            return RecordedFiles::TooLarge;
        }
        RecordedFiles::Stored(self.store(StackContentBody::Files(files.to_vec())).0)
    }

    /// Stores a snapshot of the stack, unless it is too large.
    pub fn store_snapshot(&mut self, snapshot: &StackSnapshot) -> RecordedSnapshot {
        if snapshot.services.len() > MAX_SNAPSHOT_SERVICES {
            return RecordedSnapshot::TooLarge;
        }
        let (mut services, mut total) = (Vec::new(), 0);
        for service in snapshot.services.values() {
            let (id, size) = self.store(StackContentBody::Service(Arc::clone(service)));
            total += size;
            if size > MAX_BATCH_BYTES || total > MAX_SNAPSHOT_BYTES {
                return RecordedSnapshot::TooLarge;
            }
            services.push(id);
        }
        let index = SnapshotIndex { services, networks: snapshot.networks.clone() };
        match self.store(StackContentBody::Index(index)) {
            (id, ..=MAX_BATCH_BYTES) => RecordedSnapshot::Stored(id),
            _ => RecordedSnapshot::TooLarge,
        }
    }

    /// Returns the snapshot of the stack that a deployment has recorded, if it has one.
    pub fn snapshot(&self, record: &DeployRecord) -> Option<StackSnapshot> {
        let RecordedSnapshot::Stored(id) = record.snapshot else { return None };
        let index = self.index(id)?;
        let services = index.services.iter().map(|id| match &self.content(*id)?.body {
            StackContentBody::Service(it) => Some((it.spec.name.clone(), Arc::clone(it))),
            StackContentBody::Files(_) | StackContentBody::Index(_) => None,
        });
        let services = services.collect::<Option<_>>()?;
        Some(StackSnapshot { services, networks: index.networks.clone() })
    }

    /// Returns the commands that write the edit, in order; none if nothing has changed.
    ///
    /// The earlier commands only add content. The last one writes the stack, provided that nobody else has done so
    /// meanwhile. It also removes the content, secrets and configs that only expired deployments needed.
    pub fn into_commands(self, now: Timestamp) -> Vec<Vec<Change>> {
        let Some(write) = self.state.stack_change(self.stack.clone()) else { return Vec::new() };
        let needed = self.needed_contents();
        let (mut commands, mut command, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (content, size) in needed.iter().filter_map(|id| self.added.get(id)) {
            if bytes + size > MAX_BATCH_BYTES {
                commands.push(std::mem::take(&mut command));
                bytes = 0;
            }
            bytes += size;
            let object = Object::StackContent(Arc::clone(content));
            command.push(Change::Put { object, expect: Precondition::Any });
        }
        let contents = self.state.contents_of(self.stack.id);
        let expired: Vec<_> = contents.filter(|it| !needed.contains(&it.id)).collect();
        let mut removed: Vec<_> =
            expired.iter().map(|it| ObjectKey::StackContent(it.stack, it.id)).collect();
        removed.extend(self.state.expired_secrets_and_configs(
            &self.stack.name,
            expired.iter().filter_map(|it| recorded_spec(it)),
            needed.iter().filter_map(|id| recorded_spec(self.content(*id)?)),
            now,
        ));
        let delete = |key| Change::Delete { key, expect: Precondition::Any };
        command.extend(removed.into_iter().map(delete));
        command.push(write);
        commands.push(command);
        commands
    }

    /// Adds a content object unless the history has it, and returns its ID and its encoded size in bytes.
    fn store(&mut self, body: StackContentBody) -> (StackContentId, usize) {
        let (content, size) = StackContent::with_size(self.stack.id, body);
        let id = content.id;
        if self.content(id).is_none() {
            self.added.insert(id, (Arc::new(content), size));
        }
        (id, size)
    }

    fn content(&self, id: StackContentId) -> Option<&StackContent> {
        let added = self.added.get(&id).map(|(content, _)| content);
        added.or_else(|| self.state.stack_contents.get(&(self.stack.id, id))).map(Arc::as_ref)
    }

    fn index(&self, id: StackContentId) -> Option<&SnapshotIndex> {
        match &self.content(id)?.body {
            StackContentBody::Index(index) => Some(index),
            StackContentBody::Files(_) | StackContentBody::Service(_) => None,
        }
    }

    /// Returns the IDs of all content objects to which the stack's deployments refer.
    fn needed_contents(&self) -> BTreeSet<StackContentId> {
        let mut needed = BTreeSet::new();
        for record in &self.stack.deploys {
            if let RecordedFiles::Stored(id) = record.files {
                needed.insert(id);
            }
            if let RecordedSnapshot::Stored(id) = record.snapshot {
                needed.insert(id);
                needed.extend(self.index(id).into_iter().flat_map(|it| &it.services));
            }
        }
        needed
    }
}
