//! Finds the tasks of this node that cannot take the requests of their routes.
//!
//! Each node checks only its own tasks. It reads a task's listening sockets from the kernel, so a working task sees no
//! connections. Only if the route's port is not among them does the node connect, because a sandboxed runtime such as
//! gVisor hides its sockets from the kernel.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::connectivity::{BackendFailure, BackendFailureCause, ConnectivityFailures};
use swarm_domain::route::{DEFAULT_BACKEND_PORT, RouteTable};
use swarm_domain::{AssignmentSet, NodeId, TaskId};
use swarm_env::{AsyncTaskScope, Env, Instant};
use tokio::net::TcpStream;

use crate::channels::ConnectivityInputs;

/// The delay before the ports of this node's tasks are checked after a change. It batches changes, and gives a new
/// container time to open its port.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(500);
/// The interval between TCP checks of a task that accepts connections on its port.
const PASSING_INTERVAL: Duration = Duration::from_secs(15);
/// The interval between checks of a task that may still be starting.
const STARTING_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between TCP checks of a task that has been failing them for longer than the grace period.
const FAILING_INTERVAL: Duration = Duration::from_secs(3);
/// How long a reverse proxy backend may fail its checks before the failure counts as persistent.
const GRACE_PERIOD: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of a task's other listening addresses that are reported.
const MAX_REPORTED_LISTENERS: usize = 4;

/// A backend of the reverse proxy: a task, and the address to which a route forwards requests.
type Backend = (TaskId, SocketAddr);

/// The results so far of this node's checks of one reverse proxy backend (a task and its port).
#[derive(Debug)]
struct BackendCheckHistory {
    /// When the reverse proxy backend last passed its checks, or was first seen.
    last_passed: Instant,
    next_check: Instant,
    /// Why the last TCP check of the reverse proxy backend's port failed; `None` if it did not fail.
    port_failure: Option<BackendFailureCause>,
}

impl BackendCheckHistory {
    const fn new(now: Instant) -> Self {
        Self { last_passed: now, next_check: now, port_failure: None }
    }

    fn is_past_grace_period(&self, now: Instant) -> bool {
        now.since(self.last_passed) >= GRACE_PERIOD
    }

    /// Records the result of a TCP check of a reverse proxy backend's port, and schedules the next check.
    fn record(
        &mut self,
        now: Instant,
        failure: Option<BackendFailureCause>,
        health: BackendPoolHealth,
    ) {
        let interval = if failure.is_none() && health == BackendPoolHealth::Passing {
            self.last_passed = now;
            PASSING_INTERVAL
        } else if self.is_past_grace_period(now) {
            FAILING_INTERVAL
        } else {
            STARTING_INTERVAL
        };
        (self.port_failure, self.next_check) = (failure, now.after(interval));
    }

    fn failure(
        &self,
        now: Instant,
        backend: Backend,
        health: BackendPoolHealth,
    ) -> Option<BackendFailure> {
        let unhealthy =
            (health == BackendPoolHealth::Failing).then_some(BackendFailureCause::HealthCheck);
        let cause = self.port_failure.clone().or(unhealthy)?;
        let (task, addr) = backend;
        let is_lasting = self.is_past_grace_period(now);
        Some(BackendFailure { task, port: addr.port(), cause, is_lasting })
    }
}

/// Whether at least one task in a reverse proxy backend pool passes the pool's health check. A pool without a health
/// check counts as healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BackendPoolHealth {
    Passing,
    Failing,
}

/// Periodically checks the reverse proxy backends (tasks) on this node, for as long as the agent runs.
pub(crate) async fn run(
    env: Env,
    channels: Arc<ConnectivityInputs>,
    node: NodeId,
    scope: AsyncTaskScope,
) {
    let (mut sets, mut proxy) =
        (channels.assignments.set.subscribe(), channels.proxy.status.subscribe());
    let mut histories: BTreeMap<Backend, BackendCheckHistory> = BTreeMap::new();
    loop {
        let next_check = histories.values().map(|it| it.next_check).min();
        let pause = next_check.map(|at| at.since(env.clock.instant()));
        let has_changed = tokio::select! {
            biased;
            Ok(()) = proxy.changed() => true,
            Ok(()) = sets.changed(), if !channels.proxy.status.borrow().routes.routes.is_empty() => true,
            () = env.clock.sleep(pause.unwrap_or_default()), if pause.is_some() => false,
            else => return,
        };
        env.clock.sleep(DEBOUNCE_DELAY).await;
        let (now, status) = (env.clock.instant(), proxy.borrow().clone());
        if has_changed {
            let routes = Arc::clone(&proxy.borrow_and_update().routes);
            let set = Arc::clone(&sets.borrow_and_update());
            let mut known = std::mem::take(&mut histories);
            histories.extend(local_backends(&set, &routes, node).into_iter().map(|backend| {
                (backend, known.remove(&backend).unwrap_or_else(|| BackendCheckHistory::new(now)))
            }));
        }
        let health = |task: &TaskId| match status.unhealthy_tasks.contains(task) {
            true => BackendPoolHealth::Failing,
            false => BackendPoolHealth::Passing,
        };
        let due = histories.iter_mut().filter(|(_, history)| history.next_check <= now);
        let (env, channels, scope, health) = (&env, &channels, &scope, &health);
        join_all(due.map(|(backend, history)| async move {
            history.record(
                now,
                check_port(env, channels, scope, *backend).await,
                health(&backend.0),
            );
        }))
        .await;
        let failures =
            histories.iter().filter_map(|(it, past)| past.failure(now, *it, health(&it.0)));
        let failures: Vec<_> = failures.take(ConnectivityFailures::MAX_BACKENDS).collect();
        channels.network.connectivity.send_if_modified(|known| {
            let is_new = known.backends != failures;
            known.backends = failures;
            is_new
        });
    }
}

/// Returns the tasks of a node that are reverse proxy backends, once for each port that a proxy route forwards to.
fn local_backends(set: &AssignmentSet, routes: &RouteTable, node: NodeId) -> Vec<Backend> {
    let ports = routes.backend_ports();
    let mut backends = Vec::new();
    for service in set.endpoints.values().filter(|it| !it.routes.is_empty() && !it.is_secondary) {
        let Some(ports) = ports.get(service.name.as_str()) else { continue };
        for task in service.endpoints.iter().filter(|it| it.node == node && it.serving) {
            let ports = ports.iter().map(|it| it.or(task.port).unwrap_or(DEFAULT_BACKEND_PORT));
            backends.extend(ports.map(|port| (task.task, SocketAddr::new(task.addr, port))));
        }
    }
    backends
}

/// Returns why a backend's port is closed; `None` if it is open, or if the check is inconclusive.
async fn check_port(
    env: &Env,
    channels: &ConnectivityInputs,
    scope: &AsyncTaskScope,
    (task, addr): Backend,
) -> Option<BackendFailureCause> {
    let status = channels.tasks.status(task).filter(|status| status.serves())?;
    let pid = status.container?.pid;
    let listeners = scope.blocking(move || swarm_overlay::other_tcp_listeners(pid, addr)).await??;
    let error = env.clock.timeout(CONNECT_TIMEOUT, TcpStream::connect(addr)).await.ok()?.err()?;
    (error.kind() == ErrorKind::ConnectionRefused).then(|| cause(listeners, addr.port()))
}

/// Determines why a backend's port is closed, from the other addresses on which the task listens. Loopback listeners,
/// such as the engine's DNS server, count only if they use the route's port.
fn cause(mut listeners: Vec<SocketAddr>, port: u16) -> BackendFailureCause {
    listeners.retain(|it| !it.ip().is_loopback() || it.port() == port);
    listeners.dyn_sort_by_key(|it| (it.port() != port, it.port()));
    listeners.dedup();
    listeners.truncate(MAX_REPORTED_LISTENERS);
    if listeners.is_empty() {
        BackendFailureCause::NotListening
    } else {
        BackendFailureCause::ListensElsewhere(listeners)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_lasting_only_after_the_grace_period() {
        let at = |seconds| Instant(Duration::from_secs(seconds));
        let backend = (TaskId::default(), SocketAddr::from(([10, 0, 0, 2], 80)));
        let mut history = BackendCheckHistory::new(at(0));
        let mut check = |seconds, failure, health| {
            history.record(at(seconds), failure, health);
            history.failure(at(seconds), backend, health).map(|it| it.is_lasting)
        };
        let closed = || Some(BackendFailureCause::NotListening);
        assert_eq!(check(19, closed(), BackendPoolHealth::Passing), Some(false));
        assert_eq!(check(20, closed(), BackendPoolHealth::Passing), Some(true));
        assert_eq!(check(23, None, BackendPoolHealth::Passing), None);
        assert_eq!(check(38, None, BackendPoolHealth::Failing), Some(false));
        assert_eq!(check(43, None, BackendPoolHealth::Failing), Some(true));
    }

    #[test]
    fn loopback_listeners_count_only_with_the_port_of_the_route() {
        let [dns, local, other]: [SocketAddr; 3] =
            ["127.0.0.11:41000", "127.0.0.1:3000", "0.0.0.0:80"].map(|it| it.parse().unwrap());
        assert_eq!(cause(vec![dns], 3000), BackendFailureCause::NotListening);
        let found = cause(vec![dns, other, local], 3000);
        assert_eq!(found, BackendFailureCause::ListensElsewhere(vec![local, other]));
    }
}
