//! Allocates the addresses of a network one by one.
//!
//! Next-fit: the search continues after the last allocated address, so that a freed address stays unused for as long as
//! possible. It is also quarantined for a minimum time (see `Timing`) while its last task is in its slot's history.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::sync::Arc;

use swarm_domain::task::TaskAddress;
use swarm_domain::{Network, NetworkId};
use swarm_state::View;

use crate::pass::PlanningPass;
use crate::schedule::ReservedResources;

/// Allocates IP addresses during one planning pass, and records the allocated addresses by network.
#[derive(Debug, Default)]
pub(crate) struct AddressAllocator {
    networks: BTreeMap<NetworkId, NetworkAllocationState>,
    /// Whether another round of IP address allocation and scheduling may place more tasks. Each node needs a gateway
    /// address in every network that its tasks use. Another round may help if a task got no address because the last ones
    /// were reserved for gateways that may not be needed, or if a task's placement was undone because no gateway address
    /// was left for its node.
    pub(crate) try_again: bool,
}

/// The allocation state of one network during a planning pass.
#[derive(Debug)]
struct NetworkAllocationState {
    network: Arc<Network>,
    /// The position in the network's address range at which the next search for a free IP address starts; `None` until an
    /// address is allocated.
    cursor: Option<u64>,
    /// The addresses that were allocated in this planning pass, sorted.
    allocated: Vec<Ipv4Addr>,
    /// A cached range of IP addresses, around the allocator's search position, that no stored task, service or gateway
    /// uses.
    gap: Range<u32>,
    /// Whether the last search for a free IP address in the network found none.
    is_full: bool,
    /// The number of free IP addresses in the network, if they have been counted.
    free_count: Option<u64>,
}

/// Above this number, free addresses are estimated instead of counted.
const EXACT_COUNT_LIMIT: u64 = 1024;

pub(crate) fn next(pass: &mut PlanningPass<'_>, id: NetworkId) -> Option<Ipv4Addr> {
    pass.allocator.pool(pass.view, id)?.next(pass.view, pass.usage.as_ref())
}

/// Releases an address that this planning pass allocated to a task whose creation is being undone.
pub(crate) fn release(pass: &mut PlanningPass<'_>, it: &TaskAddress) {
    let (IpAddr::V4(addr), Some(pool)) = (it.addr, pass.allocator.networks.get_mut(&it.network))
    else {
        return;
    };
    if let Ok(index) = pool.search_allocated(addr) {
        pool.allocated.remove(index);
        pool.is_full = false;
        pool.free_count = pool.free_count.map(|left| left + 1);
    }
}

/// The number of free addresses of a network, or a lower bound if there are more than [`EXACT_COUNT_LIMIT`].
pub(crate) fn free_count(pass: &mut PlanningPass<'_>, id: NetworkId) -> u64 {
    if let Some(left) = pass.allocator.networks.get(&id).and_then(|it| it.free_count) {
        return left;
    }
    let (view, usage) = (pass.view, pass.usage.as_ref());
    let allocated: usize = pass.allocator.networks.values().map(|it| it.allocated.len()).sum();
    let Some(pool) = pass.allocator.pool(view, id) else { return 0 };
    let range = pool.network.range();
    let quarantined = usage.map_or(0, ReservedResources::quarantined_count);
    let taken = view.addresses_taken(id).count() + pool.network.reserved.len();
    let used = taken + quarantined + allocated;
    let least = range.size().saturating_sub(3 + u64::try_from(used).unwrap_or(u64::MAX));
    let left = if least > EXACT_COUNT_LIMIT {
        least
    } else {
        let all = (0..range.size()).filter_map(|offset| range.nth(offset));
        let free = all.filter(|addr| pool.is_free(view, usage, *addr)).count();
        u64::try_from(free).unwrap_or(u64::MAX)
    };
    *pool.free_count.insert(left)
}

impl AddressAllocator {
    /// Returns the networks in which this planning pass has allocated addresses, each with the position at which the next
    /// search starts.
    pub(crate) fn moved(&self) -> impl Iterator<Item = Network> + '_ {
        let moved = |it: &NetworkAllocationState| {
            it.cursor.map(|cursor| Network { cursor, ..Network::clone(&it.network) })
        };
        self.networks.values().filter_map(moved)
    }

    fn pool(&mut self, view: &View, id: NetworkId) -> Option<&mut NetworkAllocationState> {
        Some(match self.networks.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => entry.insert(NetworkAllocationState {
                network: Arc::clone(view.networks.get(&id)?),
                cursor: None,
                allocated: Vec::new(),
                gap: 0..0,
                is_full: false,
                free_count: None,
            }),
        })
    }
}

impl NetworkAllocationState {
    fn next(&mut self, view: &View, usage: Option<&ReservedResources>) -> Option<Ipv4Addr> {
        if self.is_full {
            return None;
        }
        let range = self.network.range();
        let size = range.size();
        let start = self.cursor.unwrap_or(self.network.cursor) % size;
        let found = (0..size).map(|step| (start + step) % size).find_map(|offset| {
            let addr = range.nth(offset).filter(|addr| self.is_free(view, usage, *addr))?;
            Some((addr, (offset + 1) % size))
        });
        self.is_full = found.is_none();
        let (addr, cursor) = found?;
        self.cursor = Some(cursor);
        if let Err(index) = self.search_allocated(addr) {
            self.allocated.insert(index, addr);
        }
        self.free_count = self.free_count.map(|left| left.saturating_sub(1));
        Some(addr)
    }

    /// Whether an IP address is allocatable, unused, and not held back because it was released recently.
    fn is_free(&mut self, view: &View, usage: Option<&ReservedResources>, addr: Ipv4Addr) -> bool {
        let (id, number) = (self.network.id, u32::from(addr));
        if !self.gap.contains(&number) {
            self.gap = view.free_range_from(id, addr);
        }
        self.gap.contains(&number)
            && self.network.is_allocatable(addr)
            && self.search_allocated(addr).is_err()
            && !usage.is_some_and(|it| it.is_quarantined(id, IpAddr::V4(addr)))
    }

    /// Searches for an IP address in the sorted list of addresses that this run of the planner has allocated. Uses binary
    /// search, with a fast path for an address that sorts after all others.
    fn search_allocated(&self, addr: Ipv4Addr) -> Result<usize, usize> {
        match self.allocated.last() {
            Some(last) if *last >= addr => self.allocated.binary_search(&addr),
            Some(_) | None => Err(self.allocated.len()),
        }
    }
}
