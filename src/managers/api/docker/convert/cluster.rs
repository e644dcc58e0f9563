//! The cluster as Docker's JSON.

use serde_json::{Map, Value, json};
use swarm_domain::Cluster;
use swarm_domain::cluster::RAFT_DEFAULTS;
use swarm_domain::text::{base64, hex};
use swarm_env::crypto;

use super::{common_members, put, spec_value, value};
use crate::protocol::schemas;

/// The cluster as `GET /info` shows it; `GET /swarm` adds the join tokens.
pub(crate) fn cluster(cluster: &Cluster, nodes: usize) -> Value {
    let mut members =
        common_members(cluster.id.to_string(), &cluster.meta, cluster.meta.spec_revision);
    put(&mut members, "Spec", spec(cluster, nodes));
    let roots = cluster.roots_pem();
    put(&mut members, "TLSInfo", tls_info(Some(&roots), &cluster.issuer().root_pem));
    let rotation = cluster.trust.rotation.as_ref();
    put(&mut members, "RootRotationInProgress", Value::Bool(rotation.is_some()));
    if let Some(rotation) = rotation
        && let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(rotation.next.root_pem.as_bytes())
    {
        let digest = hex::encode(&crypto::digest(&pem.contents));
        put(&mut members, "DesiredRootDigest", Value::String(format!("sha256:{digest}")));
    }
    let pools: Vec<_> = cluster.pools().map(|pool| pool.to_string()).collect();
    put(&mut members, "DefaultAddrPool", json!(pools));
    put(&mut members, "SubnetSize", cluster.pool.subnet_size.into());
    if !cluster.firing.is_empty() {
        put(&mut members, "Firing", value(&cluster.firing));
    }
    put(&mut members, "DataPathPort", cluster.data_path_port.into());
    Value::Object(members)
}

/// Converts the cluster's spec to Docker's JSON. Docker's default Raft settings are added, because clients expect these
/// fields.
fn spec(cluster: &Cluster, nodes: usize) -> Value {
    let mut shown = cluster.spec.clone();
    shown.hide_alert_addresses();
    let mut spec = spec_value(&shown, schemas::CLUSTER);
    // Accounts, admission webhooks and storage classes have their own routes, which never reveal keys.
    if let Some(members) = spec.as_object_mut() {
        members.remove("Access");
        members.remove("AdmissionWebhooks");
        members.remove("StorageClasses");
        // The label overrides this member, which a client would send back as if it had chosen it.
        if cluster.spec.labels.contains_key(swarm_domain::labels::API) {
            members.remove("NodeSocket");
        }
        let period = cluster.spec.dispatcher.shown_period(nodes);
        put(members, "Dispatcher", json!({"HeartbeatPeriod": period}));
    }
    if let Some(raft) = spec.get_mut("Raft").and_then(Value::as_object_mut) {
        for (name, number) in RAFT_DEFAULTS {
            raft.entry(name).or_insert_with(|| number.into());
        }
    }
    if let Some(ca) = spec.get_mut("CAConfig").and_then(Value::as_object_mut) {
        ca.remove("SigningCAKey");
    }
    spec
}

/// Builds Docker's `TLSInfo` object: the trusted root certificates, if they are known, and the subject and public key of
/// the issuing CA as base64-encoded DER.
pub(crate) fn tls_info(roots_pem: Option<&str>, issuer_pem: &str) -> Value {
    let mut members = Map::new();
    if let Some(roots) = roots_pem {
        put(&mut members, "TrustRoot", Value::from(roots));
    }
    if let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(issuer_pem.as_bytes())
        && let Ok(root) = pem.parse_x509()
    {
        let subject = base64::encode(root.subject().as_raw());
        put(&mut members, "CertIssuerSubject", Value::String(subject));
        let key = base64::encode(root.public_key().raw);
        put(&mut members, "CertIssuerPublicKey", Value::String(key));
    }
    Value::Object(members)
}
