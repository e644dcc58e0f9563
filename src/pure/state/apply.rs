//! The only code that writes the replicated state. It handles every input, is deterministic and atomic, and makes no
//! policy decisions.
//!
//! A command that is rejected halfway is undone by returning to an earlier clone of the state. The Raft log position and the
//! cluster clock advance either way.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use swarm_domain::cluster::MAX_MANAGERS;
use swarm_domain::node::{Description, ManagerStatus, Membership};
use swarm_domain::{
    Meta, Node, NodeId, Position, RaftId, Revision, Task, TaskId, TaskState, TaskStatus, Timestamp,
};

use super::clock::ClockCorrection;
use super::{
    Change, Command, Event, EventKind, Object, ObjectKey, Outcome, Precondition, Rejection, State,
    rules,
};

/// Applies a command that was committed at a Raft log position.
///
/// On success, the outcome is the log index at which the command took effect, with an event for every object that
/// actually changed. On a rejection, only the Raft log position and the cluster clock change.
pub fn apply(state: &mut State, command: &Command, position: Position) -> (Outcome, Vec<Event>) {
    CommandSequence::new(state).apply(command, position)
}

/// Applies several commands with the same results as [`apply`], but copies each part of the tables only once for all of them.
#[derive(Debug)]
pub struct CommandSequence<'a> {
    state: &'a mut State,
    checkpoint: State,
    /// The commands that lead from the checkpoint to the state.
    accepted: Vec<(&'a Command, Position)>,
}

impl<'a> CommandSequence<'a> {
    /// Begins a sequence that changes the state.
    pub fn new(state: &'a mut State) -> Self {
        Self { checkpoint: state.clone(), state, accepted: Vec::new() }
    }

    /// Applies the next command. A rejection repeats the commands since the last one, so none is applied more than twice.
    pub fn apply(&mut self, command: &'a Command, position: Position) -> (Outcome, Vec<Event>) {
        match apply_in_place(self.state, command, position) {
            Ok(events) => {
                self.accepted.push((command, position));
                (Ok(Revision(position.index)), events)
            }
            Err(rejection) => {
                for (command, position) in self.accepted.drain(..) {
                    let repeated = apply_in_place(&mut self.checkpoint, command, position);
                    debug_assert!(repeated.is_ok(), "commands are deterministic");
                }
                advance(&mut self.checkpoint, command, position);
                self.state.clone_from(&self.checkpoint);
                (Err(rejection), Vec::new())
            }
        }
    }
}

fn advance(state: &mut State, command: &Command, position: Position) {
    state.position = position;
    state.clock = state.clock.max(command.proposed_at);
}

/// After an error, the state may have some of the command's changes, and must be discarded.
fn apply_in_place(
    state: &mut State,
    command: &Command,
    position: Position,
) -> Result<Vec<Event>, Rejection> {
    advance(state, command, position);
    let is_audit_only = command.changes.iter().all(|it| matches!(it, Change::Note { .. }));
    let mut writer = CommandWriter {
        state,
        revision: Revision(position.index),
        events: Vec::new(),
        is_audit_only,
    };
    command.changes.iter().try_for_each(|change| writer.change(change))?;
    rules::check_references(writer.state, &writer.events)?;
    Ok(writer.events)
}

/// Writes one command's changes to the state, and collects their events.
struct CommandWriter<'a> {
    state: &'a mut State,
    revision: Revision,
    events: Vec<Event>,
    is_audit_only: bool,
}

impl CommandWriter<'_> {
    fn change(&mut self, change: &Change) -> Result<(), Rejection> {
        match change {
            Change::Put { object, expect } => self.put(object, *expect),
            Change::Delete { key, expect } => self.delete(key, *expect),
            Change::ReportTask { task, node, status } => self.report_task(*task, *node, status),
            Change::ReportNode { node, description, addr } => {
                self.report_node(*node, description, *addr)
            }
            Change::ReportTrust { node, trust } => self.report_trust(*node, *trust),
            Change::JoinManager { node, addr } => self.join_manager(*node, *addr),
            Change::SetClockBack(correction) => {
                self.set_clock_back(*correction);
                Ok(())
            }
            Change::Note { text } => {
                if self.is_audit_only || !self.events.is_empty() {
                    self.state.record(text);
                }
                Ok(())
            }
        }
    }

    fn put(&mut self, object: &Object, expect: Precondition) -> Result<(), Rejection> {
        let key = object.key();
        let current = self.state.object(&key);
        let wanted = match (&current, expect) {
            (Some(current), Precondition::SpecAt(_)) => object.merge_user_write(current),
            (Some(current), Precondition::Present) => object.merge_monotonic(current),
            _ => object.clone(),
        };
        if current.as_ref().is_some_and(|current| is_same(&wanted, current)) {
            return Ok(()); // the outcome of an earlier attempt, or nothing to do
        }
        check_expect(&key, current.as_ref(), expect)?;
        self.write(&wanted, current)
    }

    fn delete(&mut self, key: &ObjectKey, expect: Precondition) -> Result<(), Rejection> {
        let Some(current) = self.state.object(key) else { return Ok(()) };
        check_expect(key, Some(&current), expect)?;
        self.state.erase(key);
        self.push_event(EventKind::Removed, current, None);
        Ok(())
    }

    fn report_task(
        &mut self,
        id: TaskId,
        node: NodeId,
        status: &TaskStatus,
    ) -> Result<(), Rejection> {
        let Some(task) = self.state.tasks.get(&id).cloned() else { return Ok(()) };
        if task.node != Some(node) || status.state == TaskState::Remove {
            return Ok(());
        }
        let joined = task.status.clone().join(status.clone());
        if joined == task.status {
            return Ok(());
        }
        let updated = Task { status: joined, ..(*task).clone() };
        self.write(&Object::Task(Arc::new(updated)), Some(Object::Task(task)))
    }

    fn report_node(
        &mut self,
        id: NodeId,
        description: &Description,
        addr: IpAddr,
    ) -> Result<(), Rejection> {
        let Some(node) = self.state.nodes.get(&id).cloned() else { return Ok(()) };
        if node.description.as_ref() == Some(description) && node.status.addr == Some(addr) {
            return Ok(());
        }
        let mut described = (*node).clone();
        described.description = Some(description.clone());
        described.status.addr = Some(addr);
        self.write(&Object::Node(Arc::new(described)), Some(Object::Node(node)))
    }

    fn report_trust(&mut self, id: NodeId, trust: u64) -> Result<(), Rejection> {
        let known = self.state.cluster.as_ref().map_or(0, |cluster| cluster.trust.generation);
        let Some(node) = self.state.nodes.get(&id).cloned() else { return Ok(()) };
        if trust <= node.trust || trust > known {
            return Ok(());
        }
        let trusting = Node { trust, ..(*node).clone() };
        self.write(&Object::Node(Arc::new(trusting)), Some(Object::Node(node)))
    }

    fn join_manager(&mut self, id: NodeId, addr: SocketAddr) -> Result<(), Rejection> {
        let key = ObjectKey::Node(id);
        let node = self.state.nodes.get(&id).cloned().ok_or_else(|| not_found(&key))?;
        let member = node.manager.filter(|it| it.membership != Membership::Removed);
        let manager = match member {
            Some(manager) if manager.addr == addr => return Ok(()),
            Some(manager) => ManagerStatus { addr, ..manager },
            None => {
                let raft_id = self.next_raft_id()?;
                ManagerStatus { raft_id, addr, membership: Membership::None, silent: false }
            }
        };
        let mut joined = (*node).clone();
        joined.manager = Some(manager);
        self.write(&Object::Node(Arc::new(joined)), Some(Object::Node(node)))
    }

    fn set_clock_back(&mut self, correction: ClockCorrection) {
        let before = self.state.clone();
        self.state.clock = Timestamp(before.clock.0.saturating_sub(correction.by.0));
        for current in before.objects() {
            let shifted = correction.applied_to(&current, self.state.clock);
            if let Some(mut meta) = shifted.meta().filter(|_| shifted != current) {
                meta.revision = self.revision;
                // Users write the keys of accounts as a part of the cluster's spec.
                if matches!(shifted, Object::Cluster(_)) && shifted.spec_differs(&current) {
                    meta.spec_revision = self.revision;
                }
                let stored = shifted.with_meta(meta);
                self.state.store(stored.clone());
                self.push_event(EventKind::Updated, stored, Some(current));
            }
        }
    }

    /// Returns the Raft ID for a manager that joins the cluster through the command being applied.
    fn next_raft_id(&self) -> Result<RaftId, Rejection> {
        if self.state.managers().count() >= MAX_MANAGERS {
            return Err(Rejection::TooManyManagers { max: MAX_MANAGERS });
        }
        let mut known = self.state.nodes.values().filter_map(|node| node.manager);
        let first = known.next().is_none();
        let raft_id = RaftId(if first { 1 } else { self.revision.0 });
        let mut known = self.state.nodes.values().filter_map(|node| node.manager);
        // Two joins in one log entry would get the same raft id; the second one is refused and
        // tries again.
        if known.any(|manager| manager.raft_id == raft_id) {
            let rule = "another manager joined at the same moment: try again".to_owned();
            return Err(Rejection::Broken { rule });
        }
        Ok(raft_id)
    }

    /// Stores an object whose precondition holds: validates it against the state's invariants, sets its timestamps and
    /// revisions, and records the change event.
    fn write(&mut self, object: &Object, current: Option<Object>) -> Result<(), Rejection> {
        rules::check(self.state, object, current.as_ref())?;
        let now = self.state.clock;
        let meta = match current.as_ref().and_then(Object::meta) {
            None => Meta {
                created_at: now,
                updated_at: now,
                revision: self.revision,
                spec_revision: self.revision,
            },
            Some(before) => {
                let differs = current.as_ref().is_some_and(|it| object.spec_differs(it));
                let spec_revision = if differs { self.revision } else { before.spec_revision };
                Meta { updated_at: now, revision: self.revision, spec_revision, ..before }
            }
        };
        let stored = object.with_meta(meta);
        self.state.store(stored.clone());
        let kind = if current.is_some() { EventKind::Updated } else { EventKind::Created };
        self.push_event(kind, stored, current);
        Ok(())
    }

    fn push_event(&mut self, kind: EventKind, object: Object, before: Option<Object>) {
        let (revision, at) = (self.revision, self.state.clock);
        self.events.push(Event { kind, object, before, revision, at });
    }
}

/// Whether two states of one object differ in nothing but times and revisions.
fn is_same(object: &Object, current: &Object) -> bool {
    current.meta().map_or_else(|| object == current, |meta| object.with_meta(meta) == *current)
}

fn check_expect(
    key: &ObjectKey,
    current: Option<&Object>,
    expect: Precondition,
) -> Result<(), Rejection> {
    let meta = current.and_then(Object::meta).unwrap_or_default();
    let stale = |expected, actual| match current {
        Some(_) if expected == actual => Ok(()),
        Some(_) => Err(Rejection::Stale { expected, actual }),
        None => Err(not_found(key)),
    };
    match expect {
        Precondition::Any => Ok(()),
        Precondition::Present if current.is_some() => Ok(()),
        Precondition::Present => Err(not_found(key)),
        Precondition::Absent if current.is_none() => Ok(()),
        Precondition::Absent => Err(Rejection::Exists { kind: key.kind(), id: key.id_text() }),
        Precondition::SpecAt(revision) => stale(revision, meta.spec_revision),
        Precondition::At(revision) => stale(revision, meta.revision),
    }
}

fn not_found(key: &ObjectKey) -> Rejection {
    Rejection::NotFound { kind: key.kind(), id: key.id_text() }
}

#[cfg(test)]
mod member_tests;
#[cfg(test)]
mod random_tests;
#[cfg(test)]
mod tests;
