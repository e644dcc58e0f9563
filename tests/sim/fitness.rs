//! An unfit leader must give its leadership up.

use swarm_env::{InjectedBug, InjectedFaults};

use crate::world::{LeaderFault, inject_leader_fault};

const SEEDS: std::ops::RangeInclusive<u64> = 1..=6;

#[test]
fn leader_with_stalled_or_full_disk_is_replaced() {
    for fault in [LeaderFault::DiskStandsStill, LeaderFault::DiskIsFull] {
        for seed in SEEDS.take(4) {
            let took = inject_leader_fault(seed, fault, InjectedFaults::NONE);
            let took =
                took.unwrap_or_else(|violation| panic!("{fault:?}, seed {seed}: {violation}"));
            assert!(took.is_some(), "{fault:?}, seed {seed}: nobody else leads");
        }
    }
}

/// Proves the check above: with the bug injected, the simulation notices that an unfit leader
/// stays.
#[test]
fn unfit_leader_that_stays_is_detected() {
    let blind = InjectedFaults::with(InjectedBug::UnfitLeaderStays);
    for fault in [LeaderFault::DiskStandsStill, LeaderFault::DiskIsFull] {
        let mut seeds = SEEDS;
        let stays = seeds.any(|seed| inject_leader_fault(seed, fault, blind) == Ok(None));
        assert!(stays, "{fault:?}: the check does not need what it checks");
    }
}
