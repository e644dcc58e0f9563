//! Renewal for nodes whose certificate expired while they were off. TLS refuses such a certificate,
//! so these nodes connect without one, send the expired certificate, and sign their request with
//! its key.
//!
//! Expiry protects against old copies of a certificate. So the node must still be in the swarm, must not be connected
//! already, and must request the renewal within the grace period; and an alarm notifies users of its return.

use std::net::IpAddr;
use std::sync::Arc;

use swarm_domain::node::Reachability;
use swarm_domain::{Node, NodeId};
use swarm_identity::authority;
use swarm_state::{Change, Object, Precondition};
use swarm_wire::node::{IssueReply, IssueRequest};
use tonic::Status;

use super::issue::{CertificateIssuer, invalid};

impl CertificateIssuer {
    /// Renews the certificate of a node that was off for longer than its certificate was valid.
    pub(super) async fn readmit(
        &self,
        ip: IpAddr,
        request: &IssueRequest,
    ) -> Result<IssueReply, Status> {
        let now = self.env.clock.instant();
        if !self.limiter.attempt(ip, now) {
            return Err(Status::resource_exhausted(format!(
                "too many attempts to renew a certificate from {ip}; wait a minute"
            )));
        }
        let csr = authority::SigningRequest::from_pem(&request.csr_pem)
            .map_err(|error| invalid(&error))?;
        let (view, cluster) = self.read_latest().await?;
        let former =
            csr.verify_previous_certificate(&cluster, &request.expired_pem).map_err(|error| {
                self.limiter.failed(ip, now);
                tracing::warn!(%ip, %error, "refused to renew an expired certificate");
                Status::permission_denied(
                    "the expired certificate was not signed by this swarm's current root CA: run \
                 `swarm leave --force` there, then join again",
                )
            })?;
        let (id, ended) = (former.identity.node, former.not_after);
        let today = self.env.clock.now();
        if !former.expired(today) {
            return Err(Status::failed_precondition(format!(
                "by this manager's clock, which says {}, the certificate is valid until {}: compare \
                 `date` on the two machines and set the clock that is wrong",
                today.brief(),
                ended.brief()
            )));
        }
        let grace = cluster.spec.ca.grace();
        if today.since(ended) > grace {
            return Err(Status::permission_denied(format!(
                "the certificate expired at {}, and can be renewed only within {} h of its \
                 expiry (`swarm update --cert-grace DURATION`)",
                ended.brief(),
                grace.as_secs() / 3600
            )));
        }
        let is_there = |node: &Arc<Node>| node.status.reachability == Reachability::Reachable;
        if view.node(id).is_some_and(is_there) {
            return Err(Status::unavailable(
                "this node is already connected with another certificate: is this a copy of its \
                 disk?",
            ));
        }
        let reply = self.renew(former.identity, request).await?;
        tracing::warn!(node = %id, %ip, ended = %ended.brief(), "renewed the expired certificate of a returning node");
        self.record_return(id).await;
        Ok(reply)
    }

    /// Records in the cluster state that a node has returned with an expired certificate, which raises an alarm.
    async fn record_return(&self, id: NodeId) {
        let view = self.store.view();
        let Some(node) = view.node(id) else {
            return;
        };
        let expect = Precondition::At(node.meta.revision);
        let returned = Node { returned: self.env.clock.now(), ..(**node).clone() };
        let change = Change::Put { object: Object::Node(Arc::new(returned)), expect };
        if let Err(error) = self.propose(change).await {
            tracing::warn!(node = %id, %error, "cannot raise the alarm for a node that returned with an expired certificate");
        }
    }
}
