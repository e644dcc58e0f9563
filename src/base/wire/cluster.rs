//! Converts the cluster and its nodes to and from messages.

use bytes::Bytes;
use swarm_domain::cluster::notification::NotificationLog;
use swarm_domain::cluster::{AddressPool, CertificateAuthority, RootRotation, TrustBundle};
use swarm_domain::node::outage::ReplacementHold;
use swarm_domain::node::{ManagerStatus, Membership, NodeStatus, Reachability, Role};
use swarm_domain::secret::Sensitive;
use swarm_domain::text::from_json;
use swarm_domain::{
    Autolock, Cluster, ClusterId, Format, NetworkId, Node, NodeId, RaftId, Revision, Timestamp,
    UnlockKey,
};

use super::parts::{
    ProtobufEnum, encode_ip, encode_json, encode_json_unless_default, id, in_field, invalid_field,
    ip, ipv4, json, json_or_default, meta, narrow, numbered, prefix, socket,
};
use super::{DecodeError, types};

numbered!(Role { Worker = 0, Manager = 1 });
numbered!(Reachability { Unknown = 0, Reachable = 1, Unreachable = 2 });
numbered!(Membership { None = 0, Learner = 1, Voter = 2, Removed = 3 });

impl From<&Cluster> for types::Cluster {
    fn from(it: &Cluster) -> Self {
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            spec_json: encode_json(&it.spec),
            root_pem: it.authority.root_pem.clone(),
            root_key_pem: Bytes::copy_from_slice(it.authority.key_pem.expose()),
            token_key: Bytes::copy_from_slice(it.token_key.expose()),
            worker_token: it.worker_token,
            manager_token: it.manager_token,
            pool_base: encode_ip(it.pool.base.into()),
            pool_prefix: u32::from(it.pool.prefix),
            pool_subnet_size: u32::from(it.pool.subnet_size),
            default_network: it.default_network.encode(),
            data_path_port: u32::from(it.data_path_port),
            format: it.format.0,
            lock_generation: it.autolock.generation,
            unlock_key: encode_unlock_key(&it.autolock),
            trust: it.trust.generation,
            root_rotation: it.trust.rotation.as_ref().map(|it| types::RootRotation {
                root_pem: it.next.root_pem.clone(),
                root_key_pem: Bytes::copy_from_slice(it.next.key_pem.expose()),
                cross_pem: it.cross_pem.clone(),
            }),
            more_pools: it.more_pools.iter().map(types::AddressPool::from).collect(),
            notifications_json: match it.notifications == NotificationLog::default() {
                true => Bytes::new(),
                false => encode_json(&it.notifications),
            },
            volume_restores_json: encode_json_unless_default(&it.volume_restores),
            firing_json: match it.firing.as_slice() {
                [] => Bytes::new(),
                firing => encode_json(&firing),
            },
        }
    }
}

impl From<&AddressPool> for types::AddressPool {
    fn from(it: &AddressPool) -> Self {
        Self {
            base: encode_ip(it.base.into()),
            prefix: u32::from(it.prefix),
            subnet_size: u32::from(it.subnet_size),
        }
    }
}

impl TryFrom<types::AddressPool> for AddressPool {
    type Error = DecodeError;

    fn try_from(it: types::AddressPool) -> Result<Self, DecodeError> {
        Ok(Self {
            base: ipv4("base", &it.base)?,
            prefix: prefix("prefix", it.prefix)?,
            subnet_size: prefix("subnet_size", it.subnet_size)?,
        })
    }
}

/// Encodes the managers' autolock unlock key as bytes for a protobuf message; empty if there is no key.
pub fn encode_unlock_key(autolock: &Autolock) -> Bytes {
    let key = autolock.key.as_ref();
    key.map(|key| Bytes::copy_from_slice(key.expose())).unwrap_or_default()
}

/// Decodes the cluster's autolock setting from the fields of a protobuf message.
pub fn autolock(generation: u64, key: &[u8]) -> Result<Autolock, DecodeError> {
    let named = (!key.is_empty()).then(|| UnlockKey::from_slice(key));
    let wrong_length =
        || invalid_field("unlock_key", format!("it has {} bytes, not 32", key.len()));
    let key = named.map(|key| key.ok_or_else(wrong_length)).transpose()?;
    Ok(Autolock { generation, key })
}

impl TryFrom<types::Cluster> for Cluster {
    type Error = DecodeError;

    fn try_from(it: types::Cluster) -> Result<Self, DecodeError> {
        let more_pools = it.more_pools.into_iter().map(AddressPool::try_from);
        Ok(Self {
            id: id("id", &it.id, ClusterId::from_slice)?,
            meta: meta(it.meta),
            spec: in_field("spec_json", from_json::cluster_spec(&it.spec_json))?,
            authority: CertificateAuthority {
                root_pem: it.root_pem,
                key_pem: Sensitive::new(&it.root_key_pem),
            },
            token_key: Sensitive::new(&it.token_key),
            worker_token: it.worker_token,
            manager_token: it.manager_token,
            pool: AddressPool {
                base: ipv4("pool_base", &it.pool_base)?,
                prefix: prefix("pool_prefix", it.pool_prefix)?,
                subnet_size: prefix("pool_subnet_size", it.pool_subnet_size)?,
            },
            default_network: id("default_network", &it.default_network, NetworkId::from_slice)?,
            data_path_port: narrow("data_path_port", it.data_path_port)?,
            format: Format(it.format),
            autolock: autolock(it.lock_generation, &it.unlock_key)?,
            trust: TrustBundle {
                generation: it.trust,
                rotation: it.root_rotation.map(|it| RootRotation {
                    next: CertificateAuthority {
                        root_pem: it.root_pem,
                        key_pem: Sensitive::new(&it.root_key_pem),
                    },
                    cross_pem: it.cross_pem,
                }),
            },
            more_pools: more_pools.collect::<Result<_, _>>()?,
            notifications: match it.notifications_json.is_empty() {
                true => NotificationLog::default(),
                false => json("notifications_json", &it.notifications_json)?,
            },
            volume_restores: json_or_default("volume_restores_json", &it.volume_restores_json)?,
            firing: match it.firing_json.is_empty() {
                true => Vec::new(),
                false => json("firing_json", &it.firing_json)?,
            },
        })
    }
}

impl From<&ManagerStatus> for types::Manager {
    fn from(it: &ManagerStatus) -> Self {
        Self {
            raft_id: it.raft_id.0,
            addr: it.addr.to_string(),
            membership: it.membership.number(),
            silent: it.silent,
        }
    }
}

impl TryFrom<types::Manager> for ManagerStatus {
    type Error = DecodeError;

    fn try_from(it: types::Manager) -> Result<Self, DecodeError> {
        Ok(Self {
            raft_id: RaftId(it.raft_id),
            addr: socket("addr", &it.addr)?,
            membership: Membership::numbered("membership", it.membership)?,
            silent: it.silent,
        })
    }
}

impl From<&Node> for types::Node {
    fn from(it: &Node) -> Self {
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            spec_json: encode_json(&it.spec),
            description_json: it.description.as_ref().map(encode_json).unwrap_or_default(),
            reachability: it.status.reachability.number(),
            since: it.status.since.0,
            message: it.status.message.clone(),
            addr: it.status.addr.map(encode_ip).unwrap_or_default(),
            applied: it.status.applied.0,
            manager: it.manager.as_ref().map(types::Manager::from),
            certified: it.certified.number(),
            trust: it.trust,
            returned: it.returned.0,
            hold: it.status.hold.map(|it| types::ReplacementHold {
                until: it.until.0,
                widespread: it.is_widespread,
            }),
            unheard_since: it.status.unheard_since.unwrap_or_default().0,
        }
    }
}

impl TryFrom<types::Node> for Node {
    type Error = DecodeError;

    fn try_from(it: types::Node) -> Result<Self, DecodeError> {
        let described = (!it.description_json.is_empty()).then_some(&it.description_json);
        let addressed = (!it.addr.is_empty()).then_some(&it.addr);
        Ok(Self {
            id: id("id", &it.id, NodeId::from_slice)?,
            meta: meta(it.meta),
            spec: json("spec_json", &it.spec_json)?,
            description: described
                .map(|text| in_field("description_json", from_json::node_description(text)))
                .transpose()?,
            status: NodeStatus {
                reachability: Reachability::numbered("reachability", it.reachability)?,
                since: Timestamp(it.since),
                message: it.message,
                addr: addressed.map(|addr| ip("addr", addr)).transpose()?,
                applied: Revision(it.applied),
                hold: it.hold.map(|it| ReplacementHold {
                    until: Timestamp(it.until),
                    is_widespread: it.widespread,
                }),
                unheard_since: (it.unheard_since > 0).then_some(Timestamp(it.unheard_since)),
            },
            manager: it.manager.map(ManagerStatus::try_from).transpose()?,
            certified: Role::numbered("certified", it.certified)?,
            trust: it.trust,
            returned: Timestamp(it.returned),
        })
    }
}
