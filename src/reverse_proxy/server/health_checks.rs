//! Active health checks for the tasks of pools that define one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::header::HOST;
use http::{HeaderValue, Request};

use super::body::RequestBody;
use super::client_connection::HttpVersion;
use super::connect::{self, BackendConnection};
use super::pools::Backend;
use super::worker::Worker;
use crate::domain::route::{BackendScheme, PoolHealthCheck};
use crate::env::Instant;

/// The interval between health checks of an unhealthy task. It is short because the task may still be starting.
const UNHEALTHY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the scheduler looks for checks that are due.
const SCHEDULER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the health checks for as long as the process lives.
pub(super) async fn run_health_checks(worker: Arc<Worker>) {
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

/// Whether a task responds with a status from 200 to 399; `None` if it does not respond.
async fn probe_task(
    worker: &Arc<Worker>,
    task: &Backend,
    check: &PoolHealthCheck,
    scheme: BackendScheme,
) -> Option<bool> {
    let http_version =
        if scheme == BackendScheme::H2c { HttpVersion::Http2 } else { HttpVersion::Http1 };
    let (connection, _) =
        connect::get_or_connect(worker, task, scheme, http_version, None).await.ok()?;
    let mut request = Request::get(&check.path).body(RequestBody::NONE).ok()?;
    let host = task.addr.to_string();
    let response = match connection {
        BackendConnection::Http1(mut connection) => {
            request.headers_mut().insert(HOST, HeaderValue::from_str(&host).ok()?);
            connection.sender.send_request(request).await
        }
        BackendConnection::Http2(mut connection) => {
            *request.uri_mut() = format!("http://{host}{}", check.path).parse().ok()?;
            connection.send_request(request).await
        }
    };
    response.ok().map(|it| it.status().is_success() || it.status().is_redirection())
}
