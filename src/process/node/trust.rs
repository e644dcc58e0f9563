//! Keeps this node's trusted root certificates in sync with the cluster, and handles an expired node certificate.
//!
//! ```text
//!   manager ── Trust ─▶ agent ─▶ renewal ─▶ certificate and roots on the disk ─▶ agent ── Report ─▶
//! ```
//!
//! A manager has the root's private key in its replica. If its certificate expired while it was
//! off, it signs itself a new one, so that managers that were all off for too long can connect
//! again. A worker cannot do so: it keeps its tasks running and tells the user what to do.

use std::time::Duration;

use swarm_domain::node::Role;
use swarm_domain::{Cluster, NodeId};
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::{
    CertificateDir, Identity, IdentityError, TlsIdentityHandle, issue_manager_credentials,
};
use swarm_raft::Store;
use swarm_transport::RenewalRequest;
use tokio::sync::{mpsc, watch};

use super::membership::{NodeHandle, RunningNode};

/// The longest sleep before the system clock is read again, since it may be adjusted.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The delay between attempts to sign a new certificate after the old one has expired.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Renews the certificate when the cluster's set of trusted roots changes, and reports the trusted roots to the managers.
pub(super) fn sync_trusted_roots(running: &RunningNode, requests: mpsc::Sender<RenewalRequest>) {
    let Some(worker) = &running.worker else { return };
    worker.rotate_tunnel_key_on_renewal(running.identity.watch());
    let identity = running.identity.clone();
    let mut wanted = worker.trust_wanted();
    wanted.mark_changed();
    running.scope.spawn("wanted-trust", async move {
        while wanted.changed().await.is_ok() {
            let Some(digest) = *wanted.borrow_and_update() else { continue };
            let is_current = identity.current().trust_digest() == Ok(digest);
            if !is_current && requests.send(RenewalRequest).await.is_err() {
                return;
            }
        }
    });
    let agent = worker.agent();
    let mut identity = running.identity.watch();
    running.scope.spawn("trusted", async move {
        loop {
            // The new credentials are on the disk before the identity changes, so the report is
            // true after a crash, too.
            let digest = identity.borrow_and_update().trust_digest();
            match digest {
                Ok(digest) => agent.set_trusted_roots(digest),
                Err(error) => {
                    tracing::error!(%error, "cannot read this node's trusted root certificates")
                }
            }
            if identity.changed().await.is_err() {
                return;
            }
        }
    });
}

impl NodeHandle {
    /// Watches the expiry of the certificate, and acts when it has expired.
    pub(super) fn watch_certificate_expiry(&self, running: &RunningNode) {
        let expiry = CertificateExpiryHandler {
            node: running.record.node,
            identity: running.identity.clone(),
            dir: self.inner.keyring.certificates(),
            store: self.store(),
            env: self.inner.env.clone(),
        };
        let local = self.inner.local.clone();
        let scope = running.scope.clone();
        running.scope.spawn("expiry", async move {
            let mut identity = expiry.identity.watch();
            loop {
                let current = identity.borrow_and_update().clone();
                let now = expiry.env.clock.now();
                let left = current.certificate.not_after.since(now);
                // A certificate that a manager signed itself while its clock ran ahead may not be
                // valid yet.
                let (pause, message) = match current.certificate.check_validity(now) {
                    Ok(()) => (left.clamp(RETRY_DELAY, CLOCK_POLL_INTERVAL), String::new()),
                    Err(wrong) => {
                        (RETRY_DELAY, expiry.renew_or_explain(&scope, wrong.to_string()).await)
                    }
                };
                local.send_if_modified(|local| {
                    let before = std::mem::take(&mut local.expired);
                    local.expired = message;
                    before != local.expired
                });
                tokio::select! {
                    changed = identity.changed() => if changed.is_err() { return },
                    () = expiry.env.clock.sleep(pause) => {}
                }
            }
        });
    }
}

/// Handles an expired node certificate.
struct CertificateExpiryHandler {
    node: NodeId,
    identity: TlsIdentityHandle,
    dir: CertificateDir,
    store: watch::Receiver<Option<Store>>,
    env: Env,
}

impl CertificateExpiryHandler {
    /// Handles this node's expired certificate: signs a new one locally if this node is a manager that is allowed to.
    /// Otherwise returns the message that tells the user what to do.
    async fn renew_or_explain(&self, scope: &AsyncTaskScope, message: String) -> String {
        let current = self.identity.current();
        let Some(store) = self.store.borrow().clone() else { return message };
        let view = store.view();
        // If the other managers have a leader, this machine's clock is wrong or a renewal is in progress. A single
        // manager is its own leader, and no other node could renew its certificate.
        let has_leader = store.leadership().borrow().leader.is_some();
        if has_leader && view.managers().count() > 1 {
            return message;
        }
        let Some(cluster) = view.cluster.clone() else { return message };
        let is_manager = view.node(self.node).is_some_and(|node| node.certified == Role::Manager);
        if !is_manager || !may_sign(&cluster, &current) {
            return message;
        }
        match self.sign(scope, &cluster).await {
            Ok(()) => {
                tracing::warn!(
                    expired = %current.certificate.not_after,
                    "this manager's certificate was expired or not yet valid; issued a new one \
                     locally"
                );
                String::new()
            }
            Err(error) => {
                tracing::error!(%error, "cannot issue a new certificate on this manager");
                message
            }
        }
    }

    async fn sign(&self, scope: &AsyncTaskScope, cluster: &Cluster) -> Result<(), IdentityError> {
        let (_, credentials) =
            issue_manager_credentials(cluster, Some(self.node), self.env.clock.now())?;
        let identity = credentials.identity(&self.env.clock)?;
        let dir = self.dir.clone();
        match scope.blocking(move || dir.save(&credentials)).await {
            Some(saved) => saved?,
            None => {
                return Err(IdentityError::Key(
                    "the background task that saves the new certificate failed".to_owned(),
                ));
            }
        }
        self.identity.replace(identity);
        Ok(())
    }
}

/// Whether this manager may sign a new certificate for itself with the root CA in its local copy of the cluster state.
/// That copy may be older than the node's certificate on disk. If the root CA has been rotated since, other nodes would
/// reject a certificate signed with the old root.
fn may_sign(cluster: &Cluster, current: &Identity) -> bool {
    let roots = current.roots();
    let (Ok(state), Ok(issuer)) =
        (Identity::roots_of(&cluster.roots_pem()), Identity::roots_of(&cluster.issuer().root_pem))
    else {
        return false;
    };
    roots.iter().all(|root| state.contains(root)) || roots.last() == issuer.first()
}

#[cfg(test)]
mod tests {
    use swarm_domain::cluster::TrustBundle;
    use swarm_domain::node::{ManagerStatus, Membership};
    use swarm_domain::{ClusterId, Node, RaftId, Timestamp};
    use swarm_env::{Clock, Instant};
    use swarm_identity::authority;
    use swarm_raft::Leadership;
    use swarm_state::fixtures::{cluster, node};
    use swarm_state::{Change, Object, ObjectKey, Precondition};

    use super::*;
    use std::pin::Pin;
    use std::sync::Arc;

    const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);

    fn first() -> Cluster {
        let id = ClusterId::from_bytes([1; 16]);
        Cluster { id, authority: authority::create(id, NOW).unwrap(), ..cluster() }
    }

    fn rotating(from: &Cluster) -> Cluster {
        let rotation = Some(authority::start_rotation(from, NOW).unwrap());
        let generation = from.trust.generation + 1;
        Cluster { trust: TrustBundle { generation, rotation }, ..from.clone() }
    }

    fn switched(from: &Cluster) -> Cluster {
        let authority = from.issuer().clone();
        let trust = TrustBundle { generation: from.trust.generation + 1, rotation: None };
        Cluster { authority, trust, ..from.clone() }
    }

    fn identity(cluster: &Cluster) -> Identity {
        let (_, credentials) = issue_manager_credentials(cluster, None, NOW).unwrap();
        credentials.identity(&Env::system().clock).unwrap()
    }

    #[test]
    fn only_a_replica_with_current_roots_may_sign() {
        let old = first();
        let between = rotating(&old);
        let new = switched(&between);
        for (replica, disk, may) in [
            (&old, &old, true),
            (&between, &old, true),
            (&between, &between, true),
            (&new, &between, true),
            (&new, &new, true),
            // The replica is outdated: nodes may reject what the old root signs.
            (&old, &between, false),
            (&old, &new, false),
            (&rotating(&old), &between, false),
        ] {
            assert_eq!(may_sign(replica, &identity(disk)), may);
        }
    }

    /// The system clock, set forward by a duration.
    #[derive(Debug)]
    struct OffsetClock(Duration);

    impl Clock for OffsetClock {
        fn now(&self) -> Timestamp {
            Env::system().clock.now().after(self.0)
        }

        fn instant(&self) -> Instant {
            Env::system().clock.instant()
        }

        fn sleep(&self, time: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
            Env::system().clock.sleep(time)
        }
    }

    #[tokio::test]
    async fn expired_manager_renews_locally_but_a_worker_does_not() {
        let founded = Env::system().clock.now();
        let later = Arc::new(OffsetClock(Duration::from_secs(200 * 86_400)));
        let env = Env { clock: later, ..Env::system() };
        let id = ClusterId::from_bytes([1; 16]);
        let cluster =
            Cluster { id, authority: authority::create(id, founded).unwrap(), ..cluster() };
        let (who, credentials) = issue_manager_credentials(&cluster, None, founded).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let expiry = |store| CertificateExpiryHandler {
            node: who.node,
            identity: TlsIdentityHandle::new(credentials.identity(&env.clock).unwrap()),
            dir: CertificateDir::new(dir.path()),
            store,
            env: env.clone(),
        };
        let scope = AsyncTaskScope::root("test");
        let worker = expiry(watch::channel(None).1);
        let renew_or_explain = async |expiry: &CertificateExpiryHandler| {
            expiry.renew_or_explain(&scope, "do this".to_owned()).await
        };
        assert_eq!(renew_or_explain(&worker).await, "do this");
        assert_eq!(worker.dir.load().unwrap(), None, "nothing was written");

        let store = Store::in_memory_with_leadership(env.clone(), Leadership::default());
        let manager = expiry(watch::channel(Some(store.clone())).1);
        assert!(!renew_or_explain(&manager).await.is_empty(), "there is no state to sign from yet");
        let node = Node { id: who.node, certified: Role::Manager, ..node(1) };
        let put = |object| Change::Put { object, expect: Precondition::Any };
        let cluster = put(Object::Cluster(Arc::new(cluster)));
        let changes = vec![cluster.clone(), put(Object::Node(Arc::new(node.clone())))];
        store.propose(None, changes, Duration::from_secs(5)).await.unwrap();
        assert_eq!(renew_or_explain(&manager).await, "");
        let renewed = manager.identity.current();
        assert_eq!(renewed.certificate.identity, who);
        assert!(!renewed.certificate.expired(env.clock.now()));
        let saved = manager.dir.load().unwrap().unwrap();
        assert_eq!(saved.certificate().unwrap(), renewed.certificate);

        // A node with another leader has a wrong clock; the only manager leads itself.
        manager.dir.remove().unwrap();
        let part = |raft_id| ManagerStatus {
            raft_id: RaftId(raft_id),
            addr: "192.0.2.1:2377".parse().unwrap(),
            membership: Membership::Voter,
            silent: false,
        };
        let led = Store::in_memory(env.clone());
        let other = Node { manager: Some(part(2)), ..swarm_state::fixtures::node(2) };
        let me = Node { manager: Some(part(1)), ..node };
        let both = [me, other.clone()].map(|node| put(Object::Node(Arc::new(node))));
        let changes = [&[cluster][..], &both].concat();
        led.propose(None, changes, Duration::from_secs(5)).await.unwrap();
        let alone = expiry(watch::channel(Some(led.clone())).1);
        assert!(!renew_or_explain(&alone).await.is_empty(), "there are two managers");
        assert_eq!(alone.dir.load().unwrap(), None, "nothing was written");
        let gone = Change::Delete { key: ObjectKey::Node(other.id), expect: Precondition::Any };
        led.propose(None, vec![gone], Duration::from_secs(5)).await.unwrap();
        assert_eq!(renew_or_explain(&alone).await, "");
        assert!(alone.dir.load().unwrap().is_some());
    }
}
