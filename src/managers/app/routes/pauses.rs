//! Pauses a host name of the reverse proxy for maintenance, and resumes it.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::Revision;
use swarm_domain::node::Reachability;
use swarm_domain::route::pause::{HostPause, MAX_PAUSED_HOSTS, parse_host};
use swarm_state::State;

use crate::{App, ChangeOrigin, Error, RequestStateSnapshot};

/// How long the nodes may take to apply a change of routes.
const APPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Pauses a host name in the caller's stacks that route it. Returns warnings, once all nodes that are up have the change.
pub async fn pause(
    app: &App,
    by: &ChangeOrigin,
    host: &str,
    pause: &HostPause,
) -> Result<Vec<String>, Error> {
    let host = parse_host(host).map_err(Error::invalid)?;
    pause.check().map_err(Error::invalid)?;
    let decide = |read: &RequestStateSnapshot| {
        let state = &read.view;
        let own = own_stacks(state, by, &host)?;

        let mut changes = Vec::new();
        for name in own {
            let mut stack = state.stack_or_new(name);
            stack.paused_hosts.insert(host.clone(), pause.clone());
            if stack.paused_hosts.len() > MAX_PAUSED_HOSTS {
                let text = format!(
                    "a stack can have at most {MAX_PAUSED_HOSTS} paused host names: resume one first"
                );
                return Err(Error::conflict(text));
            }
            changes.extend(state.stack_change(stack));
        }
        Ok(changes)
    };
    app.change(by, decide).await?;
    let view = app.read_to_change().await?.view;
    wait_for_nodes(app, &view, &format!("{host} is paused")).await?;
    let is_served = !routing_stacks(&view, &host).is_subset(&pausing_stacks(&view, &host));
    let warning =
        format!("another stack still serves its own paths of {host}: its deployers can pause them");
    Ok(is_served.then_some(warning).into_iter().chain(down_nodes_warning(app)).collect())
}

/// Ends the pause of a host name in the caller's stacks. Returns warnings, once all nodes that are up have the change.
pub async fn resume(app: &App, by: &ChangeOrigin, host: &str) -> Result<Vec<String>, Error> {
    let host = parse_host(host).map_err(Error::invalid)?;
    let decide = |read: &RequestStateSnapshot| {
        let state = &read.view;
        let changes = own_stacks(state, by, &host)?.into_iter().filter_map(|name| {
            let mut stack = state.stack_or_new(name);
            stack.paused_hosts.remove(&host);
            state.stack_change(stack)
        });
        if let Some(wildcard) = state.routes().paused_wildcard_over(&host) {
            let text = format!(
                "{host} is paused as a part of {wildcard}, so nothing was changed: resume that wildcard first"
            );
            return Err(Error::conflict(text));
        }
        Ok(changes.collect())
    };
    app.change(by, decide).await?;
    let view = app.read_to_change().await?.view;
    wait_for_nodes(app, &view, &format!("{host} is resumed")).await?;
    let is_paused = !routing_stacks(&view, &host).is_disjoint(&pausing_stacks(&view, &host));
    let warning =
        format!("another stack's paths of {host} stay paused: its deployers can resume them");
    Ok(is_paused.then_some(warning).into_iter().chain(down_nodes_warning(app)).collect())
}

/// Waits until all nodes that are up serve the routes of a state. `done` says what has changed, for the error.
pub(crate) async fn wait_for_nodes(app: &App, state: &State, done: &str) -> Result<(), Error> {
    // A manager without a dispatcher has no nodes to wait for.
    let Ok(dispatcher) = app.dispatcher() else { return Ok(()) };
    let applied = dispatcher.wait_until_applied(Revision(state.position.index));
    app.env.clock.timeout(APPLY_TIMEOUT, applied).await.map_err(|_| {
        Error::unavailable(format!(
            "{done}, but not all nodes have applied its route yet: `swarm status` shows their problems"
        ))
    })
}

/// Warns of the nodes whose reverse proxies may still run with their earlier routes.
fn down_nodes_warning(app: &App) -> Option<String> {
    let view = app.store().ok()?.view();
    let mut down =
        view.nodes.values().filter(|it| it.status.reachability == Reachability::Unreachable);
    let first = down.next()?.title();
    Some(match down.count() {
        0 => format!("node {first} is down, and gets the change when it reconnects"),
        more => {
            format!("node {first} and {more} more are down, and get the change when they reconnect")
        }
    })
}

fn routing_stacks<'a>(state: &'a State, host: &str) -> BTreeSet<&'a str> {
    let table = state.routes();
    let routes = table.routes_at_host(host).into_iter();
    routes
        .filter_map(|it| Some(state.stack_of_service(state.service_named(&it.service)?.id)))
        .collect()
}

fn pausing_stacks<'a>(state: &'a State, host: &str) -> BTreeSet<&'a str> {
    let stacks = state.stacks.values().filter(|it| it.paused_hosts.contains_key(host));
    stacks.map(|it| it.name.as_str()).collect()
}

/// Returns the stacks that route a host name or have paused it, and that the caller may deploy. Fails if there are none.
fn own_stacks<'a>(
    state: &'a State,
    by: &ChangeOrigin,
    host: &str,
) -> Result<BTreeSet<&'a str>, Error> {
    let mut stacks = &routing_stacks(state, host) | &pausing_stacks(state, host);
    if stacks.is_empty() {
        let text =
            format!("no service has a route for {host}: `swarm route ls` lists the host names");
        return Err(Error::missing(text));
    }
    stacks.retain(|it| by.caller.deploys_stack(it));
    if stacks.is_empty() {
        return Err(Error::forbidden(format!(
            "only a deployer of the stack that routes {host} may pause or resume it"
        )));
    }
    Ok(stacks)
}
