//! Sends an agent the changes of its assignments.
//!
//! A small diff is sent at once. A large one waits for its share of the [budget](crate::transfer_budget), and is then sent
//! in slices between the session's other messages. The next diff is computed when the last slice is queued, so a slow agent
//! gets fewer and larger diffs.
//!
//! The diff for a node in many networks takes long to encode. Another thread does that, while the session answers heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::node::assignment::{
    AssignmentDiff, AssignmentItem, AssignmentItemKey, NetworkWideAssignmentDiff,
};
use swarm_domain::{Position, Revision};
use swarm_env::InjectedBug;
use swarm_state::State;
use swarm_state::assignment::{self, Assignments};
use swarm_wire::assignment::shards::{ShardDigest, decode_digests};
use swarm_wire::assignment::slices::{DiffSlicer, SLICE_BYTES};
use swarm_wire::node::{AssignmentSlice, Hello};
use swarm_wire::types;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tonic::Status;

use super::{AgentSession, ToAgent};
use crate::feed::StateFeedSnapshot;

const QUEUED_SLICES: usize = 2;
/// The number of networks up to which a session encodes its diffs itself.
const MAX_INLINE_NETWORKS: usize = 100;

/// A diff as a node's own changes and the encoded shards that it shares with others.
#[derive(Debug)]
struct EncodedDiff {
    own: types::AssignmentDiff,
    shards: Vec<Bytes>,
}

impl EncodedDiff {
    fn len(&self) -> usize {
        self.own.encoded_len() + self.shards.iter().map(Bytes::len).sum::<usize>()
    }

    fn joined(self) -> types::AssignmentDiff {
        types::AssignmentDiff { shared: self.shards.concat().into(), ..self.own }
    }
}

/// An update of a node's assignments that is ready to be sent.
#[derive(Debug)]
struct EncodedUpdate {
    next: Assignments,
    /// `None` if nothing has changed.
    diff: Option<EncodedDiff>,
    position: Position,
    revision: Revision,
}

/// What a session must do next to deliver assignments.
pub(super) enum DeliveryStep {
    Send(Box<ToAgent>),
    /// The snapshot's cache now has the diffs that the node needs.
    Assign(Box<StateFeedSnapshot>),
}

/// Data that occupies a place in the session's queue until the connection has taken it.
struct QueuedBytes {
    bytes: Bytes,
    _place: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for QueuedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The assignments that a session has sent, or is sending.
#[derive(Debug)]
pub(super) struct AssignmentDelivery {
    /// The shards that the agent has from earlier sessions, until the first diff is sent.
    known_shards: BTreeSet<ShardDigest>,
    sent: Option<Assignments>,
    /// The snapshot whose diffs another thread encodes.
    encoding: Option<oneshot::Receiver<Box<StateFeedSnapshot>>>,
    /// An update that waits for the budget, and would take too long to encode again.
    held: Option<EncodedUpdate>,
    /// The rest of a large diff, which is not in the session's queue yet.
    unqueued: Option<DiffSlicer>,
    queue: Arc<Semaphore>,
    is_synchronized: bool,
}

impl AssignmentDelivery {
    pub(super) fn new(hello: &Hello) -> Self {
        Self {
            known_shards: decode_digests(&hello.shards),
            sent: None,
            encoding: None,
            held: None,
            unqueued: None,
            queue: Arc::new(Semaphore::new(QUEUED_SLICES)),
            is_synchronized: false,
        }
    }

    /// Whether the agent gets its complete assignments before any message that is queued from now on.
    pub(super) const fn is_synchronized(&self) -> bool {
        self.is_synchronized
    }

    /// Waits for the next step; `None` if no delivery is under way. Cancel safe.
    pub(super) async fn next_step(&mut self) -> Option<DeliveryStep> {
        let Some(encoding) = &mut self.encoding else {
            return self.next_message().await.map(Box::new).map(DeliveryStep::Send);
        };
        let frame = encoding.await.ok();
        self.encoding = None;
        frame.map(DeliveryStep::Assign)
    }

    /// Returns the next message of a large diff when the session's queue has room for it.
    async fn next_message(&mut self) -> Option<ToAgent> {
        self.unqueued.as_ref()?;
        let place = Arc::clone(&self.queue).acquire_owned().await.ok()?;
        let AssignmentSlice { data, last } = self.unqueued.as_mut()?.take();
        if last {
            self.unqueued = None;
            self.is_synchronized = true;
        }
        let data = Bytes::from_owner(QueuedBytes { bytes: data, _place: place });
        Some(ToAgent::Slice(AssignmentSlice { data, last }))
    }

    /// Whether a large diff is being encoded or sent.
    pub(super) const fn is_busy(&self) -> bool {
        self.unqueued.is_some() || self.encoding.is_some()
    }
}

impl AgentSession {
    /// Sends the agent the changes of its assignments, or begins to.
    pub(super) async fn assign(&mut self, frame: &StateFeedSnapshot) -> Result<(), Status> {
        if self.delivery.is_busy() || self.budget_share.is_waiting() {
            return Ok(());
        }
        if let Some(update) = self.delivery.held.take() {
            return self.deliver(update).await;
        }
        let next = self.next_assignments(frame);
        let sent = self.delivery.sent.as_ref().map(Assignments::shared);
        if has_many_networks(&next) && sent != Some(next.shared()) {
            self.encode_in_background(&next, frame.clone());
            return Ok(());
        }
        self.deliver(self.encode_update(next, frame)).await
    }

    pub(super) async fn take_delivery_step(&mut self, step: DeliveryStep) -> Result<(), Status> {
        match step {
            DeliveryStep::Send(message) => self.send(*message).await,
            DeliveryStep::Assign(frame) => {
                self.deliver(self.encode_update(self.next_assignments(&frame), &frame)).await
            }
        }
    }

    /// Whether the node could fence its tasks while it waits, since no heartbeat is acknowledged before the first diff.
    pub(super) const fn is_exempt_from_budget(&self) -> bool {
        self.has_fenced_tasks && !self.delivery.is_synchronized
    }

    fn next_assignments(&self, frame: &StateFeedSnapshot) -> Assignments {
        match &self.delivery.sent {
            Some(sent) => sent.updated(&frame.index),
            None => assignment::for_node(self.peer.node, &frame.index),
        }
    }

    fn encode_update(&self, next: Assignments, frame: &StateFeedSnapshot) -> EncodedUpdate {
        let revision = Revision(frame.index.shared().position.index);
        EncodedUpdate {
            diff: self.encode(&next, frame),
            next,
            position: frame.index.view().position,
            revision,
        }
    }

    fn encode_in_background(&mut self, next: &Assignments, frame: StateFeedSnapshot) {
        let (sent, next) =
            (self.delivery.sent.as_ref().map(|it| it.shared().clone()), next.shared().clone());
        let (done, encoding) = oneshot::channel();
        self.delivery.encoding = Some(encoding);
        let encode = move || {
            let sections = frame.shared_diffs.between(sent.as_ref(), &next);
            // The first diff is compared with the shards that the agent has.
            for shard in sections.iter().filter(|_| sent.is_none()).flat_map(|it| it.iter()) {
                let _digest = shard.digest();
            }
            done.send(Box::new(frame)).ok();
        };
        let shared = Arc::clone(&self.shared);
        self.shared.scope.spawn("encode", async move {
            let _permit = shared.encoders.acquire().await;
            shared.scope.blocking(encode).await;
        });
    }

    async fn deliver(&mut self, update: EncodedUpdate) -> Result<(), Status> {
        let EncodedUpdate { next, diff, position, revision } = update;
        let Some(diff) = diff else {
            self.budget_share.release_unused();
            self.confirmations.record_no_change(revision);
            // The sent assignments now refer to the newest shared items, so that no older ones stay in memory.
            self.delivery.sent = self.delivery.sent.take().map(|it| next.with_position_of(&it));
            return Ok(());
        };
        let bytes = diff.len();
        if bytes <= SLICE_BYTES {
            self.budget_share.release_unused();
            self.send(ToAgent::Assignments(diff.joined())).await?;
            self.delivery.is_synchronized = true;
        } else if !self.is_exempt_from_budget()
            && !self.budget_share.admit(bytes, position, self.shared.env.clock.instant())
        {
            self.delivery.held = has_many_networks(&next).then_some(EncodedUpdate {
                next,
                diff: Some(diff),
                position,
                revision,
            });
            return Ok(());
        } else {
            self.delivery.unqueued = Some(DiffSlicer::new(&diff.own, diff.shards));
        }
        self.confirmations.record_sent(position, revision);
        self.shared.env.metrics.assignments_sent.inc();
        self.shared.env.metrics.assignment_bytes.add(bytes as u64);
        (self.delivery.sent, self.delivery.known_shards) = (Some(next), BTreeSet::new());
        Ok(())
    }

    /// Encodes the difference between the sent assignments and `next`; `None` if there is none.
    fn encode(&self, next: &Assignments, frame: &StateFeedSnapshot) -> Option<EncodedDiff> {
        let AssignmentDelivery { sent, known_shards, .. } = &self.delivery;
        let (sent, view) = (sent.as_ref(), frame.index.view());
        let sent_shared = sent.map(Assignments::shared);
        if self.shared.env.faults.has(InjectedBug::EndpointsKept) {
            let diff = next.since(sent, &next.shared().since(sent_shared));
            let diff = self.with_injected_bugs(diff, view);
            return (!diff.is_empty())
                .then(|| EncodedDiff { own: (&diff).into(), shards: Vec::new() });
        }
        let own = next.since(sent, &NetworkWideAssignmentDiff::default());
        let own = self.with_injected_bugs(own, view);
        let sections = frame.shared_diffs.between(sent_shared, next.shared());
        let (mut shards, mut kept) = (Vec::new(), Vec::new());
        for shard in sections.iter().flat_map(|it| it.iter()) {
            if !known_shards.is_empty() && known_shards.contains(&shard.digest()) {
                kept.extend(shard.digest());
            } else {
                shards.push(shard.bytes().clone());
            }
        }
        (!own.is_empty() || !shards.is_empty()).then(|| EncodedDiff {
            own: types::AssignmentDiff { kept: kept.into(), ..(&own).into() },
            shards,
        })
    }

    /// Corrupts an assignment diff if a test has switched on a deliberate bug (fault injection).
    fn with_injected_bugs(&self, mut diff: AssignmentDiff, state: &State) -> AssignmentDiff {
        let faults = self.shared.env.faults;
        if faults.has(InjectedBug::SecretToAll) && !diff.is_empty() {
            diff.put.extend(state.secrets.values().map(Arc::clone).map(AssignmentItem::Secret));
        }
        if faults.has(InjectedBug::EndpointsKept) {
            let is_known = |key: &AssignmentItemKey| {
                self.delivery.sent.as_ref().is_some_and(|sent| sent.shares(key))
            };
            let is_kept = |key: &AssignmentItemKey| {
                matches!(key, AssignmentItemKey::Endpoints(..)) && is_known(key)
            };
            diff.put.retain(|item| !is_kept(&item.key()));
            diff.remove.retain(|key| !is_kept(key));
            diff.endpoints.clear();
        }
        diff
    }
}

fn has_many_networks(assignments: &Assignments) -> bool {
    assignments.shared().network_count() > MAX_INLINE_NETWORKS
}

#[cfg(test)]
mod tests;
