//! Active health checks for the tasks of pools that define one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::Request;
use http::header::HOST;
use swarm_domain::route::{BackendScheme, PoolHealthCheck};
use swarm_env::Instant;

use super::body::RequestBody;
use super::connect::{self, BackendConnection, ConnectOptions};
use super::headers::HttpVersion;
use super::pools::Backend;
use super::worker::WorkerThreadState;

/// The interval between health checks of an unhealthy task. It is short because the task may still be starting.
const UNHEALTHY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the reverse proxy looks for backend health checks that are due.
const SCHEDULER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the health checks for as long as the process lives.
pub(super) async fn run_health_checks(worker: Arc<WorkerThreadState>) {
    let mut changes = worker.shared.changed.subscribe();
    // The time of each task's next check, by task id and address.
    let mut due: BTreeMap<(String, SocketAddr), Instant> = BTreeMap::new();
    loop {
        let now = worker.clock.instant();
        let snapshot = worker.shared.snapshot.load_full();
        let mut next = BTreeMap::new();
        for backend_pool in snapshot.backend_pools.values() {
            let Some(check) = &backend_pool.pool.check else { continue };
            for (task, _) in &backend_pool.members {
                let key = (task.task.clone(), task.addr);
                let at = due.get(&key).copied().unwrap_or(now);
                if at > now {
                    next.insert(key, at);
                    continue;
                }
                let interval = Duration::from_secs(check.interval.max(1).into());
                next.insert(
                    key,
                    now.after(if task.is_healthy.load(Ordering::Relaxed) {
                        interval
                    } else {
                        interval.min(UNHEALTHY_CHECK_INTERVAL)
                    }),
                );
                let (worker, task, check, scheme) = (
                    Arc::clone(&worker),
                    Arc::clone(task),
                    check.clone(),
                    backend_pool.pool.scheme,
                );
                let scope = worker.scope.clone();
                scope.spawn("check", async move {
                    let limit = Duration::from_secs(check.timeout.max(1).into());
                    let probe = probe_task(&worker, &task, &check, scheme);
                    let passes = worker.clock.timeout(limit, probe).await == Ok(Some(true));
                    if task.is_healthy.swap(passes, Ordering::Relaxed) != passes {
                        worker.shared.changed.send_replace(());
                    }
                });
            }
        }
        due = next;
        if due.is_empty() {
            drop(changes.changed().await);
        } else {
            drop(worker.clock.timeout(SCHEDULER_POLL_INTERVAL, changes.changed()).await);
        }
    }
}

/// Whether a task responds with a status that the check accepts; `None` if it does not respond.
async fn probe_task(
    worker: &WorkerThreadState,
    task: &Backend,
    check: &PoolHealthCheck,
    pool_scheme: BackendScheme,
) -> Option<bool> {
    let scheme = check.scheme.unwrap_or(pool_scheme);
    let addr = SocketAddr::new(task.addr.ip(), check.port.unwrap_or_else(|| task.addr.port()));
    let http_version =
        if scheme == BackendScheme::H2c { HttpVersion::Http2 } else { HttpVersion::Http1 };
    let options = ConnectOptions { scheme, http_version, proxy_header: None };
    let connection = connect::open(worker, addr, options).await.ok()?;
    let host = check.host.clone().unwrap_or_else(|| addr.to_string());
    let request = Request::builder().method(check.method.as_str());
    let request = check.headers.iter().fold(request, |it, (name, value)| it.header(name, value));
    let response = match connection {
        BackendConnection::Http1(mut connection) => {
            let request = request.uri(&check.path).header(HOST, host);
            connection.sender.send_request(request.body(RequestBody::NONE).ok()?).await
        }
        BackendConnection::Http2(mut connection) => {
            let request = request.uri(format!("http://{host}{}", check.path));
            connection.send_request(request.body(RequestBody::NONE).ok()?).await
        }
    };
    response.ok().map(|it| check.accepts(it.status().as_u16()))
}
