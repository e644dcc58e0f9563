//! The facts about a service's routes that the managers record, because they cannot be read from its labels: who wrote
//! the labels, and in which order the stacks asked for each host name.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::domain::access::{Account, stack_of};
use crate::domain::labels::FRONT_ORIGIN;
use crate::domain::{Labels, ServiceSpec};

/// The role that last changed a service's routing labels. The variants are ordered from most to least trusted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RouteAuthor {
    /// The service had routing labels before authors were recorded. They count as an admin's.
    #[default]
    Unrecorded,
    /// An admin, or root on a manager.
    Admin,
    /// A deployer of the service's stack or of the whole cluster.
    Deployer,
    /// A deployer whose role is limited to a label.
    LabelScopedDeployer,
}

impl RouteAuthor {
    /// The role in which an account deploys a spec.
    #[must_use]
    pub fn of(account: &Account, spec: &ServiceSpec) -> Self {
        if account.is_admin() {
            Self::Admin
        } else if account.deploys_stack(stack_of(&spec.labels)) {
            Self::Deployer
        } else {
            Self::LabelScopedDeployer
        }
    }

    /// Whether the labels may refer to other stacks.
    #[must_use]
    pub const fn is_admin(self) -> bool {
        matches!(self, Self::Unrecorded | Self::Admin)
    }

    /// The author to record when this role changes routing labels that `earlier` wrote. The change must not separate the
    /// service from those with which it shares host names and pools, nor give it access to others.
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

/// The author and the host name claims of one version of a service's spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteClaims {
    /// The role that last changed the routing labels.
    pub author: RouteAuthor,
    /// The rank of the claim to each host name; the lowest rank owns the name. A name that the service had before claims
    /// were recorded has rank 0, and all stacks with that rank own it together.
    pub ranks: BTreeMap<String, u64>,
}

/// Everything but the routing labels that determines a service's routes. Managers add it to those labels, so that every
/// node computes the same route table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteOrigin {
    /// The service's stack; empty if it has none.
    pub stack: String,
    /// The claims of the service's current spec.
    pub claims: RouteClaims,
    /// The domains to which an admin has limited the stack; empty if there is no limit.
    pub domains: Vec<String>,
    /// Whether all stacks may use the service's middlewares, and the service itself for forward authentication.
    pub is_shared: bool,
    /// Whether the service has been removed, and only waits for its tasks to stop.
    pub is_removing: bool,
}

impl RouteOrigin {
    /// Reads the origin that a manager added to routing labels. The labels of a spec have none, and only tell the stack.
    pub(super) fn from_labels(labels: &Labels) -> Self {
        let recorded = labels.get(FRONT_ORIGIN).and_then(|it| serde_json::from_str(it).ok());
        recorded.unwrap_or_else(|| Self { stack: stack_of(labels).to_owned(), ..Self::default() })
    }

    /// Adds the origin to a service's routing labels.
    pub(crate) fn write(&self, labels: &mut Labels) {
        if *self != Self::default()
            && let Ok(text) = serde_json::to_string(self)
        {
            labels.insert(FRONT_ORIGIN.to_owned(), text);
        }
    }

    /// The rank of the claim to a host name that the service's labels contain. A removed service ranks last.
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
