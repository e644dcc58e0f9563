//! Every RPC of `proto/` × every kind of identity.

use swarm_identity::{PERMITTED, permitted};
use tonic::Code;
use tonic_prost::ProstCodec;

use super::*;

fn rpcs() -> Vec<String> {
    let proto = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../proto");
    let set = protox::compile(["manager.proto", "node.proto"], [proto]).unwrap();
    let mut paths = Vec::new();
    for file in &set.file {
        for service in &file.service {
            for method in &service.method {
                paths.push(format!("/{}.{}/{}", file.package(), service.name(), method.name()));
            }
        }
    }
    paths.sort();
    paths
}

#[test]
fn the_table_has_exactly_the_calls_of_the_protocol() {
    let mut table: Vec<_> = PERMITTED.iter().map(|(path, _)| (*path).to_owned()).collect();
    table.sort();
    assert_eq!(table, rpcs());
}

/// The kinds of peers that call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    Nobody,
    Worker,
    Manager,
    DemotedManager,
    RemovedWorker,
    RemovedManager,
    OtherClustersName,
    OtherRoot,
    Expired,
}

const CALLERS: [Caller; 9] = [
    Caller::Nobody,
    Caller::Worker,
    Caller::Manager,
    Caller::DemotedManager,
    Caller::RemovedWorker,
    Caller::RemovedManager,
    Caller::OtherClustersName,
    Caller::OtherRoot,
    Caller::Expired,
];

/// The status that a call must end with; `None` if authorization lets the call through.
fn expected(caller: Caller, requirement: Option<RpcCallerRequirement>) -> Option<Code> {
    let is_manager_call =
        matches!(requirement, Some(RpcCallerRequirement::Manager | RpcCallerRequirement::Peer));
    match (caller, requirement) {
        // The handshake fails, so every call does.
        (Caller::OtherRoot | Caller::Expired, _) => Some(Code::Unavailable),
        (Caller::OtherClustersName, _) | (_, None) => Some(Code::PermissionDenied),
        (_, Some(RpcCallerRequirement::Anyone)) => None,
        (Caller::Nobody, _) => Some(Code::Unauthenticated),
        (Caller::Worker | Caller::RemovedWorker, _) if is_manager_call => {
            Some(Code::PermissionDenied)
        }
        (Caller::DemotedManager, _) if is_manager_call => Some(Code::PermissionDenied),
        (Caller::RemovedWorker | Caller::RemovedManager, _) => Some(Code::NotFound),
        (Caller::Worker | Caller::Manager | Caller::DemotedManager, _) => None,
    }
}

/// A channel that skips the caller's own checks.
async fn channel(harness: &Harness, caller: Caller) -> tonic::transport::Channel {
    let now = harness.env.clock.now();
    let member = |number, role| harness.identity(number, role).current().client.clone();
    let cluster = harness.cluster.lock().clone();
    let config = match caller {
        Caller::Nobody => {
            swarm_identity::pinned(&cluster.authority.root_pem, &harness.env.clock).unwrap().client
        }
        Caller::Worker => member(1, Role::Worker),
        Caller::Manager => member(2, Role::Manager),
        Caller::DemotedManager => member(3, Role::Manager),
        Caller::RemovedWorker => member(4, Role::Worker),
        Caller::RemovedManager => member(5, Role::Manager),
        Caller::OtherClustersName => {
            let cluster = ClusterId::from_bytes([9; 16]);
            let of = NodeIdentity { cluster, ..harness.member(2, Role::Manager) };
            harness.shared(of).current().client.clone()
        }
        Caller::OtherRoot => {
            // The peer has the same names from another root, but trusts this cluster's root.
            let other = new_cluster(1, now);
            let mut parts = credentials(&other, harness.member(2, Role::Manager), now);
            let theirs = parts.identity(&harness.env.clock).unwrap();
            parts.root_pem = cluster.authority.root_pem;
            client_of(&parts, &theirs, &harness.env.clock)
        }
        Caller::Expired => {
            let long_ago = Timestamp(now.0 - 100 * 24 * 3600 * 1_000_000_000);
            credentials(&cluster, harness.member(2, Role::Manager), long_ago)
                .identity(&harness.env.clock)
                .unwrap()
                .client
                .clone()
        }
    };
    let (addr, env) = (harness.addr, harness.env.clone());
    super::super::endpoint().connect_with_connector_lazy(tower::service_fn(move |_: http::Uri| {
        let (config, env) = (Arc::clone(&config), env.clone());
        async move {
            let tls = crate::channels::dial::connect(addr, config, &env).await?;
            Ok::<_, std::io::Error>(hyper_util::rt::TokioIo::new(tls))
        }
    }))
}

/// A client that shows one cluster's certificate and trusts another cluster's root.
fn client_of(
    parts: &Credentials,
    theirs: &swarm_identity::Identity,
    clock: &Arc<dyn Clock>,
) -> swarm_identity::ClientTls {
    let trusting = swarm_identity::pinned(&parts.root_pem, clock).unwrap().client;
    let mut config = (*trusting).clone();
    config.client_auth_cert_resolver = theirs.client.client_auth_cert_resolver.clone();
    Arc::new(config)
}

#[tokio::test]
async fn every_rpc_is_authorized_correctly_for_every_caller() {
    let harness = Harness::start(ConnectionLimits::default()).await;
    harness.directory.removed.lock().extend([node(4), node(5)]);
    harness.directory.demoted.lock().insert(node(3));
    let mut paths = rpcs();
    paths.push("/swarm.node.v1.Dispatcher/NoSuchCall".to_owned());
    paths.push("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo".to_owned());
    let mut wrong = Vec::new();
    for caller in CALLERS {
        let channel = channel(&harness, caller).await;
        for path in &paths {
            let mut grpc = tonic::client::Grpc::new(channel.clone());
            soon(grpc.ready()).await.unwrap();
            let uri = path.parse().unwrap();
            let codec = ProstCodec::<RootCertificateRequest, RootCertificateReply>::default();
            let call = grpc.unary(Request::new(RootCertificateRequest {}), uri, codec);
            let code = soon(call).await.map_or_else(|status| status.code(), |_| Code::Ok);
            let expected = expected(caller, permitted(path));
            // A handler answers in its own way: an unknown method (for services that the test does
            // not run), an error about the empty message, or success.
            let gate = [Code::PermissionDenied, Code::Unauthenticated, Code::NotFound];
            let is_right = match expected {
                None => !gate.contains(&code) && code != Code::Unavailable,
                // The connection breaks during the handshake; h2 reports that with varying codes.
                Some(Code::Unavailable) => {
                    matches!(
                        code,
                        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Internal
                    )
                }
                Some(refusal) => code == refusal,
            };
            if !is_right {
                wrong.push(format!("{caller:?} {path}: {code:?} instead of {expected:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
