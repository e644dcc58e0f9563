//! Raft messages whose layout differs from openraft's types. Managers of all releases exchange them, so it must not change.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

use crate::types::{LogId, TypeConfig, Vote};

/// A request for a vote, or for a pre-vote, which changes no member's state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum VoteOrPreVoteRequest {
    Vote(VoteRequestBody),
    PreVote(VoteRequestBody),
    /// The same for a candidate whose state has an outdated format. Releases before 0.9 cannot decode these, and do not vote.
    VoteToRaiseFormat(VoteRequestBody),
    PreVoteToRaiseFormat(VoteRequestBody),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequestBody {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader has handed over, or its process has ended. The voter then does not wait for the lease to expire.
    is_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for VoteRequestBody {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, is_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteRequestBody {
    /// Builds openraft's request for a voter whose vote is `current`. A transfer overrides the lease of whichever leader the
    /// voter follows, which is safe because no read relies on a lease.
    pub(crate) fn into_request(self, current: Vote) -> VoteRequest<TypeConfig> {
        let Self { vote, last_log_id, is_transfer } = self;
        VoteRequest { vote, last_log_id, leadership_transfer_from: is_transfer.then_some(current) }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// No release sends it; it keeps the numbers of the later variants.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// Builds openraft's result; `None` for a conflict with the start of the log, which no member can have.
    pub(crate) fn into_result(
        self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(request.entries.last().map(|it| it.log_id).or(request.prev_log_id)),
            Self::PartialSuccess(matched) => Ok(matched),
            Self::Conflict => {
                Err(AppendError::Conflict { log_id: request.prev_log_id?, hint: None })
            }
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;

    use super::*;
    use crate::codec::{RaftLogEntryId, decode_message, encode_message};
    use crate::types::Entry;

    fn id(index: u64) -> LogId {
        RaftLogEntryId { term: 2, leader: 5, index }.into()
    }

    #[test]
    fn a_request_for_a_vote_has_the_layout_of_release_0_8() {
        let (leader, followed) = (Vote::new_committed(2, 5), Vote::new_committed(2, 6));
        for (from, flag) in [(None, 0), (Some(leader), 1)] {
            let mut sent = VoteRequest::new(Vote::new(3, 7), Some(id(9)));
            sent.leadership_transfer_from = from;
            let bytes = encode_message(&VoteOrPreVoteRequest::Vote(sent.clone().into())).unwrap();
            assert_eq!(*bytes, [1, 0, 3, 7, 0, 1, 2, 5, 9, flag]);
            let Ok(VoteOrPreVoteRequest::Vote(read)) = decode_message(&bytes) else { panic!() };
            sent.leadership_transfer_from = from.map(|_| followed);
            assert_eq!(read.into_request(followed), sent);
        }
    }

    #[test]
    fn earlier_releases_cannot_decode_a_request_to_raise_the_format() {
        #[derive(Debug, Deserialize)]
        #[expect(dead_code, reason = "only the layout matters")]
        enum Released {
            Vote(VoteRequestBody),
            PreVote(VoteRequestBody),
        }
        let kinds =
            [VoteOrPreVoteRequest::VoteToRaiseFormat, VoteOrPreVoteRequest::PreVoteToRaiseFormat];
        for kind in kinds {
            let request = kind(VoteRequest::new(Vote::new(3, 7), Some(id(9))).into());
            let error = decode_message::<Released>(&encode_message(&request).unwrap()).unwrap_err();
            // The error for a newer format would make such a manager stop.
            assert!(matches!(error, crate::codec::CodecError::Damaged { .. }), "{error}");
        }
    }

    #[test]
    fn a_response_to_an_append_has_the_layout_of_release_0_8() {
        let request = |prev_log_id, last| AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(2, 5),
            prev_log_id,
            entries: (5..=last).map(|index| Entry::new_blank(id(index))).collect(),
            leader_commit: None,
        };
        let cases: [(u64, AppendResult<TypeConfig>, &[u8]); 4] = [
            (4, Ok(Some(id(4))), &[1, 0]),
            (6, Ok(Some(id(6))), &[1, 0]),
            (6, Err(AppendError::Conflict { log_id: id(4), hint: None }), &[1, 2]),
            (6, Err(AppendError::HigherVote(Vote::new(3, 7))), &[1, 3, 3, 7, 0]),
        ];
        for (last, result, bytes) in cases {
            assert_eq!(encode_message(&AppendResponse::from(result.clone())).unwrap(), bytes);
            let read: AppendResponse = decode_message(bytes).unwrap();
            assert_eq!(read.into_result(&request(Some(id(4)), last)), Some(result));
        }
        assert_eq!(AppendResponse::Conflict.into_result(&request(None, 6)), None);
    }
}
