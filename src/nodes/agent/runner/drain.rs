//! Connection draining: the wait between removing a task from load balancing and its stop signal, until no node sends
//! requests to the task any more.
//!
//! The managers remove the task's address from DNS records, virtual IPs and published ports, and report the log index up
//! to which all nodes have confirmed their assignments. If a manager reports no index, the agent waits for a fixed time.
//!
//! A node whose reverse proxy still has a request in flight to a draining task confirms later, so that the task is
//! stopped after its last request.

use std::time::Duration;

use swarm_domain::ServiceId;
use swarm_domain::cluster::timing::Timing;
use swarm_env::Env;

use crate::channels::RunnerInputs;

/// How long a task waits for in-flight requests from reverse proxies to finish.
const PROXY_DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until a task of `service`, whose shutdown was just assigned to this node, is drained.
pub(crate) async fn wait(channels: &RunnerInputs, env: &Env, timing: &Timing, service: ServiceId) {
    let (withdrawn, is_proxied, timing) = {
        let set = channels.assignments.set.borrow();
        let is_proxied = set.reverse_proxy_backends().any(|it| it.service == service);
        (set.position.index, is_proxied, timing.for_nodes(set.peers().count()))
    };
    let mut settled = channels.session.settled.subscribe();
    channels.tasks.draining.send_modify(|count| *count += 1);
    env.clock.sleep(timing.drain).await;
    let confirmed = settled.wait_for(|known| known.is_none_or(|index| index >= withdrawn));
    let longest = if is_proxied { PROXY_DRAIN_TIMEOUT } else { timing.drain_max };
    let rest = longest.saturating_sub(timing.drain);
    if env.clock.timeout(rest, confirmed).await.is_err() {
        tracing::debug!(
            "drain timed out: a node has not confirmed that it removed the task from load \
             balancing"
        );
    }
    channels.tasks.draining.send_modify(|count| *count -= 1);
}
