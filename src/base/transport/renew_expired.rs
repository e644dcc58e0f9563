//! Renewal of an expired certificate: the node connects to a manager without a certificate, and
//! signs the request with its old key. That key stays in use until the next renewal.

use std::net::SocketAddr;
use std::time::Duration;

use swarm_env::Env;
use swarm_identity::{Credentials, Identity, NodeKey, pinned};
use swarm_wire::node::IssueRequest;
use swarm_wire::node::certificate_authority_client::CertificateAuthorityClient;
use tonic::Code;

use super::channels::dial::connect;
use super::enroll::single_use_channel;
use super::{CertificateRenewalError, LinkError};

/// The timeout for issuing a certificate, which takes one or two Raft commits.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(15);

/// Requests from one manager a replacement for this node's expired certificate. The node does not start using the new
/// certificate here.
pub(super) async fn renew_expired_certificate(
    old: &Credentials,
    addr: SocketAddr,
    env: &Env,
) -> Result<(Credentials, Identity), CertificateRenewalError> {
    let unreachable = |reason: String| LinkError::Unreachable { addr, reason };
    let request = IssueRequest {
        csr_pem: NodeKey::from_pem(&old.key_pem)?.request()?,
        expired_pem: old.certificate_pem.clone(),
        ..IssueRequest::default()
    };
    let config = pinned(&old.root_pem, &env.clock)?.client;
    let tls = connect(addr, config, env).await.map_err(|error| unreachable(error.to_string()))?;
    let channel =
        single_use_channel(tls).await.map_err(|error| unreachable(super::root_cause(&error)))?;
    let mut client = CertificateAuthorityClient::new(channel);
    let result = env.clock.timeout(ISSUE_TIMEOUT, client.issue(request)).await;
    let reply = result.map_err(|elapsed| unreachable(elapsed.to_string()))?.map_err(|status| {
        let reason = status.message().to_owned();
        match status.code() {
            Code::NotFound => LinkError::Removed,
            Code::PermissionDenied | Code::Unauthenticated | Code::FailedPrecondition => {
                LinkError::Refused { addr, reason }
            }
            _ => LinkError::Closed { addr, reason },
        }
    })?;
    let reply = reply.into_inner();
    let credentials = Credentials {
        key_pem: old.key_pem.clone(),
        certificate_pem: reply.certificate_pem,
        root_pem: reply.root_pem,
    };
    let identity = credentials.identity(&env.clock)?;
    identity.certificate.check_fresh(env.clock.now())?;
    Ok((credentials, identity))
}
