//! Finds the prerequisites of the overlay that the kernel lacks. This module does no I/O.

use crate::Error;
use crate::desired::DesiredNetworkState;
use crate::plan::{KernelNetworkState, NetworkInterfaceKind, bridge_name};

/// Returns an error for the first bridge or node address that is missing from the kernel's state. The overlay does not
/// create these itself.
pub(crate) fn missing(
    desired: &DesiredNetworkState,
    observed: &KernelNetworkState,
) -> Option<Error> {
    desired.segments.values().find_map(|segment| {
        let bridge = bridge_name(segment.vni);
        if observed.links.get(&bridge).is_none_or(|link| link.kind != NetworkInterfaceKind::Bridge)
        {
            return Some(Error::BridgeMissing { bridge, network: segment.network.clone() });
        }
        let held = observed.addresses.contains_key(&segment.outer);
        (!held).then_some(Error::AddressMissing { addr: segment.outer })
    })
}
