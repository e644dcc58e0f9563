//! Keeps the user's context in step with the managers that were installed over SSH.

use swarm_client::address::{Address, SshTarget};
use swarm_client::context::{DEFAULT_CONTEXT, StoredContext, StoredContexts};

fn targets_of(context: &StoredContext) -> Vec<SshTarget> {
    match context.host.parse() {
        Ok(Address::Ssh(endpoint)) => endpoint.targets().to_vec(),
        Ok(Address::Socket(_) | Address::Tls(_)) | Err(_) => Vec::new(),
    }
}

/// Makes a context with the address of a manager the current one, and returns its name. Creates the context unless one has
/// that address.
pub(crate) fn use_manager(known: &mut StoredContexts, manager: &SshTarget) -> String {
    let existing = known.contexts.iter().find(|(_, context)| targets_of(context).contains(manager));
    let name = existing.map(|(name, _)| name.clone()).unwrap_or_else(|| {
        let base = manager.host().replace(':', "-").trim_start_matches(['-', '.', '_']).to_owned();
        let (mut name, mut number) = (base.clone(), 1);
        while name == DEFAULT_CONTEXT || known.entry(&name).is_ok() {
            number += 1;
            name = format!("{base}.{number}");
        }
        let context = StoredContext::new(manager.to_string(), "Created by swarm init".to_owned());
        known.contexts.insert(name.clone(), context);
        name
    });
    known.current = Some(name.clone());
    name
}

/// Makes a context with the addresses of all managers the current one, and returns its name.
pub(crate) fn use_managers(known: &mut StoredContexts, managers: &[SshTarget]) -> String {
    let name = managers.first().map(|it| use_manager(known, it)).unwrap_or_default();
    let in_use = known.contexts.get(&name).map(targets_of).unwrap_or_default();
    add_managers(known, &in_use, managers);
    name
}

/// Appends managers to the contexts that have the address in use, and returns the names of the contexts that changed.
pub(crate) fn add_managers(
    known: &mut StoredContexts,
    in_use: &[SshTarget],
    managers: &[SshTarget],
) -> Vec<String> {
    let mut changed = Vec::new();
    for (name, context) in known.contexts.iter_mut().filter(|(_, it)| targets_of(it) == in_use) {
        for manager in managers.iter().filter(|manager| !in_use.contains(manager)) {
            context.host = format!("{},{manager}", context.host);
            changed.push(name.clone());
        }
    }
    changed.dedup();
    changed
}
