//! Certificate renewal: a new key and certificate at a random time between 50 % and 80 % of the old certificate's
//! validity, or at once when the node's role or the trusted roots change. Open connections continue with the old
//! identity.

use std::net::SocketAddr;
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_env::{AsyncTaskScope, Env, ExponentialBackoff, LogThrottle};
use swarm_identity::{
    CertificateDir, Credentials, Identity, IdentityError, NodeKey, TlsIdentityHandle,
};
use swarm_wire::node::IssueRequest;
use swarm_wire::node::certificate_authority_client::CertificateAuthorityClient;
use tokio::sync::{mpsc, watch};

use super::renew_expired::renew_expired_certificate;
use super::{LinkError, ManagerChannelPool, TrafficClass};

/// The timeout of one renewal, which takes one Raft commit at most.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time that the certificate renewal sleeps before it reads the system clock again, since the clock may be
/// adjusted meanwhile.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(600);
const RENEWAL_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(200), Duration::from_secs(60));

/// A request for an early renewal, because the node's role or the trusted roots have changed.
#[derive(Clone, Copy, Debug)]
pub struct RenewalRequest;

/// The reason why the renewal of this node's certificate failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateRenewalError {
    /// No manager issued a certificate.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The node's key or files are unusable, the new certificate is wrong, or the old one has
    /// expired.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("cannot renew this node's certificate: the node has no manager address")]
    NoManager,
}

#[derive(Clone, Debug)]
pub struct CertificateRenewal {
    pub identity: TlsIdentityHandle,
    pub dir: CertificateDir,
    pub channels: ManagerChannelPool,
    pub managers: watch::Receiver<Vec<SocketAddr>>,
    /// The clock and the source of randomness.
    pub env: Env,
}

impl CertificateRenewal {
    /// Renews the certificate whenever that is due or requested; runs as an async task of `scope`.
    pub async fn run(self, scope: AsyncTaskScope, mut requests: mpsc::Receiver<RenewalRequest>) {
        loop {
            let due = self.due();
            tokio::select! {
                biased;
                Some(RenewalRequest) = requests.recv() => {}
                () = self.sleep_until(due) => {}
            }
            self.renew_with_retries(&scope).await;
        }
    }

    /// Returns when the certificate is due for renewal: a random time between 50 % and 80 % of its validity period.
    fn due(&self) -> Timestamp {
        let current = self.identity.current();
        let life = current.certificate.not_after.since(current.certificate.not_before);
        let spread = u32::try_from(self.env.entropy.number() % 300).unwrap_or_default();
        current.certificate.not_before.after(life / 1000 * (500 + spread))
    }

    async fn sleep_until(&self, due: Timestamp) {
        loop {
            let left = due.since(self.env.clock.now());
            if left.is_zero() {
                return;
            }
            self.env.clock.sleep(left.min(CLOCK_POLL_INTERVAL)).await;
        }
    }

    /// Retries the certificate renewal until it succeeds. The managers decide which role the new certificate has; if the
    /// role changes meanwhile, another renewal request follows.
    async fn renew_with_retries(&self, scope: &AsyncTaskScope) {
        let (mut back_off, mut failures) = (RENEWAL_BACKOFF, LogThrottle::default());
        loop {
            let expiry_error = self.expiry_error();
            match self.attempt(scope).await {
                Ok(()) => {
                    let role = self.identity.current().certificate.identity.role;
                    tracing::info!(role = role.as_str(), "certificate renewed");
                    if expiry_error.is_none() {
                        return;
                    }
                    // Renewing an expired certificate keeps the old key, so an ordinary renewal with a new key follows at
                    // once.
                    back_off.reset();
                    continue;
                }
                Err(error) => {
                    if let Some(times) = failures.record(self.env.clock.instant()) {
                        if let Some(expiry_error) = expiry_error {
                            tracing::error!("{expiry_error}");
                        }
                        tracing::warn!(%error, times, "certificate not renewed; trying again");
                    }
                }
            }
            back_off.wait(&self.env).await;
        }
    }

    /// The error of an expired certificate; `None` while the certificate is valid.
    fn expiry_error(&self) -> Option<IdentityError> {
        let outcome = self.identity.current().certificate.check_validity(self.env.clock.now());
        outcome.err().filter(|error| matches!(error, IdentityError::Expired { .. }))
    }

    /// Loads the key and the certificate from the disk.
    async fn stored(&self, scope: &AsyncTaskScope) -> Result<Credentials, CertificateRenewalError> {
        let dir = self.dir.clone();
        let gone = || IdentityError::Key("it no longer exists".to_owned());
        let stored = scope.blocking(move || dir.load()).await.ok_or_else(gone)??;
        Ok(stored.ok_or_else(gone)?)
    }

    /// Asks the managers in turn, starting with a random one, and stores the first new certificate.
    async fn attempt(&self, scope: &AsyncTaskScope) -> Result<(), CertificateRenewalError> {
        let mut managers = self.managers.borrow().clone();
        let count = u64::try_from(managers.len()).unwrap_or_default().max(1);
        let first = usize::try_from(self.env.entropy.number() % count).unwrap_or_default();
        managers.rotate_left(first);
        let mut failure = CertificateRenewalError::NoManager;
        let old = match self.expiry_error() {
            Some(_) => Some(self.stored(scope).await?),
            None => None,
        };
        for addr in managers {
            let renewed = match &old {
                Some(old) => renew_expired_certificate(old, addr, &self.env).await,
                None => renew_once(&self.identity, &self.channels, addr, &self.env).await,
            };
            match renewed {
                Ok((credentials, identity)) => {
                    self.store_and_activate(scope, credentials, identity).await?;
                    return Ok(());
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Writes the renewed key and certificate to disk and only then starts using them, so that a restart does not lose
    /// them.
    async fn store_and_activate(
        &self,
        scope: &AsyncTaskScope,
        credentials: Credentials,
        identity: Identity,
    ) -> Result<(), CertificateRenewalError> {
        let dir = self.dir.clone();
        match scope.blocking(move || dir.save(&credentials)).await {
            Some(outcome) => outcome?,
            None => {
                return Err(IdentityError::Key(
                    "the background task that saves the new certificate failed".to_owned(),
                )
                .into());
            }
        }
        self.identity.replace(identity);
        Ok(())
    }
}

/// Requests from one manager a new certificate for this node, with a new key. The node does not start using the new
/// certificate here.
pub async fn renew_once(
    identity: &TlsIdentityHandle,
    channels: &ManagerChannelPool,
    addr: SocketAddr,
    env: &Env,
) -> Result<(Credentials, Identity), CertificateRenewalError> {
    let current = identity.current();
    if let Err(expired @ IdentityError::Expired { .. }) =
        current.certificate.check_validity(env.clock.now())
    {
        return Err(expired.into());
    }
    let key = NodeKey::generate()?;
    let request = IssueRequest { csr_pem: key.request()?, ..IssueRequest::default() };
    let mut client =
        CertificateAuthorityClient::new(channels.channel_for(addr, TrafficClass::Control));
    let reply = env
        .clock
        .timeout(RENEWAL_TIMEOUT, client.issue(request))
        .await
        .map_err(|elapsed| LinkError::Unreachable { addr, reason: elapsed.to_string() })?
        .map_err(|status| channels.link_error(addr, TrafficClass::Control, &status))?
        .into_inner();
    let credentials = Credentials {
        key_pem: key.pem(),
        certificate_pem: reply.certificate_pem,
        root_pem: reply.root_pem,
    };
    let renewed = credentials.identity(&env.clock)?;
    let (before, after) = (current.certificate.identity, renewed.certificate.identity);
    if (before.cluster, before.node) != (after.cluster, after.node) {
        return Err(IdentityError::Mismatch(format!("{after} instead of {before}")).into());
    }
    renewed.certificate.check_fresh(env.clock.now())?;
    Ok((credentials, renewed))
}
