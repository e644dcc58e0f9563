//! Use cases for the volumes of all nodes: locating the data of services, and copying, moving, backing up and removing it.
//!
//! Nodes do the work, and long operations report their progress through [`steps`]. These use cases change volume claims
//! and never a service spec; the planner then moves the tasks. The changes are proposed with the daemon's own
//! permissions, since the request may have ended by then, so the use cases check the caller's permission before they
//! start.
//!
//! A move and a failover both end with one commit that gives all claims of a group (`state/volumes/group`) to the new node. For
//! failover, a standby copy is updated in staging directories (`volumes/transfer/staging`): one commit records the update's time
//! for all volumes of the group, and only then does the node exchange the directories. The claims move after the fencing
//! delay.

pub(crate) mod admission;
pub mod backups;
pub mod choices;
pub mod creation;
pub(crate) mod data_warnings;
pub mod deleted;
mod destination;
pub mod dumps;
pub mod failover;
pub mod maintenance;
pub mod moves;
pub mod operations;
pub mod pending_restores;
mod permissions;
pub mod plans;
mod relocation;
mod replacement;
mod restored_services;
pub mod restores;
pub mod space;
pub mod staging;
pub mod standby;
pub mod steps;
pub mod stored_backups;
pub mod transfers;
mod users;
pub mod verification;

use std::sync::Arc;

use swarm_domain::VolumeClaim;
use swarm_state::{Change, Object, Precondition};

/// Returns the changes that store volume claims (the records of which node holds a service's data), on the condition that
/// they have not changed since they were read.
pub fn put_claims(claims: impl IntoIterator<Item = VolumeClaim>) -> Vec<Change> {
    let put = |claim: VolumeClaim| Change::Put {
        expect: Precondition::At(claim.meta.revision),
        object: Object::Claim(Arc::new(claim)),
    };
    claims.into_iter().map(put).collect()
}
