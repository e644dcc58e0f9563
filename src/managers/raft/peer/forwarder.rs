//! Sends a follower's concurrent proposals to the leader in one call, which costs both of them much less than a call for each.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use swarm_env::{AsyncTaskScope, Env};
use swarm_wire::manager::propose_reply::Outcome;
use swarm_wire::manager::{ProposeReply, ProposeRequest};
use tokio::sync::{mpsc, oneshot};

use super::{PeerError, PeerTransport, RaftPeer};

/// The maximum number of proposals in one call, and in the queue.
const MAX_BATCH_SIZE: usize = 64;
/// A larger proposal gets a call of its own.
pub(crate) const MAX_BATCHED_BYTES: usize = 16 << 10;
/// How long proposals wait for the calls in flight, whose leader may hang.
const MAX_DELAY: Duration = Duration::from_millis(3);

#[derive(Debug)]
pub(crate) struct ForwardedProposal {
    pub(crate) to: RaftPeer,
    pub(crate) request: ProposeRequest,
    pub(crate) reply: oneshot::Sender<Result<ProposeReply, PeerError>>,
}

/// Starts the async task that forwards proposals, and returns its queue.
pub(crate) fn start(
    env: &Env,
    link: &Arc<dyn PeerTransport>,
    scope: &AsyncTaskScope,
) -> mpsc::Sender<ForwardedProposal> {
    let (sender, queue) = mpsc::channel(MAX_BATCH_SIZE);
    scope.spawn("forward", run(env.clone(), Arc::clone(link), queue));
    sender
}

async fn run(env: Env, link: Arc<dyn PeerTransport>, mut queue: mpsc::Receiver<ForwardedProposal>) {
    let (mut calls, mut waiting) = (FuturesUnordered::new(), Vec::new());
    loop {
        tokio::select! {
            biased;
            Some(()) = calls.next() => continue,
            count = queue.recv_many(&mut waiting, MAX_BATCH_SIZE) => if count == 0 { return },
        }
        // A caller that has stopped waiting has been told that the outcome is unknown.
        waiting.retain(|it| !it.reply.is_closed());
        while let Some(to) = waiting.first().map(|it| it.to) {
            calls.push(call(&*link, to, waiting.extract_if(.., |it| it.to == to).collect()));
        }
        env.clock.timeout(MAX_DELAY, async { while calls.next().await.is_some() {} }).await.ok();
    }
}

async fn call(link: &dyn PeerTransport, to: RaftPeer, batch: Vec<ForwardedProposal>) {
    let (requests, callers): (Vec<_>, Vec<_>) =
        batch.into_iter().map(|it| (it.request, it.reply)).unzip();
    let limit = requests.iter().map(|it| it.deadline_ms).max().unwrap_or_default();
    let mut requests = requests.into_iter();
    let Some(first) = requests.next() else { return };
    let request = ProposeRequest { more: requests.collect(), ..first };
    let replies = match link.propose(to, request, Duration::from_millis(limit.into())).await {
        Ok(mut first) => {
            let more = std::mem::take(&mut first.more);
            std::iter::once(first).chain(more).map(Ok).collect()
        }
        Err(error) => vec![Err(error); callers.len()],
    };
    for (caller, reply) in callers.into_iter().zip::<Vec<_>>(replies) {
        caller.send(reply).ok();
    }
}

/// Converts the failure of one proposal to a reply, which has no outcome if the proposal may have been written.
pub(crate) fn failure_reply(error: PeerError) -> ProposeReply {
    let outcome = match error {
        PeerError::Refused(reason) | PeerError::Unreachable { reason, .. } => {
            Some(Outcome::Refused(reason))
        }
        PeerError::NoSpace(reason) => Some(Outcome::NoSpace(reason)),
        PeerError::Timeout | PeerError::Other(_) => None,
    };
    ProposeReply { outcome, more: Vec::new() }
}
