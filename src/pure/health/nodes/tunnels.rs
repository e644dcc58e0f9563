//! The status of encrypted networks, for the health report and alarms.

use swarm_domain::Node;
use swarm_domain::network::tunnel::WireGuardBackend;
use swarm_domain::node::Role;
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName};
use crate::facts::name_of;

/// Describes how many networks are encrypted, and by which WireGuard implementation; `None` if no network is encrypted.
pub(crate) fn encryption(state: &State) -> Option<String> {
    let networks = state.networks.values().filter(|network| !network.removing);
    let (mut encrypted, mut all) = (0, 0);
    for network in networks {
        all += 1;
        encrypted += u32::from(state.encrypts_all() || network.is_encrypted());
    }
    if encrypted == 0 {
        return None;
    }
    let mut text = format!("{encrypted} of {all} encrypted");
    for cipher in [WireGuardBackend::Kernel, WireGuardBackend::Process] {
        let is_there = |node: &&std::sync::Arc<Node>| {
            let tunnel = node.description.as_ref().and_then(|it| it.tunnel.as_ref());
            tunnel.is_some_and(|tunnel| tunnel.cipher == Some(cipher))
        };
        match state.nodes.values().filter(is_there).count() {
            0 => {}
            1 => text.push_str(&format!(", by {} on 1 node", cipher.as_str())),
            count => text.push_str(&format!(", by {} on {count} nodes", cipher.as_str())),
        }
    }
    Some(text)
}

/// The alarm for a node whose encrypted networks do not work, and for a manager that the others cannot reach.
pub(crate) fn connectivity_alarm(node: &Node) -> Option<Alarm> {
    let described = node.description.as_ref()?;
    // A demoted manager keeps its record of Raft membership.
    let is_alone = node.spec.role == Role::Manager && node.manager.is_some() && !node.is_voter();
    let text = if is_alone && described.nat_addr.is_some() {
        format!(
            "is behind NAT, where the other managers cannot reach it: `swarm node demote {}` makes it a worker",
            node.id
        )
    } else {
        described.tunnel.as_ref()?.problem.clone()
    };
    let name = AlarmName::NetworkClosed;
    (!text.is_empty()).then(|| Alarm { name, subject: name_of(node), text })
}
