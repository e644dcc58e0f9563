//! Nodes whose certificate expired while they were off.

use swarm_domain::node::Reachability;
use swarm_identity::authority::IssuedCertificate;

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

/// Credentials that expired `days` days ago, of a worker that is still in the state.
async fn expired_credentials(manager: &Manager, days: u32) -> (NodeIdentity, Credentials) {
    let (id, ..) = manager.joined(Role::Worker).await;
    let identity = NodeIdentity { cluster: CLUSTER, node: id, role: Role::Worker };
    let key = NodeKey::generate().unwrap();
    let then = Timestamp(manager.env.clock.now().0 - nanos(DAY * days) - nanos(DAY));
    let cluster = manager.store.view().cluster.clone().unwrap();
    let certificate_pem = signed(&cluster.authority, &key, identity, then);
    let root_pem = cluster.authority.root_pem.clone();
    (identity, Credentials { key_pem: key.pem(), certificate_pem, root_pem })
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap()
}

/// A certificate that is valid for one day from `then`.
fn signed(by: &CertificateAuthority, key: &NodeKey, who: NodeIdentity, then: Timestamp) -> String {
    let csr = authority::SigningRequest::from_pem(&key.request().unwrap()).unwrap();
    authority::sign(by, csr, who, then, DAY).unwrap()
}

#[tokio::test]
async fn expired_certificate_is_renewed_with_its_key_and_then_a_new_one() {
    let manager = Manager::start().await;
    let (who, credentials) = expired_credentials(&manager, 10).await;
    let dir = tempfile::tempdir().unwrap();
    CertificateDir::new(dir.path()).save(&credentials).unwrap();
    let identity = TlsIdentityHandle::new(credentials.identity(&manager.env.clock).unwrap());
    let channels =
        ManagerChannelPool::new(identity.clone(), manager.env.clone(), manager.scope.clone());
    let mut changes = identity.watch();
    let _requests = manager.renewal(&identity, &channels, dir.path());
    for _ in 0..2 {
        soon(changes.changed()).await.unwrap();
    }
    let now = identity.current();
    assert_eq!(now.certificate.identity, who);
    assert!(now.certificate.check_validity(manager.env.clock.now()).is_ok());
    let kept = CertificateDir::new(dir.path()).load().unwrap().unwrap();
    assert_ne!(kept.key_pem, credentials.key_pem, "the old key has had its time");
}

#[tokio::test]
async fn renewal_is_refused_for_other_nodes_and_after_the_grace_period() {
    let manager = Manager::start().await;
    let issuer = CertificateIssuer::new(manager.store.clone(), manager.env.clone());
    let ask = async |csr_pem: String, expired_pem: &str| {
        let expired_pem = expired_pem.to_owned();
        let request = IssueRequest { csr_pem, expired_pem, ..IssueRequest::default() };
        let answer = issuer.readmit([10, 0, 0, 9].into(), &request).await;
        answer.map(|reply| IssuedCertificate {
            certificate_pem: reply.certificate_pem,
            root_pem: reply.root_pem,
        })
    };
    let own = |credentials: &Credentials| {
        NodeKey::from_pem(&credentials.key_pem).unwrap().request().unwrap()
    };
    let (who, credentials) = expired_credentials(&manager, 10).await;
    let certificate = &credentials.certificate_pem;
    assert!(ask(own(&credentials), certificate).await.is_ok());

    let stranger = NodeKey::generate().unwrap().request().unwrap();
    let refused = ask(stranger, certificate).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    // A worker signs a manager certificate for itself, with its own certificate as the CA.
    let by = CertificateAuthority {
        root_pem: certificate.clone(),
        key_pem: credentials.key_pem.clone(),
    };
    let key = NodeKey::generate().unwrap();
    let boss = NodeIdentity { cluster: CLUSTER, node: node(100), role: Role::Manager };
    let then = Timestamp(manager.env.clock.now().0 - nanos(DAY * 11));
    let forged = format!("{}\n{certificate}", signed(&by, &key, boss, then).trim_end());
    let refused = ask(key.request().unwrap(), &forged).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");

    let (_, late) = expired_credentials(&manager, 91).await;
    let refused = ask(own(&late), &late.certificate_pem).await.unwrap_err();
    assert!(refused.message().contains("--cert-grace"), "{refused}");

    // A copy of the node's disk requests a renewal while the node itself is connected.
    let heard = |node: &mut Node| node.status.reachability = Reachability::Reachable;
    manager.change_node(who.node, heard).await;
    let refused = ask(own(&credentials), certificate).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");

    let key = ObjectKey::Node(who.node);
    manager.propose(vec![Change::Delete { key, expect: Precondition::Any }]).await;
    let refused = ask(own(&credentials), certificate).await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound, "{refused}");
}
