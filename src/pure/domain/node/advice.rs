//! The advice that several messages about a node's membership share.

/// How a node with unusable files gets new ones. Leaving alone would keep a manager among the voters. Other managers show this
/// text in their alarms, so it must not say "here".
pub const REPLACE_NODE: &str = "run `swarm node replace NODE` on a working manager, then `swarm leave --force` on the \
    affected node, and join again; the only manager must not leave without a backup, because that deletes the swarm";

/// The fault of a manager whose disk was put back to a time when it was a worker. [`REPLACE_NODE`] is the remedy.
pub const DISK_BEFORE_PROMOTION: &str = "this node is one of the managers, but has a worker's certificate, so its disk is \
    older than its promotion";

pub const NODE_REMOVED: &str =
    "this node was removed from the swarm; run `swarm leave --force` on it, then join again";

/// The command that ends Docker's own swarm mode. It names the engine, because the host's Docker context may be this daemon.
pub const LEAVE_DOCKER_SWARM: &str = "`docker -H unix:///var/run/docker.sock swarm leave --force`";

/// The alternative to [`LEAVE_DOCKER_SWARM`] for a host that is no node yet.
pub const MIGRATE_DOCKER_SWARM: &str =
    "take that cluster over with `swarm migrate ssh://USER@MANAGER`";
