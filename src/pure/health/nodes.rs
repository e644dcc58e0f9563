//! The alarms about single nodes.

pub(crate) mod disks;
pub(crate) mod holds;
pub mod overlay;
pub(crate) mod quorum;
pub(crate) mod reported;
pub mod shortage;
pub(crate) mod tunnels;
pub(crate) mod votes;

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::cluster::alert::AlertSubject;
use swarm_domain::node::{Node, Reachability};
use swarm_domain::text::advice::CommandHost::ThatNode;
use swarm_domain::{Format, Timestamp};
use swarm_state::references::removal_command;

use self::tunnels::connectivity_alarm;
use super::alarm::{Alarm, AlarmName, local_alarms};
use super::facts::{HealthInputs, name_of};
use super::tracker::RaisedAlarm;

/// How long the alarm for a node that returned with an expired certificate stays active.
const NODE_RETURNED_ALARM_TTL: Duration = Duration::from_secs(24 * 3600);

/// Returns the alarms that follow from a node's record in the replicated state.
pub(super) fn alarms(node: &Node, now: Timestamp) -> impl Iterator<Item = Alarm> + use<> {
    let found = [
        node_status_alarm(node, now),
        taken_ports(node),
        firewall_alarm(node),
        connectivity_alarm(node),
        node_returned_alarm(node, now),
    ];
    found.into_iter().flatten()
}

/// Returns those of the raised alarms that are about one node. Alarms name their node, and two nodes may have the same
/// name, so the node's own conditions are checked again.
pub fn raised_alarms_of_node(
    facts: &HealthInputs<'_>,
    raised: &[RaisedAlarm],
    node: &Node,
) -> Vec<RaisedAlarm> {
    let mut own: Vec<Alarm> = alarms(node, facts.now).collect();
    own.extend(facts.state.and_then(|state| self::votes::alarm(state, node)));
    if facts.local.node == Some(node.id) {
        own.extend(local_alarms(facts));
    } else {
        own.extend(reported::of_node(node));
    }
    let (name, id) = (name_of(node), node.id.to_string());
    let firing = facts.state.and_then(|state| state.cluster.as_ref()).into_iter();
    let firing = firing.flat_map(|cluster| &cluster.firing);
    let firing = firing.filter(|it| it.cause.kind == AlertSubject::Node && it.cause.id == id);
    let alerts: Vec<String> = firing.map(super::alerts::alarm_subject).collect();
    let of_node = |it: &RaisedAlarm| match it.alarm.name {
        AlarmName::Alert => alerts.contains(&it.alarm.subject).then(|| it.clone()),
        // The leader finds this condition, not the node itself.
        AlarmName::IdentityTwice => (it.alarm.subject == name).then(|| it.clone()),
        _ if it.alarm.subject != name => None,
        kind => {
            let alarm = own.iter().find(|alarm| alarm.name == kind)?;
            Some(RaisedAlarm { alarm: alarm.clone(), since: it.since })
        }
    };
    raised.iter().filter_map(of_node).collect()
}

/// Returns the alarm for a node that is unreachable or degraded according to the state.
fn node_status_alarm(node: &Node, now: Timestamp) -> Option<Alarm> {
    let subject = name_of(node);
    let is_down = node.status.reachability == Reachability::Unreachable;
    let last_format = node.description.as_ref().and_then(|it| it.agent_format).map(Format);
    if is_down && last_format.is_some_and(|it| it.check_supported().is_err()) {
        let text = format!(
            "this node is unreachable, and last ran a version that the managers refuse: install version {} on it, and start its \
             daemon; if it is permanently lost, run `{}`",
            Format::NEWEST.version(),
            removal_command(node, &node.id.to_string())
        );
        return Some(Alarm { name: AlarmName::NodeDown, subject, text });
    }
    if node.is_voter() && !node.is_heard_as_manager() {
        let text = format!(
            "this manager is unreachable{}: check its machine, its daemon (`swarm status` \
             {ThatNode}) and TCP port 2377; if it is permanently lost, run `{}`",
            in_parentheses(&node.status.message),
            removal_command(node, &node.id.to_string())
        );
        return Some(Alarm { name: AlarmName::ManagerUnreachable, subject, text });
    }
    if is_down {
        let tasks = match self::holds::active_hold(node, now) {
            Some(hold) => format!("its tasks are rescheduled at {}", hold.until.brief()),
            None => "its tasks are rescheduled to other nodes".to_owned(),
        };
        let text = format!(
            "this node is unreachable{}: {tasks}; check its \
             machine and its daemon; if it is permanently lost, run `{}`",
            in_parentheses(&node.status.message),
            removal_command(node, &node.id.to_string())
        );
        return Some(Alarm { name: AlarmName::NodeDown, subject, text });
    }
    if node.status.reachability == Reachability::Unknown && !node.status.message.is_empty() {
        let text = format!(
            "this node is unreachable{}, and its tasks are not rescheduled: run `swarm recover \
             --manager ADDRESS` on it with this manager's address; if it is permanently lost, \
             run `{}`",
            in_parentheses(&node.status.message),
            removal_command(node, &node.id.to_string())
        );
        return Some(Alarm { name: AlarmName::NodeDown, subject, text });
    }
    let description = node.description.as_ref()?;
    let text = if description.degraded.is_empty() {
        let (_, reason) = description.unusable_networks.first_key_value()?;
        let names = Vec::from_iter(description.unusable_networks.keys().map(String::as_str));
        format!(
            "this node cannot run the tasks or serve the ports of the network {}: {reason}",
            names.join(", ")
        )
    } else {
        format!("this node {}", description.degradation_message()?)
    };
    Some(Alarm { name: AlarmName::NodeDegraded, subject, text })
}

/// Returns the alarm for published ports on which other processes of a node listen. Those processes keep the ports, so
/// the service cannot be reached on that node.
fn taken_ports(node: &Node) -> Option<Alarm> {
    let taken = &node.description.as_ref()?.taken_ports;
    let of_service = |(service, ports): (&String, &BTreeSet<String>)| {
        let ports: Vec<_> = ports.iter().map(String::as_str).collect();
        format!("{} of service {service}", ports.join(", "))
    };
    let all: Vec<_> = taken.iter().map(of_service).collect();
    (!all.is_empty()).then(|| Alarm {
        name: AlarmName::PortTaken,
        subject: name_of(node),
        text: format!(
            "other processes on this node listen on published ports and receive their traffic: \
             {}; stop them, or publish other ports",
            all.join("; ")
        ),
    })
}

/// Returns the alarm for a node whose firewall drops client connections to published ports.
fn firewall_alarm(node: &Node) -> Option<Alarm> {
    let text = node.description.as_ref()?.shut.clone();
    let name = AlarmName::VisitorsDropped;
    (!text.is_empty()).then(|| Alarm { name, subject: name_of(node), text })
}

/// Returns the alarm for a node that was offline for longer than its certificate was valid: users should check that they
/// still control the node.
fn node_returned_alarm(node: &Node, now: Timestamp) -> Option<Alarm> {
    let is_recent =
        node.returned > Timestamp::default() && now.since(node.returned) < NODE_RETURNED_ALARM_TTL;
    is_recent.then(|| Alarm {
        name: AlarmName::NodeReturned,
        subject: name_of(node),
        text: format!(
            "this node was offline for longer than its certificate was valid, and was issued a \
             new one at {}: if you did not expect this, run `{}`",
            node.returned.brief(),
            removal_command(node, &node.id.to_string())
        ),
    })
}

pub(super) fn in_parentheses(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(" ({message})") }
}
