//! Use cases for the volumes of all nodes: locating the data of services, and copying, moving, backing up and removing it.
//!
//! Nodes do the work, and long operations report their progress through [`steps`]. These use cases change volume claims
//! and never a service spec; the planner then moves the tasks. The changes are proposed with the daemon's own
//! permissions, since the request may have ended by then, so the use cases check the caller's permission before they
//! start.

pub(crate) mod admission;
pub(crate) mod backups;
pub(crate) mod choices;
pub(crate) mod creation;
pub(crate) mod dumps;
pub(crate) mod failover;
pub(crate) mod maintenance;
mod moves;
mod permissions;
mod relocation;
mod replacement;
pub(crate) mod space;
pub(crate) mod standby;
pub(crate) mod steps;
pub(crate) mod stored_backups;
pub(crate) mod transfers;
mod users;

use std::sync::Arc;

use crate::domain::VolumeClaim;
use crate::state::{Change, Object, Precondition, State};

/// Returns the changes that store volume claims (the records of which node holds a service's data), on the condition that
/// they have not changed since they were read.
fn put_claims(state: &State, claims: impl IntoIterator<Item = VolumeClaim>) -> Vec<Change> {
    let put = |claim: VolumeClaim| Change::Put {
        expect: Precondition::At(claim.meta.revision),
        object: Object::Claim(Arc::new(claim.in_format(state.format()))),
    };
    claims.into_iter().map(put).collect()
}
