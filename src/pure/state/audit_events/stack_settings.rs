//! The audit events for a stack's variables and paused host names. They have the names of variables, and never their values.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::StackId;
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::stack::Stack;

use super::{event, write_event};
use crate::State;

pub(super) fn written(state: &State, new: &Stack) -> Vec<AuditEvent> {
    let (old, stack) = (state.stack_or_new(&new.name), &new.name);
    let mut events = Vec::new();
    for host in changed_keys(&old.paused_hosts, &new.paused_hosts) {
        let action = if new.paused_hosts.contains_key(host) { "pause" } else { "resume" };
        events.push(event(action, "route", host, stack));
    }
    let mut names = changed_keys(&old.variables.0, &new.variables.0);
    names.extend(changed_keys(&old.unconfirmed_variables.0, &new.unconfirmed_variables.0));
    if !names.is_empty() {
        let fields = names.iter().map(|name| format!("Variables.{name}")).collect();
        events.push(write_event("stack", stack, stack, Some(fields)));
    }
    events
}

pub(super) fn removed(state: &State, id: StackId) -> Vec<AuditEvent> {
    state.stacks.get(&id).map(|it| written(state, &Stack::new(&it.name))).unwrap_or_default()
}

fn changed_keys<'a, T: PartialEq>(
    old: &'a BTreeMap<String, T>,
    new: &'a BTreeMap<String, T>,
) -> BTreeSet<&'a String> {
    old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect()
}
