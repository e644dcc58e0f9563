//! The scale requests that a user should confirm, so that a stray click or a typo does not stop many tasks or fill the
//! cluster.

/// The highest replica count that never counts as a typo, and for which the command line asks no question.
pub const MAX_UNCONFIRMED_REPLICAS: u64 = 20;
/// A count above [`MAX_UNCONFIRMED_REPLICAS`] is a likely typo if it is at least this many times the current count.
const TYPO_FACTOR: u64 = 10;

/// The reason why a change of a service's replica count should be confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScaleRisk {
    /// More than half of the service's tasks would stop.
    StopsMostTasks,
    /// Some of the new tasks would stay pending, because the nodes have no capacity for them.
    ExceedsCapacity,
    /// The requested count is so much higher than the current one that it may have a digit too many.
    LikelyTypo,
}

impl ScaleRisk {
    /// Returns the risk of scaling a service from `current` to `requested` replicas. `capacity` is the number of its
    /// tasks that the nodes can run, including the current ones.
    pub fn of(current: u64, requested: u64, capacity: u64) -> Option<Self> {
        if requested < current {
            return (current - requested > current / 2).then_some(Self::StopsMostTasks);
        }
        if requested > current.max(capacity) {
            return Some(Self::ExceedsCapacity);
        }
        let is_leap = requested / TYPO_FACTOR >= current.max(1);
        (requested > MAX_UNCONFIRMED_REPLICAS && is_leap).then_some(Self::LikelyTypo)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_changes_and_counts_beyond_capacity_are_risks() {
        for (current, requested, capacity, risk) in [
            (3, 5, 8, None),
            (6, 3, 8, None),
            (3, 3, 2, None),
            (0, 20, 99, None),
            (6, 2, 8, Some(ScaleRisk::StopsMostTasks)),
            (1, 0, 8, Some(ScaleRisk::StopsMostTasks)),
            (3, 9, 8, Some(ScaleRisk::ExceedsCapacity)),
            (3, 33, 99, Some(ScaleRisk::LikelyTypo)),
        ] {
            assert_eq!(
                ScaleRisk::of(current, requested, capacity),
                risk,
                "{current} to {requested}"
            );
        }
    }
}
