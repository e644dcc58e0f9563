//! The order in which an agent tries the managers.

use std::net::{IpAddr, SocketAddr};

use swarm_domain::collections::DynSort as _;

/// Orders the managers for connection attempts, differently for each node and each round. The manager on this node
/// (`own`) is tried late: it shares the agent's process, so if that process dies, no other process sees the session close
/// and the host would count as unreachable (docs/contributing/decisions.md#own-manager-last). The manager whose session was just
/// lost (`lost`) is tried last: if its host is down, another attempt would use up the rest of the node's lease.
///
/// A lost manager on this node is tried even if it is not in the list: after an address change, it may have sent the
/// manager list before it had its own new address.
pub fn in_order(
    mut known: Vec<SocketAddr>,
    own: IpAddr,
    lost: Option<SocketAddr>,
    number: u64,
) -> Vec<SocketAddr> {
    known.extend(lost.filter(|lost| lost.ip() == own));
    let rank = |addr: &SocketAddr| (Some(*addr) == lost, addr.ip() == own);
    known.dyn_sort_by_key(rank);
    known.dedup();
    let preferred = known.partition_point(|addr| rank(addr) == (false, false));
    if let Some(first) = number.checked_rem(preferred as u64) {
        known[..preferred].rotate_left(usize::try_from(first).unwrap_or_default());
    }
    known
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manager_in_the_same_process_is_the_last_one_to_try() {
        let addr = |number: u8| SocketAddr::from(([10, 0, 0, number], 2377));
        let managers_in_order = |known: &[u8], number| {
            let known = known.iter().map(|it| addr(*it)).collect();
            in_order(known, addr(1).ip(), None, number)
        };
        let mut firsts = std::collections::BTreeSet::new();
        for number in 0..12 {
            let managers_in_order = managers_in_order(&[1, 2, 3], number);
            assert_eq!(
                (managers_in_order.len(), managers_in_order[2]),
                (3, addr(1)),
                "{managers_in_order:?}"
            );
            firsts.insert(managers_in_order[0]);
        }
        assert_eq!(firsts, [addr(2), addr(3)].into(), "the others share the agents");
        assert_eq!(managers_in_order(&[1], 7), [addr(1)], "where it is the only one, it is it");
        assert_eq!(managers_in_order(&[], 7), []);
    }

    #[test]
    fn the_agents_of_a_lost_manager_spread_evenly() {
        let addr = |number: u8| SocketAddr::from(([10, 0, 0, number], 2377));
        let first =
            |number| in_order((1..=3).map(addr).collect(), addr(9).ip(), Some(addr(1)), number)[0];
        assert_eq!((0..60).filter(|number| first(*number) == addr(2)).count(), 30);
    }

    #[test]
    fn a_manager_that_was_lost_is_tried_after_all_others() {
        let addr = |number: u8| SocketAddr::from(([10, 0, 0, number], 2377));
        for number in 0..8 {
            let known = (1..=4).map(addr).collect();
            let managers_in_order = in_order(known, addr(1).ip(), Some(addr(2)), number);
            assert_eq!(
                (managers_in_order.len(), &managers_in_order[2..]),
                (4, &[addr(1), addr(2)][..])
            );
        }
    }

    #[test]
    fn the_manager_on_this_node_is_not_forgotten_when_its_address_changes() {
        let addr = |number: u8| SocketAddr::from(([10, 0, 0, number], 2377));
        let managers_in_order =
            |known: u8, lost: u8| in_order(vec![addr(known)], addr(102).ip(), Some(addr(lost)), 0);
        assert_eq!(managers_in_order(101, 102), [addr(101), addr(102)]);
        assert_eq!(managers_in_order(102, 102), [addr(102)]);
        assert_eq!(managers_in_order(101, 7), [addr(101)], "another one is gone");
    }
}
