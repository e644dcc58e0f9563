//! Installs and upgrades nodes over SSH: `swarm init ssh://`, `swarm node add`, `swarm backup restore`, `swarm upgrade` and
//! `swarm migrate`.
//!
//! ```text
//! survey ─▶ facts ─▶ plan (pure) ─▶ upload ─▶ port check ─▶ install ─▶ init, join, restore or restart
//! ```
//!
//! Nothing that runs on any host changes before all hosts have passed their checks and hold a verified program, except the
//! firewalls that the user has asked to open. `host.sh` contains everything that is executed on a host, and `session` calls its
//! functions.
//!
//! `init` and `join` are ordinary API requests over SSH.

mod add;
mod advertise;
mod connectivity;
mod contexts;
mod existing;
mod facts;
mod firewall;
mod first_manager;
mod init;
mod install;
mod manager_route;
mod migrate;
mod node_address;
mod plan;
mod port_check;
mod program;
mod restore;
mod session;
mod survey;
#[cfg(test)]
mod tests;
mod upgrade;
mod upgrade_plan;
mod upload;

use std::time::Duration;

use anyhow::{Context as _, bail};

pub use self::add::NodeAddRequest;
pub use self::advertise::AddressRequest;
pub use self::init::{InitRequest, PreparedHost, init_over_ssh};
pub use self::migrate::MigrateRequest;
pub use self::node_address::{NODE_PORT, NodeAddressOptions};
pub use self::program::{HostSetupOptions, NodeSetupOptions};
pub use self::restore::{ClusterBackup, RestoreHost};
pub use self::upgrade::UpgradeRequest;
use swarm_client::Client;
use swarm_client::address::SshTarget;
use swarm_client::reply::ApiNode;
use swarm_console::os::{self, MonotonicInstant};
use swarm_domain::labels::SSH;
use swarm_domain::node::{NodeSpec, Role};

/// The maximum number of hosts on which one step runs at a time.
const MAX_CONCURRENT_HOSTS: usize = 16;
/// The interval between two checks of a condition that a command waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a daemon may take to start, and a node to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// Parses the SSH address of a host that is installed or upgraded.
///
/// The address may come from a node's label, and `ssh` may substitute its parts into shell commands of the user's
/// configuration. The user and host names are therefore limited to characters without a meaning to a shell.
pub fn parse_host(text: &str) -> Result<SshTarget, String> {
    let Some(rest) = text.strip_prefix("ssh://") else {
        return Err("expected ssh://[USER@]HOST[:PORT], such as ssh://root@host-1".to_owned());
    };
    let target = SshTarget::parse(rest)?;
    let is_plain = |name: &str| {
        !name.starts_with('-')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-:@".contains(c))
    };
    if !is_plain(target.host()) || !target.user().is_none_or(is_plain) {
        return Err("user and host names may contain only letters, digits and . _ - : @".to_owned());
    }
    if target.socket().is_some() {
        return Err(
            "the address must not have a path; the socket is read from the host's settings file"
                .to_owned(),
        );
    }
    Ok(target)
}

/// Returns the SSH address in a node's label, or `None` if the node has no such label.
fn recorded_address(node: &ApiNode) -> Option<Result<SshTarget, String>> {
    node.spec.labels.get(SSH).map(|text| parse_host(text))
}

/// Records a node's SSH address in its label, and applies a further change to its spec in the same update.
async fn record_address(
    cluster: &Client,
    node: &str,
    target: &SshTarget,
    edit: impl Fn(&mut NodeSpec),
) -> anyhow::Result<()> {
    let update = async || {
        let mut node = cluster.inspect_node(node).await?;
        let before = node.spec.clone();
        node.spec.labels.insert(SSH.to_owned(), target.to_string());
        edit(&mut node.spec);
        if node.spec == before { Ok(()) } else { cluster.update_node(&node).await }
    };
    // A new node may not have reached this manager's copy of the state, and its first reports change its version.
    let updated = retry_until(Duration::from_secs(10), update).await;
    updated.with_context(|| format!("cannot update the node of {target}"))
}

/// Repeats an attempt until it succeeds. After the timeout, returns the error of the last attempt.
async fn retry_until<T>(
    timeout: Duration,
    attempt: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let started = MonotonicInstant::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < timeout => os::sleep(POLL_INTERVAL).await,
            outcome => return outcome,
        }
    }
}

/// Returns why the cluster does not regard a node as working in its role, or `None` if it does.
fn not_ready_reason(node: &ApiNode) -> Option<String> {
    let is_voting = node.manager_status.as_ref().is_some_and(|it| it.reachability == "reachable");
    let degraded = &node.description.machine.degraded;
    if node.status.state != "ready" {
        Some(format!("the node's status is {}", node.status.state))
    } else if !degraded.is_empty() {
        Some(format!("the node is degraded: {degraded}"))
    } else if node.spec.role == Role::Manager && !is_voting {
        Some("the manager has no vote, or the other managers cannot reach it".to_owned())
    } else {
        None
    }
}

/// Fails unless the cluster regards a node as working in its role.
async fn check_node_ready(cluster: &Client, node: &str) -> anyhow::Result<()> {
    not_ready_reason(&cluster.inspect_node(node).await?).map_or(Ok(()), |reason| bail!(reason))
}

/// Fails with a list of all obstacles, each of which begins with its host's name, if there are any.
fn refuse_obstacles(obstacles: &[String]) -> anyhow::Result<()> {
    let heading = match obstacles.len() {
        0 => return Ok(()),
        1 => "1 problem must be solved first".to_owned(),
        count => format!("{count} problems must be solved first"),
    };
    bail!("{heading}; nothing that runs was changed:\n  {}", obstacles.join("\n  "))
}
