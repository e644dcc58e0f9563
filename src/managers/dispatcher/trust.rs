//! Tells an agent which root certificates to trust, and records the agent's confirmation.
//!
//! An agent reports the digest of the roots on its disk. Only the currently required digest counts as a confirmation, so
//! a late report of an earlier digest confirms nothing (docs/contributing/decisions.md#root-rotation).

use bytes::Bytes;
use swarm_domain::NodeId;
use swarm_identity::IdentityError;
use swarm_state::State;
use swarm_wire::node::Trust;

/// Tracks, for one session, which root certificates the agent should trust and has confirmed.
#[derive(Debug, Default)]
pub(super) struct TrustBundleSync {
    /// The generation number and the digest of the root CA certificates that the agent should trust, according to this
    /// manager's copy of the cluster state.
    wanted: Option<(u64, Bytes)>,
    /// The digest of the agent's trusted root CA certificates, as it last reported it; empty if it has not reported one
    /// yet, or runs an older release that reports none.
    reported: Bytes,
    sent: u64,
    confirmed: u64,
}

/// The next action of a session to bring its agent's root certificates up to date.
#[derive(Debug, PartialEq)]
pub(super) enum TrustBundleSyncStep {
    /// No action is needed to synchronize the agent's trusted root CA certificates.
    Nothing,
    /// Send the agent the digest of the roots to trust.
    Notify(Trust),
    /// Record in the cluster state that the agent has confirmed this generation of root certificates.
    Record(u64),
}

impl TrustBundleSync {
    /// Records the digest that the agent reports for the root CA certificates that it trusts.
    pub(super) fn record_reported(&mut self, reported: Bytes) {
        if !reported.is_empty() {
            self.reported = reported;
        }
    }

    /// Computes the next action to synchronize an agent's trusted root CA certificates, from the cluster state and the
    /// digest that the agent last reported. Each action is returned only once.
    pub(super) fn step(
        &mut self,
        state: &State,
        node: NodeId,
    ) -> Result<TrustBundleSyncStep, IdentityError> {
        let (Some(cluster), Some(row)) = (&state.cluster, state.node(node)) else {
            return Ok(TrustBundleSyncStep::Nothing);
        };
        let generation = cluster.trust.generation;
        let wanted = match &self.wanted {
            Some((known, digest)) if *known == generation => digest.clone(),
            _ => {
                let digest = swarm_identity::trust_digest(&cluster.roots_pem())?;
                let digest = Bytes::copy_from_slice(&digest);
                self.wanted = Some((generation, digest.clone()));
                digest
            }
        };
        if self.reported == wanted {
            let news = row.trust < generation && self.confirmed < generation;
            self.confirmed = self.confirmed.max(generation);
            return Ok(if news {
                TrustBundleSyncStep::Record(generation)
            } else {
                TrustBundleSyncStep::Nothing
            });
        }
        if self.sent >= generation {
            return Ok(TrustBundleSyncStep::Nothing);
        }
        self.sent = generation;
        Ok(TrustBundleSyncStep::Notify(Trust { digest: wanted }))
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::cluster::{Cluster, TrustBundle as Roots};
    use swarm_domain::{ClusterId, Timestamp};
    use swarm_identity::authority;
    use swarm_state::fixtures::{node_id, small};

    use super::*;
    use std::sync::Arc;

    fn rotate(state: &mut State) {
        let cluster = state.cluster.as_ref().unwrap();
        let rotation = Some(authority::start_rotation(cluster, Timestamp(1 << 60)).unwrap());
        let generation = cluster.trust.generation + 1;
        let trust = Roots { generation, rotation };
        state.cluster = Some(Arc::new(Cluster { trust, ..(**cluster).clone() }));
    }

    fn digest(state: &State) -> Bytes {
        let roots = state.cluster.as_ref().unwrap().roots_pem();
        Bytes::copy_from_slice(&swarm_identity::trust_digest(&roots).unwrap())
    }

    fn begin() -> State {
        let mut state = small();
        let cluster = (**state.cluster.as_ref().unwrap()).clone();
        let authority = authority::create(ClusterId::from_bytes([1; 16]), Timestamp(1 << 60));
        state.cluster = Some(Arc::new(Cluster { authority: authority.unwrap(), ..cluster }));
        state
    }

    #[test]
    fn only_current_generation_is_recorded() {
        let (mut state, node) = (begin(), node_id(1));
        let mut talk = TrustBundleSync::default();
        let first = digest(&state);
        talk.record_reported(first.clone());
        assert_eq!(talk.step(&state, node).unwrap(), TrustBundleSyncStep::Nothing, "never rotated");
        rotate(&mut state);
        let second = digest(&state);
        let tell = TrustBundleSyncStep::Notify(Trust { digest: second.clone() });
        assert_eq!(talk.step(&state, node).unwrap(), tell);
        assert_eq!(talk.step(&state, node).unwrap(), TrustBundleSyncStep::Nothing, "told once");
        rotate(&mut state);
        talk.record_reported(second);
        let third = digest(&state);
        let tell = TrustBundleSyncStep::Notify(Trust { digest: third.clone() });
        assert_eq!(talk.step(&state, node).unwrap(), tell, "the second is not wanted any more");
        talk.record_reported(third);
        assert_eq!(talk.step(&state, node).unwrap(), TrustBundleSyncStep::Record(2));
        assert_eq!(
            talk.step(&state, node).unwrap(),
            TrustBundleSyncStep::Nothing,
            "written down once"
        );
    }

    #[test]
    fn agent_without_digest_is_notified_and_not_confirmed() {
        let mut state = begin();
        rotate(&mut state);
        let mut talk = TrustBundleSync::default();
        talk.record_reported(Bytes::new());
        assert!(matches!(talk.step(&state, node_id(1)).unwrap(), TrustBundleSyncStep::Notify(_)));
        assert_eq!(talk.step(&state, node_id(1)).unwrap(), TrustBundleSyncStep::Nothing);
    }
}
