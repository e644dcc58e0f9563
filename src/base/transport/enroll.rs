//! Enrollment: exchanges a join token for a node certificate.
//!
//! First the node fetches the root certificate over a connection that trusts any peer, and compares
//! its digest with the one in the token. Only then the node sends the token, over a connection that
//! trusts this root alone. The given managers are tried in turn.
//!
//! The token comes with a certificate request. The manager signs it and records the node (`ca/issue`). A new manager is a
//! Raft learner until it has caught up (`planner/nodes/membership`).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use swarm_domain::NodeId;
use swarm_domain::node::Availability;
use swarm_env::Env;
use swarm_identity::{
    ClientTls, Credentials, IdentityError, JoinTokenParts, NodeIdentity, NodeKey, TokenError,
    pinned, token, unverified,
};
use swarm_wire::node::certificate_authority_client::CertificateAuthorityClient;
use swarm_wire::node::{IssueReply, IssueRequest, RootCertificateRequest};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::DEFAULT_PORT;
use super::channels::dial::connect;

const ROOT_FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for issuing a certificate, which takes a Raft commit.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(15);
/// How many times a joining node tries all manager addresses while the managers respond that they are busy.
const MAX_ENROLL_ROUNDS: u32 = 3;

/// The parameters with which a node joins a cluster.
#[derive(Clone, Debug)]
pub struct EnrollRequest {
    pub token: String,
    /// The managers' addresses, in the order in which to try them.
    pub managers: Vec<SocketAddr>,
    /// The availability (active, pause or drain) with which the node joins.
    pub availability: Availability,
    pub inbound: InboundReachability,
}

/// What a joining node knows about whether other nodes can connect to it, which a manager needs.
#[derive(Clone, Debug)]
pub enum InboundReachability {
    /// The user has chosen the address that the node advertises.
    Declared,
    /// The user says that the node accepts no connections.
    BehindNat,
    /// The node advertises the source address of its connection, which is one of these unless NAT translates it.
    AtSourceAddress(Vec<IpAddr>),
}

/// The credentials and manager addresses that a node receives when it joins.
#[derive(Clone, Debug)]
pub struct EnrollmentResult {
    /// The node's new credentials, which are not on the disk yet.
    pub credentials: Credentials,
    /// The node's identity, from its certificate.
    pub identity: NodeIdentity,
    /// The addresses of the cluster's managers, including the one that handled the join request.
    pub managers: Vec<SocketAddr>,
    /// The address of the manager that handled the join request.
    pub via: SocketAddr,
}

/// Why a node could not join.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnrollError {
    /// The token is malformed, or belongs to another cluster.
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("a manager address is required, such as 10.0.0.1:{DEFAULT_PORT}")]
    NoAddress,
    /// An address is malformed or cannot be resolved.
    #[error("{text:?} is not an address of a manager, such as 10.0.0.1:{DEFAULT_PORT}: {reason}")]
    Address { text: String, reason: String },
    /// No manager answered.
    #[error(
        "could not reach a manager at {}; check the address and that port {}/tcp is open between the machines",
        attempts(.0),
        ports(.0)
    )]
    Unreachable(Vec<(SocketAddr, String)>),
    /// The join failed: managers responded, but none of them was able to admit this node.
    #[error("could not join: {}", attempts(.0))]
    Unable(Vec<(SocketAddr, String)>),
    #[error("the manager at {addr} refused: {reason}")]
    Refused { addr: SocketAddr, reason: String },
    /// The certificate that a manager sent does not match the request.
    #[error("the manager at {addr} sent a certificate that is not this node's: {reason}")]
    Certificate { addr: SocketAddr, reason: String },
    /// The certificate that a manager sent is not valid at this machine's time.
    #[error("the manager at {addr} accepted this node, but {error}; then join again")]
    ClockSkew { addr: SocketAddr, error: IdentityError },
    /// This machine cannot generate a key.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

fn attempts(failed: &[(SocketAddr, String)]) -> String {
    let each: Vec<_> = failed.iter().map(|(addr, reason)| format!("{addr}: {reason}")).collect();
    each.join("; ")
}

fn ports(failed: &[(SocketAddr, String)]) -> u16 {
    failed.first().map_or(DEFAULT_PORT, |(addr, _)| addr.port())
}

/// Resolves a manager's address, given as `host`, `host:port` or `address:port`.
pub async fn resolve(text: &str) -> Result<Vec<SocketAddr>, EnrollError> {
    let failed = |reason: String| EnrollError::Address { text: text.to_owned(), reason };
    if let Ok(addr) = text.parse::<SocketAddr>() {
        return Ok(vec![addr]);
    }
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if let Ok(ip) = bare.parse::<std::net::IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, DEFAULT_PORT)]);
    }
    let with_port =
        if text.contains(':') { text.to_owned() } else { format!("{text}:{DEFAULT_PORT}") };
    let found: Vec<_> = tokio::net::lookup_host(with_port)
        .await
        .map_err(|error| failed(error.to_string()))?
        .collect();
    if found.is_empty() {
        Err(failed("the host name resolves to no IP address".to_owned()))
    } else {
        Ok(found)
    }
}

/// Joins a cluster: asks its managers for a certificate. Fails with [`EnrollError`], whose text says what to do. Nothing is
/// written to the disk in any case.
pub async fn enroll(
    env: &Env,
    enrollment: &EnrollRequest,
) -> Result<EnrollmentResult, EnrollError> {
    let token = token::parse(&enrollment.token)?;
    if enrollment.managers.is_empty() {
        return Err(EnrollError::NoAddress);
    }
    let key = NodeKey::generate()?;
    let attempt = EnrollAttempt { env, enrollment, token, key };
    let mut rounds = MAX_ENROLL_ROUNDS;
    loop {
        rounds -= 1;
        let (mut failed, mut clocks) = (Vec::new(), None);
        let (mut is_busy, mut is_answered) = (false, false);
        for addr in &enrollment.managers {
            match attempt.at(*addr).await {
                Ok(enrolled) => return Ok(enrolled),
                Err(EnrollAttemptError::Final(error)) => return Err(error),
                Err(EnrollAttemptError::Busy(reason)) => {
                    (is_busy, is_answered) = (true, true);
                    failed.push((*addr, reason));
                }
                Err(EnrollAttemptError::NoHandshake(reason)) => {
                    is_answered = true;
                    failed.push((*addr, reason));
                }
                Err(EnrollAttemptError::Unreachable(reason)) => failed.push((*addr, reason)),
                Err(EnrollAttemptError::ClockSkew(error)) => clocks = Some(error),
            }
        }
        if let Some(error) = clocks {
            return Err(error);
        }
        if !is_busy || rounds == 0 {
            let error = if is_answered { EnrollError::Unable } else { EnrollError::Unreachable };
            return Err(error(failed));
        }
        env.clock.sleep(env.entropy.jitter(Duration::from_secs(1))).await;
    }
}

enum EnrollAttemptError {
    /// An error that every manager would return, so the join fails at once.
    Final(EnrollError),
    Busy(String),
    /// A manager answered, but one side does not trust the other's certificate.
    NoHandshake(String),
    /// No manager answers at the address.
    Unreachable(String),
    /// The manager's clock differs from this machine's. Joining through another manager may still work.
    ClockSkew(EnrollError),
}

impl<E: Into<EnrollError>> From<E> for EnrollAttemptError {
    fn from(error: E) -> Self {
        Self::Final(error.into())
    }
}

struct EnrollAttempt<'a> {
    env: &'a Env,
    enrollment: &'a EnrollRequest,
    token: JoinTokenParts,
    key: NodeKey,
}

impl EnrollAttempt<'_> {
    async fn at(&self, addr: SocketAddr) -> Result<EnrollmentResult, EnrollAttemptError> {
        let root_pem = self.root(addr).await?;
        token::check_digest(&self.token, &root_pem)?;
        let config = pinned(&root_pem, &self.env.clock)?.client;
        let channel = self.channel(addr, config).await?;
        let request = IssueRequest {
            csr_pem: self.key.request()?,
            token: self.enrollment.token.trim().to_owned(),
            availability: match self.enrollment.availability {
                Availability::Active => 0,
                Availability::Pause => 1,
                Availability::Drain => 2,
            },
            node: self.key.node_id().encode(),
            clock: self.env.clock.now().0,
            format: swarm_domain::Format::NEWEST.0,
            source_addrs: match &self.enrollment.inbound {
                InboundReachability::AtSourceAddress(all) => {
                    all.iter().map(ToString::to_string).collect()
                }
                InboundReachability::Declared | InboundReachability::BehindNat => Vec::new(),
            },
            is_behind_nat: matches!(self.enrollment.inbound, InboundReachability::BehindNat),
            ..IssueRequest::default()
        };
        let mut client = CertificateAuthorityClient::new(channel);
        let reply = self
            .env
            .clock
            .timeout(ISSUE_TIMEOUT, client.issue(request))
            .await
            .map_err(|elapsed| EnrollAttemptError::Busy(elapsed.to_string()))?
            .map_err(|status| refused(addr, &status))?
            .into_inner();
        self.accepted(addr, reply)
    }

    /// Fetches the root certificate from a peer that is not trusted yet.
    async fn root(&self, addr: SocketAddr) -> Result<String, EnrollAttemptError> {
        let channel = self.channel(addr, unverified(&self.env.clock)?.client).await?;
        let mut client = CertificateAuthorityClient::new(channel).max_decoding_message_size(65_536);
        let reply = self
            .env
            .clock
            .timeout(ROOT_FETCH_TIMEOUT, client.root_certificate(RootCertificateRequest {}))
            .await
            .map_err(|elapsed| EnrollAttemptError::Unreachable(elapsed.to_string()))?
            .map_err(|status| {
                EnrollAttemptError::Unreachable(format!(
                    "it is not a swarm manager: {}",
                    status.message()
                ))
            })?;
        Ok(reply.into_inner().root_pem)
    }

    async fn channel(
        &self,
        addr: SocketAddr,
        config: ClientTls,
    ) -> Result<Channel, EnrollAttemptError> {
        let tls = connect(addr, config, self.env).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => EnrollAttemptError::NoHandshake(error.to_string()),
            _ => EnrollAttemptError::Unreachable(error.to_string()),
        })?;
        single_use_channel(tls)
            .await
            .map_err(|error| EnrollAttemptError::Unreachable(super::root_cause(&error)))
    }

    /// Validates the certificate in a manager's response, since the manager may be faulty. The join token authenticates
    /// the manager's root CA; any further root CAs in the response are trusted because that manager sent them.
    fn accepted(
        &self,
        addr: SocketAddr,
        reply: IssueReply,
    ) -> Result<EnrollmentResult, EnrollAttemptError> {
        let wrong = |reason: String| EnrollError::Certificate { addr, reason };
        let credentials = Credentials {
            key_pem: self.key.pem(),
            certificate_pem: reply.certificate_pem,
            root_pem: reply.root_pem,
        };
        let certificate = credentials
            .identity(&self.env.clock)
            .map_err(|error| wrong(error.to_string()))?
            .certificate
            .clone();
        let identity = certificate.identity;
        if NodeId::from_slice(&reply.node) != Some(identity.node) {
            return Err(
                wrong("the issued certificate is for a different node ID".to_owned()).into()
            );
        }
        certificate.check_fresh(self.env.clock.now()).map_err(|error| {
            EnrollAttemptError::ClockSkew(EnrollError::ClockSkew { addr, error })
        })?;
        let mut managers: Vec<SocketAddr> =
            reply.managers.iter().filter_map(|manager| manager.addr.parse().ok()).collect();
        if !managers.contains(&addr) {
            managers.insert(0, addr);
        }
        Ok(EnrollmentResult { credentials, identity, managers, via: addr })
    }
}

fn refused(addr: SocketAddr, status: &Status) -> EnrollAttemptError {
    let reason = status.message().to_owned();
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled => {
            EnrollAttemptError::Busy(reason)
        }
        // The manager's clock differs from this machine's; another manager's may not.
        Code::OutOfRange => EnrollAttemptError::ClockSkew(EnrollError::Refused { addr, reason }),
        // A status with a source comes from a broken connection, not from the manager.
        _ if std::error::Error::source(status).is_some() => EnrollAttemptError::Busy(reason),
        _ => EnrollAttemptError::Final(EnrollError::Refused { addr, reason }),
    }
}

/// Makes a channel from an open connection; the channel does not reconnect.
pub(super) async fn single_use_channel<S>(stream: S) -> Result<Channel, tonic::transport::Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let stream = Arc::new(Mutex::new(Some(stream)));
    let connector = tower::service_fn(move |_: http::Uri| {
        let stream = stream.lock().take();
        std::future::ready(
            stream.map(TokioIo::new).ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)),
        )
    });
    super::endpoint().connect_with_connector(connector).await
}
