//! Canary services, which receive a percentage of another service's traffic to test a new version.

use std::str::FromStr;

use super::{PoolMember, RouteDiagnostic, RouteTable};
use crate::{Labels, ServiceSpec};

/// The label of a canary: the primary service and the percentage of its traffic (`api 10%`).
pub const CANARY: &str = crate::labels::ROUTE_CANARY;

/// A parsed canary label: the primary service and the canary's share of its traffic.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{of} {percent}%")]
pub struct Canary {
    /// The primary service, whose traffic the canary shares.
    pub of: String,
    /// The percentage of the traffic, from 1 to 99.
    pub percent: u32,
}

impl Canary {
    /// Reads the canary label of a service; `None` if it is absent or invalid.
    pub fn from_labels(labels: &Labels) -> Option<Self> {
        labels.get(CANARY)?.parse().ok()
    }

    pub fn write(&self, labels: &mut Labels) {
        labels.insert(CANARY.to_owned(), self.to_string());
    }
}

impl FromStr for Canary {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.trim().rsplit_once(char::is_whitespace);
        let (of, share) = parts.ok_or(
            "the canary label must name a service and a share of its traffic, such as api 10%",
        )?;
        Ok(Self { of: of.trim().to_owned(), percent: percent(share)? })
    }
}

/// Parses a traffic share such as `10%`.
pub fn percent(text: &str) -> Result<u32, String> {
    let number = text.strip_suffix('%').and_then(|it| it.trim().parse().ok());
    number
        .filter(|it| (1..100).contains(it))
        .ok_or_else(|| "a traffic share from 1% to 99% is expected, such as 10%".to_owned())
}

/// Returns a note if a service is the canary of one that does not exist.
#[doc(hidden)]
pub fn missing_primary(
    spec: &ServiceSpec,
    exists: impl Fn(&str) -> bool,
) -> Option<RouteDiagnostic> {
    let Canary { of, .. } = Canary::from_labels(&spec.labels).filter(|it| !exists(&it.of))?;
    Some(RouteDiagnostic {
        service: spec.name.clone(),
        label: CANARY.to_owned(),
        text: format!("there is no service {of}: give its full name, as in `swarm service ls`"),
        drops_route: true,
    })
}

/// Adds a canary service to all reverse proxy backend pools of its primary service.
pub(super) fn add_to_pools(table: &mut RouteTable, service: &str, canary: &Canary) {
    for pool in table.pools.values_mut() {
        if let Some(index) = pool.members.iter().position(|it| it.service == canary.of) {
            let of = pool.members[index].clone();
            pool.members.insert(index + 1, PoolMember { service: service.to_owned(), ..of });
        }
    }
}

/// Computes the per-task load-balancing weights of a service and of its canary that split the traffic as requested. The
/// two weights are never equal, because the reverse proxy uses the weight to keep a client on the same side of the split.
pub fn weights(percent: u32, tasks: usize, canaries: usize) -> (u32, u32) {
    let each = |share: u32, count: usize| {
        let count = u32::try_from(count).unwrap_or(u32::MAX).max(1);
        (share * 10_000 / count).max(1)
    };
    let (own, canary) = (each(100 - percent, tasks), each(percent, canaries));
    (if own == canary { own + 1 } else { own }, canary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_traffic_share_is_split_among_the_tasks() {
        let canary: Canary = "api 10%".parse().unwrap();
        assert_eq!((canary.of.as_str(), canary.percent), ("api", 10));
        assert_eq!(canary.to_string().parse(), Ok(canary));
        for text in ["api", "api 0%", "api 100%", "api 10", "10%"] {
            assert!(text.parse::<Canary>().is_err(), "{text}");
        }
        assert_eq!(weights(10, 3, 1), (300_000, 100_000));
        assert_eq!(weights(50, 2, 2), (250_001, 250_000));
    }
}
