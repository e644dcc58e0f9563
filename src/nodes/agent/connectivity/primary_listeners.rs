//! Finds the tasks of this node whose server listens only on the address of its host name, although the task has others.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::node::connectivity::{ConnectivityFailures, PrimaryListener};
use swarm_domain::{AssignmentSet, Task};
use swarm_env::{AsyncTaskScope, Env};

use crate::channels::ConnectivityInputs;

/// The delay after the start of a task, in which a quick server opens its port.
const START_DELAY: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn run(env: Env, channels: Arc<ConnectivityInputs>, scope: AsyncTaskScope) {
    let mut started = channels.tasks.started.subscribe();
    loop {
        env.clock.sleep(START_DELAY).await;
        started.borrow_and_update();
        let (set, mut found) = (Arc::clone(&channels.assignments.set.borrow()), Vec::new());
        let containers = channels.tasks.containers();
        for task in set.tasks().filter(|it| has_several_addresses(&set, it)) {
            let Some(container) = containers.get(&task.id) else { continue };
            let (pid, primary) = (container.pid, task.addresses[0].addr);
            // The process ID may be one of another namespace.
            let groups = env.machine.kernel_file(&format!("/proc/{pid}/cgroup"));
            if groups.is_some_and(|it| it.contains(&container.id)) {
                let listeners = scope.blocking(move || swarm_overlay::tcp_listeners(pid)).await;
                let port = port_only_at(primary, &listeners.unwrap_or_default());
                found.extend(port.map(|port| PrimaryListener { task: task.id, port }));
            }
        }
        found.truncate(ConnectivityFailures::MAX_BACKENDS);
        channels.network.connectivity.send_if_modified(|known| {
            let is_new = known.primary_listeners != found;
            known.primary_listeners = found;
            is_new
        });
        if env.clock.timeout(INTERVAL, started.changed()).await.is_ok_and(|it| it.is_err()) {
            return;
        }
    }
}

fn has_several_addresses(set: &AssignmentSet, task: &Task) -> bool {
    match task.addresses.as_slice() {
        [] => false,
        [only] => set.networks().any(|it| it.id == only.network && it.ipv6.is_some()),
        [_, _, ..] => true,
    }
}

/// Returns the lowest port on which `primary` is the only address with a listener, apart from loopback.
fn port_only_at(primary: IpAddr, listeners: &[SocketAddr]) -> Option<u16> {
    let (own, others): (Vec<&SocketAddr>, Vec<&SocketAddr>) =
        listeners.iter().filter(|it| !it.ip().is_loopback()).partition(|it| it.ip() == primary);
    let others: BTreeSet<u16> = others.iter().map(|it| it.port()).collect();
    own.iter().map(|it| it.port()).filter(|port| !others.contains(port)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_counts_only_if_no_other_address_of_the_task_has_it() {
        for (listeners, expected) in [
            ("10.0.0.2:3000 127.0.0.11:41000", Some(3000)),
            ("10.0.0.2:3000 127.0.0.1:3000 0.0.0.0:80", Some(3000)),
            ("10.0.0.2:3000 10.0.1.2:3000", None),
            ("0.0.0.0:3000", None),
            ("10.0.1.2:3000", None),
        ] {
            let parsed = Vec::from_iter(listeners.split(' ').map(|it| it.parse().unwrap()));
            assert_eq!(port_only_at([10, 0, 0, 2].into(), &parsed), expected, "{listeners}");
        }
    }
}
