//! The node's description for the managers, kept up to date: the engine, the machine, and why the
//! node is degraded.
//!
//! A node without an engine stays in the cluster: it reports the missing engine and accepts tasks once the engine
//! responds.

mod directories;
pub(crate) mod images;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::Format;
use swarm_domain::container::resources::Resources;
use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::node::{Description, Platform};
use swarm_domain::volume::ReportedVolume;
use swarm_domain::volume::fault::{VolumeFault, VolumeFaultReport};
use swarm_env::Env;
use swarm_runtime::{ENGINE_RULES_REMOVED, Runtime};
use tokio::sync::watch;

use super::channels::{CsiReport, DescriptionInputs, NetworkStatus, UnusableNetwork};

/// Interval at which the engine's description is refreshed, to find changes that cause no event (labels, plugins).
const REFRESH_INTERVAL: Duration = Duration::from_secs(20);
/// Retry interval while the engine does not respond.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const SHUTTING_DOWN: &str = "its host is shutting down";

/// Keeps this node's description, which the agent reports to the managers, up to date. The engine is queried only when
/// its connection changes and every `REFRESH_INTERVAL`, not on network changes: a query costs the engine as much as
/// starting a process or two.
pub(super) async fn run(
    env: Env,
    channels: Arc<DescriptionInputs>,
    runtime: Arc<dyn Runtime>,
    data_path_addr: Option<IpAddr>,
    nat_addr: Option<IpAddr>,
) {
    let (described, descriptions) = watch::channel(None);
    let query_engine = async {
        let mut connections = channels.tasks.engine.subscribe();
        let mut known = machine(&env);
        loop {
            let pause;
            (known, pause) = describe_engine(&*runtime, known).await;
            let description = with_host_details(&env, known.clone());
            described.send_replace(Some(Description { data_path_addr, nat_addr, ..description }));
            drop(env.clock.timeout(pause, connections.changed()).await);
        }
    };
    // An engine that hangs must not delay the rest of the description.
    tokio::select! {
        biased;
        () = query_engine => {}
        () = publish_changes(&channels, descriptions) => {}
    }
}

/// Returns the engine's description and the time until the next query. If the engine does not respond, the `known`
/// description stays: without the engine's labels, constraints would stop the node's tasks.
async fn describe_engine(runtime: &dyn Runtime, known: Description) -> (Description, Duration) {
    match runtime.describe().await {
        Ok(described) => (described, REFRESH_INTERVAL),
        Err(error) => {
            let degraded_kind = Some(DegradationKind::NoEngine);
            (Description { degraded: error.to_string(), degraded_kind, ..known }, RETRY_INTERVAL)
        }
    }
}

/// Publishes the engine's description together with what the agent knows, whenever either changes.
async fn publish_changes(
    channels: &DescriptionInputs,
    mut engine: watch::Receiver<Option<Description>>,
) {
    drop(engine.wait_for(Option::is_some).await);
    let mut networks = channels.network.status.subscribe();
    let (mut volumes, mut csi) =
        (channels.volumes.list.subscribe(), channels.reports.csi.subscribe());
    let (mut prefetches, mut local_addr) =
        (channels.reports.image_prefetches.subscribe(), channels.address.local.subscribe());
    let (mut node_problem, mut journal_error) =
        (channels.reports.node_problem.subscribe(), channels.tasks.journal_error.subscribe());
    let (mut images, mut connectivity) =
        (channels.reports.images.subscribe(), channels.network.connectivity.subscribe());
    let (mut image_volumes, mut alarms) =
        (channels.reports.image_volumes.subscribe(), channels.reports.alarms.subscribe());
    let mut leases = channels.fencing.volume_leases.subscribe();
    let mut shortage = channels.reports.shortage.subscribe();
    let mut volume_faults = channels.fencing.volume_faults.subscribe();
    loop {
        let Some(description) = engine.borrow_and_update().clone() else { return };
        let network = networks.borrow_and_update().clone();
        let (degraded_kind, degraded) = degradation(channels, &description, &network).unzip();
        let CsiReport { plugins, mounted } = csi.borrow_and_update().clone();
        let whole = Description {
            degraded: degraded.unwrap_or_default(),
            degraded_kind,
            csi_plugins: plugins.into_values().collect(),
            mounted_cluster_volumes: mounted,
            volume_leases: leases.borrow_and_update().report(),
            volume_faults: volume_faults.borrow_and_update().clone(),
            taken_ports: network.taken,
            shut: network.shut,
            unusable_networks: UnusableNetwork::reasons(&network.unusable),
            addresses: network.addresses,
            tunnel: network.tunnel,
            local_addr: *local_addr.borrow_and_update(),
            local_images: images.borrow_and_update().clone(),
            image_volumes: image_volumes.borrow_and_update().clone(),
            image_prefetches: Some(prefetches.borrow_and_update().clone()),
            alarms: alarms.borrow_and_update().clone(),
            connectivity: connectivity.borrow_and_update().clone(),
            ..with_volumes(&description, volumes.borrow_and_update().as_deref().cloned())
        };
        publish(channels, whole);
        tokio::select! {
            biased;
            changed = engine.changed() => if changed.is_err() { return },
            changed = networks.changed() => if changed.is_err() { return },
            changed = node_problem.changed() => if changed.is_err() { return },
            changed = shortage.changed() => if changed.is_err() { return },
            changed = volume_faults.changed() => if changed.is_err() { return },
            changed = volumes.changed() => if changed.is_err() { return },
            changed = journal_error.changed() => if changed.is_err() { return },
            changed = csi.changed() => if changed.is_err() { return },
            changed = images.changed() => if changed.is_err() { return },
            changed = image_volumes.changed() => if changed.is_err() { return },
            changed = prefetches.changed() => if changed.is_err() { return },
            changed = local_addr.changed() => if changed.is_err() { return },
            changed = leases.changed() => if changed.is_err() { return },
            changed = alarms.changed() => if changed.is_err() { return },
            changed = connectivity.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns the fault that the node reports. A shortage must not hide one that keeps all tasks from starting.
fn degradation(
    channels: &DescriptionInputs,
    engine: &Description,
    network: &NetworkStatus,
) -> Option<(DegradationKind, String)> {
    let unless_empty = |text: String| Some(text).filter(|it| !it.is_empty());
    let is_shutting_down = channels.fencing.volume_leases.borrow().is_host_shutting_down;
    let faults = [
        (
            engine.degradation().unwrap_or(DegradationKind::Unusable),
            unless_empty(engine.degraded.clone()),
        ),
        (DegradationKind::ShuttingDown, is_shutting_down.then(|| SHUTTING_DOWN.to_owned())),
        (DegradationKind::Unusable, channels.tasks.journal_error.borrow().clone()),
        (DegradationKind::Unusable, channels.reports.node_problem.borrow().clone()),
        (DegradationKind::Unusable, unless_empty(network.problem.clone())),
        (
            DegradationKind::Shortage,
            unless_empty(broken_disk_text(&channels.fencing.volume_faults.borrow())),
        ),
        (DegradationKind::Shortage, unless_empty(channels.reports.shortage.borrow().clone())),
        // The engine still starts containers in the networks that it has.
        (
            DegradationKind::Shortage,
            network.are_engine_rules_removed.then(|| ENGINE_RULES_REMOVED.to_owned()),
        ),
    ];
    faults.into_iter().find_map(|(kind, text)| Some((kind, text?)))
}

fn broken_disk_text(faults: &VolumeFaultReport) -> String {
    let text = |(volume, fault)| {
        format!(
            "the volume {volume} {}: check `dmesg`, and repair the disk",
            VolumeFault::Disk(fault)
        )
    };
    faults.broken_disk().map(text).unwrap_or_default()
}

fn publish(channels: &DescriptionInputs, description: Description) {
    channels.reports.description.send_if_modified(|known| {
        let changed = known.as_ref() != Some(&description);
        if changed {
            if !description.degraded.is_empty() {
                tracing::warn!(reason = description.degraded, "this node is degraded");
            }
            *known = Some(description);
        }
        changed
    });
}

/// Adds the volumes to a description, or says that they are not listed yet.
fn with_volumes(description: &Description, listed: Option<Vec<ReportedVolume>>) -> Description {
    let are_volumes_pending = listed.is_none();
    Description { volumes: listed.unwrap_or_default(), are_volumes_pending, ..description.clone() }
}

/// Adds the host name and the agent's version to the engine's description.
fn with_host_details(env: &Env, described: Description) -> Description {
    let hostname = env.machine.hostname().unwrap_or_else(|| described.hostname.clone());
    let agent_version = env!("CARGO_PKG_VERSION").to_owned();
    Description { hostname, agent_version, agent_format: Some(Format::NEWEST.0), ..described }
}

/// Builds the node description from the kernel's data alone, for use while the container engine is unavailable.
pub(super) fn machine(env: &Env) -> Description {
    let cpus = env.machine.cores();
    Description {
        hostname: env.machine.hostname().unwrap_or_default(),
        platform: Platform {
            architecture: std::env::consts::ARCH.to_owned(),
            os: std::env::consts::OS.to_owned(),
        },
        resources: Resources {
            nano_cpus: i64::try_from(cpus).unwrap_or(1).saturating_mul(1_000_000_000),
            memory_bytes: env.machine.memory_bytes().unwrap_or_default(),
            ..Resources::default()
        },
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        agent_format: Some(Format::NEWEST.0),
        ..Description::default()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn machine_without_engine_has_name_and_size() {
        let machine = super::machine(&swarm_env::Env::system());
        assert!(!machine.hostname.is_empty());
        assert!(machine.resources.nano_cpus >= 1_000_000_000);
        assert!(machine.resources.memory_bytes > 1 << 20);
    }
}
