//! The facts about a service's routes that the managers record, because they cannot be read from its labels: who wrote
//! the labels, and in which order the stacks asked for each host name.
//!
//! The author is recorded for a service's routing labels as a whole. A change of `swarm.route.share` alone does not count.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::access::{Account, stack_of};
use crate::labels::FRONT_ORIGIN;
use crate::{Labels, ServiceSpec};

/// The role that last changed a service's routing labels. The variants are ordered from most to least trusted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RouteLabelAuthorRole {
    /// The routing labels predate the recording of authors. They are treated as if an admin had written them.
    #[default]
    Unrecorded,
    /// An admin, or root on a manager, last changed the service's routing labels.
    Admin,
    /// A deployer for the service's stack or for the whole cluster last changed the service's routing labels.
    Deployer,
    /// A deployer whose role grant is limited to objects with a certain label last changed the service's routing labels.
    LabelScopedDeployer,
}

impl RouteLabelAuthorRole {
    /// The role with which an account deploys a service spec, which is recorded as the author of its routing labels.
    pub fn of(account: &Account, spec: &ServiceSpec) -> Self {
        if account.is_admin() {
            Self::Admin
        } else if account.deploys_stack(stack_of(&spec.labels)) {
            Self::Deployer
        } else {
            Self::LabelScopedDeployer
        }
    }

    /// Whether the routing labels count as written by an admin, and may therefore refer to other stacks.
    pub const fn is_admin(self) -> bool {
        matches!(self, Self::Unrecorded | Self::Admin)
    }

    /// Returns the role to record as the author of a service's routing labels after a user with this role edits them.
    /// `earlier` is the previously recorded author. The recorded author determines which services share host names and
    /// backend pools, so the result is chosen to keep the existing sharing and to add none.
    #[must_use]
    pub const fn after(self, earlier: Self) -> Self {
        match (self, earlier) {
            (Self::Admin, Self::Unrecorded) | (Self::Deployer, Self::LabelScopedDeployer) => {
                earlier
            }
            (Self::LabelScopedDeployer, Self::Unrecorded | Self::Admin | Self::Deployer) => {
                Self::Deployer
            }
            _ => self,
        }
    }
}

/// Records, for one version of a service's spec, who wrote its routing labels and its precedence for owning each host
/// name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteHostOwnership {
    /// The role that last changed the routing labels.
    pub author: RouteLabelAuthorRole,
    /// The service's rank for each host name that it requests; the stack with the lowest rank owns the name. A name that
    /// the service had before ranks were recorded has rank 0, and all stacks with that rank own it together.
    pub ranks: BTreeMap<String, u64>,
}

/// The metadata that determines which routes a service may have, such as its stack and its host name ownership. Managers
/// add it to the service's routing labels, so that every node computes the same route table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteOwnershipMetadata {
    /// The service's stack; empty if it has none.
    pub stack: String,
    /// The author of the routing labels in the service's current spec, and the service's precedence for owning each host
    /// name.
    pub claims: RouteHostOwnership,
    /// The domains to which an admin has limited the stack; empty if there is no limit.
    pub domains: Vec<String>,
    /// Whether all stacks may use the service's middlewares, and the service itself for forward authentication.
    pub is_shared: bool,
    /// Whether the service has been removed, and only waits for its tasks to stop.
    pub is_removing: bool,
}

impl RouteOwnershipMetadata {
    /// Reads the ownership metadata that a manager added to routing labels. Labels taken directly from a service spec
    /// have none, so only the stack is filled in.
    pub(super) fn from_labels(labels: &Labels) -> Self {
        let recorded = labels.get(FRONT_ORIGIN).and_then(|it| serde_json::from_str(it).ok());
        recorded.unwrap_or_else(|| Self { stack: stack_of(labels).to_owned(), ..Self::default() })
    }

    /// Adds the ownership metadata to a service's routing labels.
    pub fn write(&self, labels: &mut Labels) {
        if *self != Self::default()
            && let Ok(text) = serde_json::to_string(self)
        {
            labels.insert(FRONT_ORIGIN.to_owned(), text);
        }
    }

    /// The service's rank for a host name in its labels; the lowest rank owns the name. A removed service ranks last.
    pub(super) fn rank(&self, host: &str) -> u64 {
        let recorded = self.claims.ranks.get(host).copied().unwrap_or_default();
        if self.is_removing { u64::MAX } else { recorded }
    }

    /// Whether a host name or wildcard is within the stack's domains.
    pub(super) fn permits_host(&self, host: &str) -> bool {
        let includes = |domain: &String| {
            host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        self.domains.is_empty() || self.domains.iter().any(includes)
    }
}
