//! The rules that every simulated run must keep, checked while the simulation runs and at its end:
//!
//! | | |
//! |---|---|
//! | I1 | a leader of a term and id is one process |
//! | I2, I4 | every version of every object, and every whole state, is the same on all members |
//! | I3 | a new leader has every acknowledged write |
//! | I5 | at the end, every acknowledged write is present |
//! | I6 | a member never grants a lower vote than before; while it runs, its state never goes back |
//! | I7 | purged ≤ snapshot ≤ applied ≤ last |
//! | I8 | reads, writes and swaps are linearizable; a refused operation never takes effect |
//! | I9 | a member's events are complete and in order |
//! | I10 | a Raft id is never given twice |
//! | I11 | a repeated request takes effect once |
//! | I12 | a restarted member restores the same state from its disk |
//! | I20 | 45 s after the last fault all members agree |
//! | I32 | nothing panics |
//! | P4 | a member with a damaged disk has lost nothing or does not start; any other member starts |
//!
//! The events of all members together give the log index of every version of every object. So the order of all operations
//! is known, and linearizability is two checks: an operation found what the log holds at its index, and its index is
//! after the index of every operation that had completed before it began.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use swarm_domain::{Config, ConfigId, RaftId};
use swarm_raft::{Leadership, ReplicationProgress};
use swarm_state::{Event, EventKind, Object, ObjectKey, View};

use crate::net::Host;
use crate::rng::Rng;

/// The label that holds a register's value.
pub(crate) const VALUE: &str = "value";

/// What a completed operation implies about the log; the oracle verifies each one at the end.
#[derive(Clone, Debug)]
enum LogAssertion {
    /// The operation wrote the register at an index, on top of the version `over` if that is known.
    Wrote { register: ConfigId, value: u64, over: Option<u64> },
    /// The operation read this value of the register at an index.
    Read { register: ConfigId, value: Option<u64> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    value: u64,
    /// The version that this one replaced, where an operation saw the replacement.
    over: Option<u64>,
}

/// Versions of registers in a batch of events, in their order.
type RegisterVersions = BTreeMap<(ConfigId, u64), Vec<Version>>;

/// How often each kind of operation or event occurred in a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) written: u64,
    pub(crate) swapped: u64,
    pub(crate) stale: u64,
    pub(crate) read: u64,
    pub(crate) unknown: u64,
    pub(crate) refused: u64,
    pub(crate) retried: u64,
    pub(crate) leaders: u64,
    pub(crate) events: u64,
    pub(crate) snapshots: u64,
    /// Only in runs of whole clusters: the responses to users by request and status, containers that started and stopped,
    /// nodes that were declared down, and how often the strict rules applied.
    pub(crate) responses: BTreeMap<(&'static str, u16), u64>,
    pub(crate) started: u64,
    pub(crate) stopped: u64,
    pub(crate) lost_nodes: u64,
    pub(crate) strict: u64,
    /// Events that users received, slots that updates took out of service, and changes of roles.
    pub(crate) new_versions: u64,
    pub(crate) turns: u64,
    pub(crate) roles: u64,
}

/// Everything that the oracle has observed of the whole cluster.
#[derive(Default)]
pub(crate) struct Oracle {
    violation: Option<String>,
    /// I1: the host of each leader. Raft orders leaders by term and id.
    leaders: BTreeMap<(u64, RaftId), Host>,
    /// I6: the highest vote that each member granted.
    votes: BTreeMap<RaftId, (u64, u64)>,
    /// I2, I4: every version of every object.
    versions: BTreeMap<(u64, ObjectKey), u64>,
    /// I9: log indexes whose entries have events.
    bearing: BTreeSet<u64>,
    /// I9: all changes of configs as members report them to users, and members that may have
    /// skipped some.
    configs: BTreeMap<u64, Vec<(&'static str, String)>>,
    gaps: BTreeSet<Host>,
    /// I4: digests of whole states.
    digests: BTreeMap<u64, (Host, View, u64)>,
    /// I10: Raft ids that were assigned.
    ids: BTreeSet<u64>,
    /// I5: the log index of each acknowledged write, by the number of the write.
    acknowledged: BTreeMap<u64, u64>,
    created: BTreeMap<u64, u64>,
    not_written: BTreeSet<u64>,
    /// The versions of each register by index; several where one entry wrote it several times.
    registers: BTreeMap<ConfigId, BTreeMap<u64, Vec<Version>>>,
    claims: Vec<(u64, LogAssertion)>,
    /// The highest index that a completed operation has seen.
    seen: u64,
    seen_of: BTreeMap<ConfigId, u64>,
    next: u64,
    pub(crate) counts: Counts,
    trace: u64,
}

/// The oracle's state when an operation began, to check the operation's order later.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OperationStart {
    /// The unique number of the operation.
    pub(crate) number: u64,
    seen: u64,
    seen_of: u64,
}

/// The id of a unique object, or (small numbers) of a register.
pub(crate) fn config_id(number: u64) -> ConfigId {
    let mut id = [0; 16];
    id[8..].copy_from_slice(&number.to_be_bytes());
    ConfigId::from_bytes(id)
}

/// Configs with numbers below this limit are registers.
pub(crate) const REGISTERS: u64 = 5;

fn number(config: &Config) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&config.id.low_bytes()[8..]);
    u64::from_be_bytes(number)
}

/// The value of a register.
pub(crate) fn value(config: &Config) -> Option<u64> {
    config.spec.labels.get(VALUE)?.parse().ok()
}

fn hash_of(object: &Object) -> u64 {
    let mut hasher = DefaultHasher::new();
    swarm_raft::object::encode_object(object).hash(&mut hasher);
    hasher.finish()
}

fn digest(view: &View) -> u64 {
    let mut hasher = DefaultHasher::new();
    view.position.hash(&mut hasher);
    view.clock.hash(&mut hasher);
    for object in view.objects() {
        swarm_raft::object::encode_object(&object).hash(&mut hasher);
    }
    hasher.finish()
}

/// The changes of configs in a batch of events, in the form in which the API reports them.
fn changes_of_configs(events: &[Event]) -> Vec<(&'static str, String)> {
    let change = |event: &Event| {
        let Object::Config(config) = &event.object else { return None };
        let action = match event.kind {
            EventKind::Created => "create",
            EventKind::Updated => "update",
            EventKind::Removed => "remove",
        };
        Some((action, config.id.to_string()))
    };
    events.iter().filter_map(change).collect()
}

/// Describes the first difference of two states.
fn difference(one: &View, other: &View) -> String {
    let missing = |here: &View, there: &View| {
        let gone = here.objects().find(|it| there.object(&it.key()).as_ref() != Some(it));
        gone.map(|it| format!("{it:?}"))
    };
    format!(
        "{:?} and {:?}, {:?} and {:?}, {:?} and {:?}",
        one.position,
        other.position,
        one.clock,
        other.clock,
        missing(one, other),
        missing(other, one)
    )
}

impl Oracle {
    pub(crate) fn new() -> Self {
        Self { next: 1_000, ..Self::default() }
    }

    /// The first violation of a rule.
    pub(crate) fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }

    pub(crate) fn violate(&mut self, what: String) {
        self.violation.get_or_insert(what);
    }

    fn require(&mut self, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.violate(what());
        }
    }

    /// A digest of all observations in their order: two runs of one seed must have the same.
    pub(crate) const fn trace(&self) -> u64 {
        self.trace
    }

    fn hash_into_trace(&mut self, values: &[u64]) {
        for value in values {
            self.trace = Rng::new(self.trace ^ value).next();
        }
    }

    /// I10: a new member received an id.
    pub(crate) fn raft_id(&mut self, id: u64) {
        let is_new = self.ids.insert(id);
        self.require(is_new, || format!("I10: raft id {id} was given twice"));
    }

    /// I6: a member granted its vote.
    pub(crate) fn vote(&mut self, voter: RaftId, term: u64, candidate: u64) {
        self.hash_into_trace(&[1, voter.0, term, candidate]);
        let vote = (term, candidate);
        let highest = *self.votes.entry(voter).or_insert(vote);
        self.require(highest <= vote, || {
            format!("I6: member {voter} voted for {vote:?} after it had voted for {highest:?}")
        });
        self.votes.insert(voter, vote.max(highest));
    }

    /// I1, I3: a host reports itself as the leader.
    pub(crate) fn leads(&mut self, host: Host, leadership: Leadership, view: &View) {
        let (term, Some((id, _))) = (leadership.term, leadership.leader) else { return };
        self.hash_into_trace(&[2, host as u64, term, id.0]);
        let leader = (term, id);
        let is_new = !self.leaders.contains_key(&leader);
        let is_newest = self.leaders.keys().next_back().is_none_or(|newest| *newest < leader);
        let first = *self.leaders.entry(leader).or_insert(host);
        self.require(first == host, || {
            format!("I1: hosts {first} and {host} both lead as {leader:?}")
        });
        if is_new {
            self.counts.leaders += 1;
        }
        if is_newest {
            let last = self.acknowledged.values().copied().max().unwrap_or_default();
            let index = view.position.index;
            self.require(index >= last, || {
                format!(
                    "I3: host {host} leads in term {term} from {index}; {last} was acknowledged"
                )
            });
        }
    }

    /// I7: a member's positions in the log.
    pub(crate) fn progress(&mut self, host: Host, at: ReplicationProgress) {
        let ordered =
            at.purged <= at.snapshot && at.snapshot <= at.applied && at.applied <= at.last;
        self.require(ordered, || {
            format!("I7: the progress of host {host} is out of order: {at:?}")
        });
    }

    /// I9: a member reported `index` directly after `before`; `at` is its progress shortly after.
    pub(crate) fn skipped(&mut self, host: Host, before: u64, index: u64, at: ReplicationProgress) {
        if at.snapshot >= index {
            self.counts.snapshots += 1;
            return;
        }
        // After a snapshot, a member reports only objects that still exist: their last change may
        // lie before the snapshot's end.
        let from = before.max(at.snapshot) + 1;
        let skipped = self.bearing.range(from..index.max(from)).next().copied();
        if let Some(skipped) = skipped {
            self.violate(format!("I9: host {host} told of {before}, then {index}, not {skipped}"));
        }
    }

    /// I2, I4: the events of one log entry, as a member reports them. Returns the index, and
    /// whether entries with events lie between this one and the entry that the member reported
    /// before.
    pub(crate) fn events(
        &mut self,
        host: Host,
        before: Option<u64>,
        events: &[Event],
    ) -> (u64, bool) {
        let index = events.iter().map(|event| event.revision.0).max().unwrap_or_default();
        self.counts.events += 1;
        let between = before.map(|before| before + 1..index.max(before + 1));
        let has_gap = between.is_some_and(|between| self.bearing.range(between).next().is_some());
        // An entry may change an object several times: its last change is the object's state at
        // that index.
        let last: BTreeMap<_, _> =
            events.iter().map(|event| ((event.revision, event.object.key()), event)).collect();
        for event in last.into_values() {
            let (revision, key) = (event.revision.0, event.object.key());
            let hash = hash_of(&event.object);
            self.hash_into_trace(&[3, host as u64, revision, hash]);
            self.bearing.insert(revision);
            let first = *self.versions.entry((revision, key)).or_insert(hash);
            self.require(first == hash, || {
                format!("I4: host {host} has another {key:?} at {revision} than others: {event:?}")
            });
        }
        if has_gap {
            self.gaps.insert(host);
        }
        self.configs.entry(index).or_insert_with(|| changes_of_configs(events));
        let mut new_versions = RegisterVersions::new();
        for event in events {
            if let Object::Config(config) = &event.object {
                self.config(config, event, &mut new_versions);
            }
        }
        for ((register, index), versions) in new_versions {
            let known = self.registers.entry(register).or_default().entry(index).or_default();
            if known.len() < versions.len() || known.iter().all(|it| it.over.is_none()) {
                *known = versions;
            }
        }
        (index, has_gap)
    }

    /// All changes of configs in log order: the index, the action, and the id of the config.
    pub(crate) fn configs(&self) -> Vec<(u64, &str, &str)> {
        let all = self.configs.iter().flat_map(|(index, changes)| {
            changes.iter().map(|(action, id)| (*index, *action, id.as_str()))
        });
        all.collect()
    }

    /// Whether a member may have skipped events because a snapshot replaced log entries.
    pub(crate) fn has_gap(&self, host: Host) -> bool {
        self.gaps.contains(&host)
    }

    /// I12: the state that a member restores at its start from its snapshot and its log.
    pub(crate) fn restored(&mut self, host: Host, view: &View) {
        for object in view.objects() {
            let Some(revision) = object.meta().map(|meta| meta.revision.0) else { continue };
            let hash = hash_of(&object);
            let first = *self.versions.entry((revision, object.key())).or_insert(hash);
            self.require(first == hash, || {
                format!("I12: host {host} restored another {object:?} than there was")
            });
            if let Object::Config(config) = &object
                && let (true, Some(value)) = (number(config) < REGISTERS, value(config))
            {
                let versions = self.registers.entry(config.id).or_default();
                versions.entry(revision).or_insert_with(|| vec![Version { value, over: None }]);
            }
        }
    }

    fn config(&mut self, config: &Config, event: &Event, new_versions: &mut RegisterVersions) {
        let (number, index) = (number(config), event.revision.0);
        if number < REGISTERS {
            let Some(value) = value(config) else { return };
            let over = match (&event.before, event.kind) {
                (Some(Object::Config(before)), EventKind::Updated)
                    if before.meta.revision < config.meta.revision =>
                {
                    Some(before.meta.spec_revision.0)
                }
                _ => None,
            };
            new_versions.entry((config.id, index)).or_default().push(Version { value, over });
            let is_refused = self.not_written.contains(&value);
            self.require(!is_refused, || {
                format!("I8: write {value} was refused and is at {index}")
            });
            return;
        }
        let first = *self.created.entry(number).or_insert(index);
        self.require(first == index, || {
            format!("I11: {number} was created at {first} and {index}")
        });
        let is_refused = self.not_written.contains(&number);
        self.require(!is_refused, || format!("I8: write {number} was refused and is at {index}"));
    }

    /// I4, I12: the whole state of a member.
    pub(crate) fn state(&mut self, host: Host, view: &View) {
        let (index, digest) = (view.position.index, digest(view));
        self.hash_into_trace(&[4, host as u64, index, digest]);
        let (first, known, expected) =
            self.digests.entry(index).or_insert_with(|| (host, view.clone(), digest));
        if *expected != digest {
            let difference = difference(known, view);
            let what = format!("I4: hosts {first} and {host} differ at {index}: {difference}");
            self.violate(what);
        }
    }

    /// Registers the start of an operation, on a register or on a new object.
    pub(crate) fn begin(&mut self, register: Option<ConfigId>) -> OperationStart {
        self.next += 1;
        let seen_of = register.and_then(|id| self.seen_of.get(&id)).copied().unwrap_or_default();
        OperationStart { number: self.next, seen: self.seen, seen_of }
    }

    /// A unique object was written at an index; `is_first` tells whether the first attempt
    /// succeeded.
    pub(crate) fn created(&mut self, began: OperationStart, index: u64, is_first: bool) {
        self.hash_into_trace(&[5, began.number, index]);
        self.counts.written += 1;
        self.counts.retried += u64::from(!is_first);
        self.check_order(began, index, "write");
        self.acknowledged.insert(began.number, index);
        if is_first {
            self.bearing.insert(index);
        }
    }

    /// An operation certainly had no effect.
    pub(crate) fn refused(&mut self, began: OperationStart) {
        self.hash_into_trace(&[6, began.number]);
        self.counts.refused += 1;
        self.not_written.insert(began.number);
        let exists = self.created.contains_key(&began.number)
            || self
                .registers
                .values()
                .flat_map(BTreeMap::values)
                .flatten()
                .any(|version| version.value == began.number);
        self.require(!exists, || format!("I8: write {} was refused and is there", began.number));
    }

    /// The outcome of an operation is unknown, as after a timeout.
    pub(crate) fn unknown(&mut self, began: OperationStart) {
        self.hash_into_trace(&[7, began.number]);
        self.counts.unknown += 1;
    }

    /// A register was written, on top of a known version or unconditionally.
    pub(crate) fn wrote(
        &mut self,
        began: OperationStart,
        register: ConfigId,
        over: Option<u64>,
        index: u64,
    ) {
        self.hash_into_trace(&[8, began.number, index]);
        let count =
            if over.is_some() { &mut self.counts.swapped } else { &mut self.counts.written };
        *count += 1;
        self.check_order(began, index, "write");
        let seen = self.seen_of.entry(register).or_default();
        *seen = index.max(*seen);
        self.claims.push((index, LogAssertion::Wrote { register, value: began.number, over }));
    }

    /// A compare-and-set was refused, because the register had another version.
    pub(crate) fn stale(&mut self, began: OperationStart, expected: u64, actual: u64) {
        self.hash_into_trace(&[9, began.number, actual]);
        self.counts.stale += 1;
        self.not_written.insert(began.number);
        self.require(actual != expected && actual >= began.seen_of, || {
            format!(
                "I8: a swap found {actual} where {expected} was expected and {} was seen",
                began.seen_of
            )
        });
    }

    /// A linearizable read of a register returned a state.
    pub(crate) fn read(&mut self, began: OperationStart, register: ConfigId, view: &View) {
        let index = view.position.index;
        self.hash_into_trace(&[10, began.number, index]);
        self.counts.read += 1;
        self.require(index >= began.seen, || {
            format!("I8: a read saw {index} after an operation had seen {}", began.seen)
        });
        self.seen = self.seen.max(index);
        let value = view.configs.get(&register).and_then(|config| value(config));
        self.claims.push((index, LogAssertion::Read { register, value }));
    }

    fn check_order(&mut self, began: OperationStart, index: u64, what: &str) {
        self.require(index > began.seen, || {
            format!(
                "I8: a {what} took effect at {index} after an operation had seen {}",
                began.seen
            )
        });
        self.seen = self.seen.max(index);
    }

    /// Checks the rules for the end of a run, when all faults have ended; `view` is the newest of
    /// any member.
    pub(crate) fn check_final_state(&mut self, view: &View) {
        let lost: Vec<u64> = self
            .acknowledged
            .keys()
            .filter(|number| view.configs.get(&config_id(**number)).is_none())
            .copied()
            .collect();
        self.require(lost.is_empty(), || format!("I5: acknowledged and lost: {lost:?}"));
        for number in self.not_written.clone() {
            let exists = view.configs.get(&config_id(number)).is_some();
            self.require(!exists, || format!("I8: write {number} was refused and is there"));
        }
        for (index, claim) in std::mem::take(&mut self.claims) {
            let (LogAssertion::Wrote { register, .. } | LogAssertion::Read { register, .. }) =
                &claim;
            let versions = self.registers.get(register);
            let found = versions.and_then(|all| all.range(..=index).next_back());
            let is_so = match &claim {
                LogAssertion::Wrote { value, over, .. } => found.is_some_and(|(at, versions)| {
                    let is_over =
                        |known: Option<u64>| over.is_none() || known.is_none() || *over == known;
                    *at == index && versions.iter().any(|it| it.value == *value && is_over(it.over))
                }),
                LogAssertion::Read { value, .. } => {
                    found.and_then(|(_, versions)| versions.last()).map(|it| it.value) == *value
                }
            };
            let problem = (!is_so).then(|| found.map(|(at, versions)| (*at, versions.clone())));
            if let Some(found) = problem {
                self.violate(format!("I8: {claim:?} at {index}, but the log has {found:?}"));
            }
        }
    }
}
