//! Extracts the votes that a member grants from its responses: it must persist exactly those.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use serde::Deserialize;
use swarm_raft::{InboundRpcHandler, PeerError, RaftPeer};

use crate::net::{Call, Response, serve};
use crate::oracle::Oracle;

/// The fields of Raft's vote messages that the oracle needs.
#[derive(Deserialize)]
struct Vote {
    term: u64,
    node: u64,
    _committed: bool,
}

#[derive(Deserialize)]
enum Ballot {
    Vote(Vote),
    #[expect(dead_code, reason = "a probe promises nothing")]
    PreVote(Vote),
}

#[derive(Deserialize)]
struct VoteResponse {
    vote: Vote,
    is_granted: bool,
}

fn decode<T: serde::de::DeserializeOwned>(payload: &Bytes) -> Option<T> {
    let content = payload.get(1..)?;
    let decoded = bincode::serde::decode_from_slice(content, bincode::config::standard());
    decoded.ok().map(|(value, _)| value)
}

/// Handles a Raft message for a process, and reports the votes that the process grants.
pub(crate) async fn handle_message(
    inbound: Option<InboundRpcHandler>,
    to: RaftPeer,
    call: Call,
    oracle: &Arc<Mutex<Oracle>>,
) -> Result<Response, PeerError> {
    let Some(inbound) = inbound else {
        return Err(PeerError::Unreachable { addr: to.addr, reason: "refused".to_owned() });
    };
    let asked: Option<Ballot> = match &call {
        Call::Vote(payload) => decode(payload),
        Call::Append(_)
        | Call::Transfer(_)
        | Call::Snapshot(..)
        | Call::Propose(_)
        | Call::ReadIndex
        | Call::Leases(_)
        | Call::Open(..)
        | Call::Certify(_)
        | Call::Join(..) => None,
    };
    let reply = serve(&inbound, to, call).await;
    if let (Some(Ballot::Vote(vote)), Ok(Response::Payload(payload))) = (asked, &reply)
        && let Some(VoteResponse { vote: Vote { term, .. }, is_granted: true }) = decode(payload)
        && term == vote.term
    {
        oracle.lock().unwrap().vote(to.id, vote.term, vote.node);
    }
    reply
}
