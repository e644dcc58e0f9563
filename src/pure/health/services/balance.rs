//! Finds services whose tasks are spread unevenly although other nodes have capacity. Running tasks are not moved by
//! default, so a node that comes back stays empty.

use swarm_domain::Service;
use swarm_state::State;

use crate::facts::name_of;

/// Returns advice for the health report if rebalancing would spread a service's tasks more evenly over the nodes.
pub(crate) fn uneven(state: &State, service: &Service) -> Option<String> {
    let shift = state.first_rebalancing_move(service)?;
    let ((used, many), (free, few)) = (shift.from, shift.to);
    let (used, free) = (name_of(state.node(used)?), name_of(state.node(free)?));
    Some(format!(
        "{used} runs {many} of its tasks, while {free} has spare capacity and runs {few}: \
         `swarm rebalance` spreads them evenly"
    ))
}
