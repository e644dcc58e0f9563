//! The alarm for nodes that were lost together, and whose tasks are not replaced yet.

use swarm_domain::collections::DynSort as _;
use swarm_domain::node::outage::ReplacementHold;
use swarm_domain::{Node, Timestamp};
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName, MAX_LISTED_NODES};

/// The hold of a node, unless it has expired.
pub(crate) fn active_hold(node: &Node, now: Timestamp) -> Option<ReplacementHold> {
    node.replacement_hold().filter(|it| it.until > now)
}

/// Returns one alarm for all nodes whose tasks wait for their replacement.
pub(crate) fn alarm(state: &State, now: Timestamp) -> Option<Alarm> {
    let held: Vec<_> =
        state.nodes.values().filter_map(|it| Some((it, active_hold(it, now)?))).collect();
    let ends = || held.iter().map(|(_, hold)| hold.until);
    let (first, last) = (ends().min()?, ends().max()?);
    let mut names: Vec<String> = held.iter().map(|(node, _)| state.node_reference(node)).collect();
    names.dyn_sort();
    let nodes = if names.len() > MAX_LISTED_NODES { "NODE...".to_owned() } else { names.join(" ") };
    let cause = match (held.iter().any(|(_, hold)| hold.is_widespread), held.len()) {
        (true, count) => format!(
            "{count} of {} nodes fell silent together, so the managers' own network may be at fault: check it first",
            state.nodes.len()
        ),
        (false, 1) => {
            "a node fell silent together with others or with the managers, and may come back"
                .to_owned()
        }
        (false, count) => format!("{count} nodes fell silent together, and may come back"),
    };
    let gradually =
        if last > first { format!(" (the last until {})", last.brief()) } else { String::new() };
    let text = format!(
        "{cause}; traffic avoids the hosts that do not respond, but the replacement of their tasks is held back until \
         {}{gradually}, except for services without a reachable replica; if they are really down, \
         release it with `swarm node drain {nodes}`",
        first.brief()
    );
    Some(Alarm { name: AlarmName::ReplacementsHeld, subject: String::new(), text })
}
