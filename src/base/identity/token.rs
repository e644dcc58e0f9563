//! Join tokens in Docker's shape: `SWMTKN-1-<digest of the root certificate>-<secret>`.
//!
//! By the digest a joining node recognises the cluster before it sends the secret to anybody. The
//! secret is an HMAC of role and generation under the cluster's token key, so tokens can be shown
//! again, and a new generation replaces them (docs/contributing/decisions.md#node-ids).
//!
//! The token of an imported node ends with `-<node ID>`, and its secret is valid only for that node's record.

use swarm_domain::node::Role;
use swarm_domain::text::advice::CommandHost::AnyManager;
use swarm_domain::{Cluster, Node, NodeId};
use swarm_env::crypto;

use super::certificate;

const PREFIX: &str = "SWMTKN-1-";
/// Length of the root certificate's digest in a join token, in base-36 characters: 36^50 > 2^256.
const DIGEST_LEN: usize = 50;
/// Length of the secret in a join token, in base-36 characters: 36^25 > 2^128.
const SECRET_LEN: usize = 25;
const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

#[derive(Clone, PartialEq, Eq)]
pub struct JoinTokenParts {
    /// The SHA-256 digest of the root certificate.
    pub digest: [u8; 32],
    secret: [u8; 16],
    /// The imported node as which the token's holder joins.
    pub node: Option<NodeId>,
}

impl std::fmt::Debug for JoinTokenParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Token({}…)", self.fingerprint().get(..8).unwrap_or_default())
    }
}

impl JoinTokenParts {
    /// Returns the root certificate's digest as it is written in the join token.
    pub fn fingerprint(&self) -> String {
        encode(&self.digest, DIGEST_LEN)
    }
}

/// The reason why a join token is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not a join token.
    #[error(
        "invalid join token: it should look like {PREFIX}<50 characters>-<25 characters>, of 0-9 and a-z; copy it whole from `swarm join-token worker` or `swarm join-token manager` {AnyManager}"
    )]
    Malformed,
    /// The token belongs to another cluster.
    #[error(
        "invalid join token: remote CA does not match fingerprint. Expected: {expected}; the \
         swarm at this address has {actual}: the token belongs to another swarm or is from \
         before this swarm's root certificate was rotated (a manager shows the current one with \
         `swarm join-token worker` or `swarm join-token manager`), or something between here and \
         the manager is not what it claims to be"
    )]
    OtherCluster { expected: String, actual: String },
    /// The token is of this cluster, but neither its current worker token nor its current manager
    /// token.
    #[error(
        "invalid join token: it was rotated or mistyped; ask a manager for the current one with `swarm join-token worker` or `swarm join-token manager`"
    )]
    Unknown,
    /// The token is for an imported node, which it no longer admits.
    #[error(
        "invalid join token: it was rotated or mistyped, or its node has joined already or was removed; import the node again"
    )]
    NodeUnavailable,
    /// The cluster's root CA certificate cannot be parsed, so the join token cannot be checked.
    #[error("the swarm cannot check join tokens: {0}")]
    Authority(String),
}

/// Returns the cluster's current join token for a role (manager or worker).
pub fn make(cluster: &Cluster, role: Role) -> Result<String, TokenError> {
    with_secret(cluster, secret(cluster, role))
}

/// Returns the token with which a host joins as an imported node.
pub fn make_for_node(cluster: &Cluster, node: &Node) -> Result<String, TokenError> {
    Ok(format!("{}-{}", with_secret(cluster, node_secret(cluster, node))?, node.id))
}

fn with_secret(cluster: &Cluster, secret: [u8; 16]) -> Result<String, TokenError> {
    let digest = digest_of(&cluster.authority.root_pem)?;
    Ok(format!("{PREFIX}{}-{}", encode(&digest, DIGEST_LEN), encode(&secret, SECRET_LEN)))
}

/// Splits a token into digest and secret.
pub fn parse(text: &str) -> Result<JoinTokenParts, TokenError> {
    let (digest, secret) = text
        .trim()
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.split_once('-'))
        .ok_or(TokenError::Malformed)?;
    let (secret, node) = match secret.split_once('-') {
        Some((secret, node)) => (secret, Some(node.parse().map_err(|_| TokenError::Malformed)?)),
        None => (secret, None),
    };
    let digest = decode::<32>(digest, DIGEST_LEN).ok_or(TokenError::Malformed)?;
    let secret = decode::<16>(secret, SECRET_LEN).ok_or(TokenError::Malformed)?;
    Ok(JoinTokenParts { digest, secret, node })
}

/// Verifies a join token, and returns the role (manager or worker) that it grants.
pub fn verify(cluster: &Cluster, text: &str) -> Result<Role, TokenError> {
    let token = parse(text)?;
    check_digest(&token, &cluster.authority.root_pem)?;
    let manager = crypto::constant_time_eq(&secret(cluster, Role::Manager), &token.secret);
    let worker = crypto::constant_time_eq(&secret(cluster, Role::Worker), &token.secret);
    match (manager, worker) {
        (true, _) => Ok(Role::Manager),
        (false, true) => Ok(Role::Worker),
        (false, false) => Err(TokenError::Unknown),
    }
}

pub fn verify_for_node(
    cluster: &Cluster,
    token: &JoinTokenParts,
    node: &Node,
) -> Result<(), TokenError> {
    check_digest(token, &cluster.authority.root_pem)?;
    let is_valid = crypto::constant_time_eq(&node_secret(cluster, node), &token.secret);
    if is_valid && node.awaits_host() { Ok(()) } else { Err(TokenError::NodeUnavailable) }
}

/// Checks that a PEM text holds only the root certificate whose digest is in the join token. Further certificates are
/// refused, because the joining node would trust every certificate in the text.
pub fn check_digest(token: &JoinTokenParts, root_pem: &str) -> Result<(), TokenError> {
    let digest = digest_of(root_pem)?;
    if digest == token.digest {
        return Ok(());
    }
    let actual = encode(&digest, DIGEST_LEN);
    Err(TokenError::OtherCluster { expected: token.fingerprint(), actual })
}

fn digest_of(root_pem: &str) -> Result<[u8; 32], TokenError> {
    certificate::trust_digest(root_pem).map_err(|error| TokenError::Authority(error.to_string()))
}

fn secret(cluster: &Cluster, role: Role) -> [u8; 16] {
    let generation = match role {
        Role::Worker => cluster.worker_token,
        Role::Manager => cluster.manager_token,
    };
    derive_secret(cluster, &format!("join token\0{}\0{generation}", role.as_str()))
}

/// The time of creation keeps a removed node's token from becoming valid again if its ID is imported once more.
fn node_secret(cluster: &Cluster, node: &Node) -> [u8; 16] {
    let (generation, created) = (cluster.worker_token, node.meta.created_at.0);
    derive_secret(cluster, &format!("node token\0{}\0{generation}\0{created}", node.id))
}

fn derive_secret(cluster: &Cluster, message: &str) -> [u8; 16] {
    let whole = crypto::hmac(cluster.token_key.expose(), message.as_bytes());
    let mut secret = [0; 16];
    secret.copy_from_slice(&whole[..16]);
    secret
}

/// Encodes bytes, as a big-endian number, in base 36, padded with zeros.
fn encode(bytes: &[u8], length: usize) -> String {
    let mut rest = bytes.to_vec();
    let mut text = vec![b'0'; length];
    for digit_out in text.iter_mut().rev() {
        let mut remainder = 0u32;
        for byte in &mut rest {
            let value = remainder << 8 | u32::from(*byte);
            *byte = u8::try_from(value / 36).unwrap_or_default();
            remainder = value % 36;
        }
        *digit_out = DIGITS[usize::try_from(remainder).unwrap_or_default()];
    }
    String::from_utf8(text).unwrap_or_default()
}

fn decode<const N: usize>(text: &str, length: usize) -> Option<[u8; N]> {
    if text.len() != length {
        return None;
    }
    let mut bytes = [0u8; N];
    for character in text.bytes() {
        let digit = DIGITS.iter().position(|d| *d == character)?;
        let mut carry = u32::try_from(digit).ok()?;
        for byte in bytes.iter_mut().rev() {
            let value = u32::from(*byte) * 36 + carry;
            *byte = u8::try_from(value & 0xff).ok()?;
            carry = value >> 8;
        }
        if carry != 0 {
            return None;
        }
    }
    Some(bytes)
}
