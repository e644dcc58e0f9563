//! The properties of every kind of object that `apply` needs: display name, times and revisions,
//! which fields hold the user's spec, and how a user's write keeps the fields that the system
//! maintains.

use std::sync::Arc;

use swarm_domain::cluster_image::ClusterImage;
use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::git_source::GitSource;
use swarm_domain::stack::Stack;
use swarm_domain::{
    Cluster, Config, Meta, Network, NetworkNode, Node, Secret, Service, Task, VolumeClaim,
};

use super::{Object, ObjectKey};

impl ObjectKey {
    /// The kind of the object as text, for messages to users.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node(_) => "node",
            Self::Service(_) => "service",
            Self::SpecVersion(..) => "spec version",
            Self::Task(_) => "task",
            Self::Network(_) => "network",
            Self::NetworkNode(..) => "network node",
            Self::GitSource(_) => "git source",
            Self::Secret(_) => "secret",
            Self::Config(_) => "config",
            Self::Claim(_) => "claim",
            Self::ClusterImage(_) => "cluster image",
            Self::ClusterVolume(_) => "cluster volume",
            Self::Stack(_) => "stack",
            Self::StackContent(..) => "stack content",
            Self::Audit(_) => "audit record",
        }
    }

    pub fn id_text(&self) -> String {
        match self {
            Self::Cluster => "default".to_owned(),
            Self::Node(id) => id.to_string(),
            Self::Service(id) => id.to_string(),
            Self::SpecVersion(id, number) => format!("{id}:{number}"),
            Self::Task(id) => id.to_string(),
            Self::Network(id) => id.to_string(),
            Self::NetworkNode(network, node) => format!("{network}:{node}"),
            Self::GitSource(id) => id.to_string(),
            Self::Secret(id) => id.to_string(),
            Self::Config(id) => id.to_string(),
            Self::Claim(id) => id.to_string(),
            Self::ClusterImage(id) => id.to_string(),
            Self::ClusterVolume(id) => id.to_string(),
            Self::Stack(id) => id.to_string(),
            Self::StackContent(stack, id) => format!("{stack}:{id}"),
            Self::Audit(number) => number.to_string(),
        }
    }
}

impl Object {
    /// The object's times and revisions; `None` for spec versions, which never change.
    pub fn meta(&self) -> Option<Meta> {
        match self {
            Self::Cluster(it) => Some(it.meta),
            Self::Node(it) => Some(it.meta),
            Self::Service(it) => Some(it.meta),
            Self::SpecVersion(_) | Self::StackContent(_) | Self::Audit(_) => None,
            Self::Stack(it) => Some(it.meta),
            Self::Task(it) => Some(it.meta),
            Self::Network(it) => Some(it.meta),
            Self::NetworkNode(it) => Some(it.meta),
            Self::GitSource(it) => Some(it.meta),
            Self::Secret(it) => Some(it.meta),
            Self::Config(it) => Some(it.meta),
            Self::Claim(it) => Some(it.meta),
            Self::ClusterImage(it) => Some(it.meta),
            Self::ClusterVolume(it) => Some(it.meta),
        }
    }

    /// The same object with other times and revisions.
    #[must_use]
    pub(super) fn with_meta(&self, meta: Meta) -> Self {
        match self {
            Self::Cluster(it) => Self::Cluster(Arc::new(Cluster { meta, ..(**it).clone() })),
            Self::Node(it) => Self::Node(Arc::new(Node { meta, ..(**it).clone() })),
            Self::Service(it) => Self::Service(Arc::new(Service { meta, ..(**it).clone() })),
            Self::SpecVersion(_) | Self::StackContent(_) | Self::Audit(_) => self.clone(),
            Self::Stack(it) => Self::Stack(Arc::new(Stack { meta, ..(**it).clone() })),
            Self::Task(it) => Self::Task(Arc::new(Task { meta, ..(**it).clone() })),
            Self::Network(it) => Self::Network(Arc::new(Network { meta, ..(**it).clone() })),
            Self::NetworkNode(it) => {
                Self::NetworkNode(Arc::new(NetworkNode { meta, ..(**it).clone() }))
            }
            Self::GitSource(it) => Self::GitSource(Arc::new(GitSource { meta, ..(**it).clone() })),
            Self::Secret(it) => Self::Secret(Arc::new(Secret { meta, ..(**it).clone() })),
            Self::Config(it) => Self::Config(Arc::new(Config { meta, ..(**it).clone() })),
            Self::Claim(it) => Self::Claim(Arc::new(VolumeClaim { meta, ..(**it).clone() })),
            Self::ClusterVolume(it) => {
                Self::ClusterVolume(Arc::new(ClusterVolume { meta, ..(**it).clone() }))
            }
            Self::ClusterImage(it) => {
                Self::ClusterImage(Arc::new(ClusterImage { meta, ..(**it).clone() }))
            }
        }
    }

    /// Whether the fields that users set differ between two states of one object.
    pub(super) fn spec_differs(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Cluster(a), Self::Cluster(b)) => a.spec != b.spec,
            (Self::Node(a), Self::Node(b)) => a.spec != b.spec,
            (Self::Service(a), Self::Service(b)) => {
                (a.current, a.removing, &a.name) != (b.current, b.removing, &b.name)
                    || (&a.autoscale, &a.rules) != (&b.autoscale, &b.rules)
                    || a.deployer_rules != b.deployer_rules
            }
            (Self::Network(a), Self::Network(b)) => {
                (a.removing, &a.name, &a.labels) != (b.removing, &b.name, &b.labels)
            }
            (Self::GitSource(a), Self::GitSource(b)) => (&a.spec, &a.owner) != (&b.spec, &b.owner),
            (Self::ClusterVolume(a), Self::ClusterVolume(b)) => a.spec != b.spec,
            (Self::Secret(a), Self::Secret(b)) => {
                (&a.spec, &a.data, &a.set_value, a.is_unconfirmed)
                    != (&b.spec, &b.data, &b.set_value, b.is_unconfirmed)
            }
            (Self::Config(a), Self::Config(b)) => {
                (&a.spec, &a.data, &a.set_value, a.is_unconfirmed)
                    != (&b.spec, &b.data, &b.set_value, b.is_unconfirmed)
            }
            (Self::Task(_), Self::Task(_))
            | (Self::NetworkNode(_), Self::NetworkNode(_))
            | (Self::Claim(_), Self::Claim(_)) => false,
            (a, b) => a != b,
        }
    }

    /// Returns the object to store when a user's update (`self`) replaces the stored object (`current`). The fields that
    /// users set come from the update; the fields that the system has recorded since the user read the object are kept.
    pub(super) fn merge_user_write(&self, current: &Self) -> Self {
        match (self, current) {
            (Self::Cluster(new), Self::Cluster(old)) => Self::Cluster(Arc::new(Cluster {
                worker_token: new.worker_token.max(old.worker_token),
                manager_token: new.manager_token.max(old.manager_token),
                format: old.format,
                autolock: new.autolock.rebased_on(&old.autolock, &new.spec.encryption_config),
                authority: old.authority.clone(),
                firing: old.firing.clone(),
                notifications: old.notifications.clone(),
                volume_restores: old.volume_restores.clone(),
                trust: match new.spec.ca.asks_another_root_than(&old.spec.ca) {
                    true => new.trust.clone(),
                    false => old.trust.clone(),
                },
                ..(**new).clone()
            })),
            (Self::Node(new), Self::Node(old)) => {
                Self::Node(Arc::new(Node { spec: new.spec.clone(), ..(**old).clone() }))
            }
            (Self::Service(new), Self::Service(old)) => {
                let changed = new.current != old.current;
                let update = if changed { new.update.clone() } else { old.update.clone() };
                let (virtual_ips, ports) = (old.virtual_ips.clone(), old.ports.clone());
                Self::Service(Arc::new(Service {
                    update,
                    virtual_ips,
                    ports,
                    job: new.job.max(old.job),
                    scaled: old.scaled.clone(),
                    instances: old.instances.clone(),
                    slot_commands: old.slot_commands.clone(),
                    cron_history: old.cron_history.clone(),
                    responses: old.responses.clone(),
                    ..(**new).clone()
                }))
            }
            (Self::Network(new), Self::Network(old)) => {
                Self::Network(Arc::new(Network { cursor: old.cursor, ..(**new).clone() }))
            }
            (Self::Secret(new), Self::Secret(old)) => Self::Secret(Arc::new(Secret {
                protected_for: &new.protected_for | &old.protected_for,
                ..(**new).clone()
            })),
            (new, _) => new.clone(),
        }
    }

    /// Returns the object to store for a write that only requires the object to exist (`Precondition::Present`). A
    /// written task is merged with the stored one: it gets the more advanced desired state and the newer status of the
    /// two, so that no agent's report is lost.
    pub(super) fn merge_monotonic(&self, current: &Self) -> Self {
        match (self, current) {
            (Self::Task(new), Self::Task(old)) => Self::Task(Arc::new(Task {
                desired: new.desired.max(old.desired),
                status: new.status.clone().join(old.status.clone()),
                paused: old.paused,
                ..(**new).clone()
            })),
            (new, _) => new.clone(),
        }
    }
}
