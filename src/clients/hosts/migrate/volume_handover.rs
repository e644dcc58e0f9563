//! Passes cluster volumes from one cluster to the other. Neither knows the other's attachments, so a volume is unmounted and
//! detached everywhere before the next cluster may use it. No step creates or deletes a volume.
//!
//! Docker Swarm does not unstage a volume that it has staged, and releases nothing when its nodes leave. So the migration
//! calls the plugins itself.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;
use swarm_api_types::cluster_volumes::ClusterVolumeAdoptionRequest;
use swarm_client::Client;
use swarm_client::docker_swarm::csi::CsiConnection;
use swarm_client::filters::FilterArgs;
use swarm_console::command_context::OutputStreams;
use swarm_domain::Labels;
use swarm_domain::cluster_volume::csi::CSI_REQUEST_TIMEOUT;
use swarm_domain::cluster_volume::plugin_name::normalize;
use swarm_domain::cluster_volume::spec::VolumeAvailability;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::text::base64;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::cluster_volumes::{MigratedVolume, attached_nodes, has_running_task, id_of};
use super::either_cluster::{UPDATE_TIMEOUT, wait_for_no_problems};
use super::plan::ClusterDefinition;
use super::record::MigrationRecord;
use crate::retry_until;
use crate::survey::SurveyedHost;

/// How long Docker Swarm gets to detach the volumes of stopped tasks, before the migration does so.
const DOCKER_DETACH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the nodes of the new cluster may take to report their plugins.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of volumes that are detached at a time. Each takes one of the ten sessions that sshd allows by default.
const MAX_CONCURRENT_DETACHES: usize = 4;

/// Drains the volumes that Docker Swarm regards as attached, although no running task uses them. Only that takes a volume from a
/// task that waits for its restart delay. Fails while there are any.
async fn drain_unused(engine: &Client, record: &MigrationRecord) -> anyhow::Result<()> {
    let mut volumes = engine.list_engine_volumes().await?;
    volumes.retain(|it| {
        record.cluster_volumes.contains_key(id_of(it)) && attached_nodes(it).next().is_some()
    });
    // An engine that has left lists no cluster volumes, and refuses to list tasks.
    if volumes.is_empty() {
        return Ok(());
    }
    let tasks = engine.list_tasks(&FilterArgs::default()).await?;
    volumes.retain(|it| !has_running_task(it, &tasks));
    for volume in &volumes {
        engine.set_engine_volume_availability(volume, VolumeAvailability::Drain).await?;
    }
    ensure!(volumes.is_empty());
    Ok(())
}

/// Lets Docker Swarm detach the volumes of its stopped tasks. With an attachment in its saved state, it would later mount
/// a volume that is not attached.
pub(super) async fn wait_for_docker_swarm(hosts: &ClusterHosts) -> anyhow::Result<()> {
    if hosts.record.cluster_volumes.is_empty() {
        return Ok(());
    }
    let engine = hosts.first_manager()?.1.session.engine_client();
    let check = async || {
        drain_unused(&engine, &hosts.record).await?;
        ensure!(engine.list_engine_volumes().await?.iter().flat_map(attached_nodes).count() == 0);
        Ok(())
    };
    retry_until(DOCKER_DETACH_TIMEOUT, check).await.ok();
    // A scheduler keeps the availability that it finds at its start.
    restore_availability(&engine, &hosts.record).await
}

/// Unmounts and detaches what Docker Swarm has left. This must not run once the new cluster exists, whose tasks would lose their
/// volumes.
pub(super) async fn release(
    hosts: &ClusterHosts,
    definition: &ClusterDefinition,
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let volumes = &definition.cluster_volumes;
    if volumes.is_empty() {
        return Ok(());
    }
    out.line("Detaching the cluster volumes")?;
    let unmounted = on_each(hosts.members(), async |node, host| {
        let mounted = host.session.call(&["list_csi_mounts"]).await?;
        let is_here = |it: &&MigratedVolume| {
            it.attachments.contains_key(&node.id) || mounted.lines().any(|id| id == it.id)
        };
        for volume in volumes.iter().filter(is_here) {
            let unmount = async |plugin: &CsiConnection| {
                plugin.unmount(&volume.info.volume_id, &volume.id).await
            };
            call_plugin(&[host], volume, unmount).await?;
        }
        Ok(())
    });
    unmounted.await?;
    let managers: Vec<_> = hosts.managers().map(|(_, host)| host).collect();
    let detach = async |volume: &MigratedVolume| {
        for node in volume.attachments.values() {
            let detach = async |plugin: &CsiConnection| {
                plugin.detach(&volume.info.volume_id, node, secrets_of(volume, definition)).await
            };
            call_plugin(&managers, volume, detach).await?;
        }
        anyhow::Ok(())
    };
    stream::iter(volumes).map(detach).buffer_unordered(MAX_CONCURRENT_DETACHES).try_collect().await
}

fn secrets_of(volume: &MigratedVolume, definition: &ClusterDefinition) -> Labels {
    let values = volume.spec.options.secrets.iter().filter_map(|used| {
        let secret = definition.secrets.iter().find(|it| it.name == used.secret)?;
        let value = base64::decode(secret.extra.get("Data")?.as_str()?).ok()?;
        Some((used.key.clone(), String::from_utf8(value).ok()?))
    });
    values.collect_map()
}

/// Repeats a call to a volume's plugin, on the first of some hosts that has it, until it succeeds.
async fn call_plugin(
    hosts: &[&SurveyedHost],
    volume: &MigratedVolume,
    call: impl AsyncFn(&CsiConnection) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let driver = volume.spec.driver.as_str();
    let socket = |plugin: &Value| {
        let (id, name) =
            (plugin["Id"].as_str()?, plugin["Config"]["Interface"]["Socket"].as_str()?);
        (plugin["Enabled"] == true && normalize(plugin["Name"].as_str()?) == driver)
            .then(|| format!("/run/docker/plugins/{id}/{name}"))
    };
    let attempt = async || {
        for host in hosts {
            let plugins = host.session.engine_client().list_engine_plugins().await?;
            if let Some(socket) = plugins.iter().find_map(socket) {
                let words = ["serve_socket", &host.facts.installation.program, &socket];
                let (_ssh, stream) = host.session.connect(&words).await?;
                return call(&CsiConnection::open(stream).await?).await;
            }
        }
        bail!("the plugin {driver} is not enabled: enable it")
    };
    let result = retry_until(CSI_REQUEST_TIMEOUT, attempt).await;
    result.with_context(|| format!("cannot release the cluster volume {}", volume.spec.name))
}

/// Records the volumes in the new cluster, which has their secrets.
pub(super) async fn adopt(
    cluster: &Client,
    hosts: &ClusterHosts,
    volumes: &[MigratedVolume],
) -> anyhow::Result<()> {
    if volumes.is_empty() {
        return Ok(());
    }
    for MigratedVolume { id, spec, info, .. } in volumes {
        if cluster.find_cluster_volume(id).await?.is_some() {
            continue;
        }
        let request = ClusterVolumeAdoptionRequest {
            spec: spec.clone(),
            info: info.clone(),
            skip_validation: true,
        };
        let adopted = cluster.adopt_cluster_volume(&request, Some(id)).await;
        adopted.with_context(|| format!("cluster volume {}", spec.name))?;
    }
    let has_plugins = async || {
        for node in cluster.list_nodes(&FilterArgs::default()).await? {
            let machine = node.description.machine;
            let was_here = |volume: &&MigratedVolume| {
                hosts.members().any(|(it, _)| {
                    it.hostname == machine.hostname && volume.attachments.contains_key(&it.id)
                })
            };
            for volume in volumes.iter().filter(was_here) {
                let mut working = machine.csi_plugins.iter().filter(|it| it.error.is_none());
                ensure!(working.any(|it| it.plugin_name == volume.spec.driver));
            }
        }
        Ok(())
    };
    // Without its plugin, a replica starts on another node, or the final check names it.
    retry_until(PLUGIN_TIMEOUT, has_plugins).await.ok();
    Ok(())
}

/// Makes the new cluster stop the tasks of all its cluster volumes, and waits until it has detached them.
pub(super) async fn drain(hosts: &mut ClusterHosts, out: &mut OutputStreams) -> anyhow::Result<()> {
    let manager = hosts.managers().find(|(_, it)| it.facts.installation.has_membership_record);
    let Some((_, manager)) = manager.filter(|_| hosts.record.needs_volume_drain) else {
        return Ok(());
    };
    out.line("Detaching the cluster volumes")?;
    let cluster = &manager.client;
    let check = async || {
        let mut problems = Vec::new();
        for volume in cluster.list_cluster_volumes().await? {
            let (name, details) = (volume.name, volume.cluster_volume);
            if details.spec.availability != VolumeAvailability::Drain {
                cluster.set_cluster_volume_availability(&name, VolumeAvailability::Drain).await?;
                problems.push(format!("cluster volume {name} is not drained"));
            } else if let Some(status) = details.publish_status.first() {
                problems.push(format!("cluster volume {name} is attached to {}", status.hostname));
                problems.extend(details.problems);
            }
        }
        Ok(problems)
    };
    let timeout = CSI_REQUEST_TIMEOUT.saturating_add(hosts.record.stop_time);
    swarm_client::combine_failures(&wait_for_no_problems(timeout, out, check).await?)?;
    hosts.record.needs_volume_drain = false;
    hosts.save().await
}

/// Makes a restored Docker Swarm drop the attachments that it had not released in time before the migration.
pub(super) async fn reset_attachments(
    engine: &Client,
    record: &MigrationRecord,
) -> anyhow::Result<()> {
    if record.cluster_volumes.is_empty() {
        return Ok(());
    }
    // One volume must not keep all services down. The final check names those that do not start.
    retry_until(CSI_REQUEST_TIMEOUT, async || drain_unused(engine, record).await).await.ok();
    restore_availability(engine, record).await
}

async fn restore_availability(engine: &Client, record: &MigrationRecord) -> anyhow::Result<()> {
    let restore = async || {
        for volume in engine.list_engine_volumes().await? {
            if let Some(availability) = record.cluster_volumes.get(id_of(&volume)) {
                engine.set_engine_volume_availability(&volume, *availability).await?;
            }
        }
        Ok(())
    };
    retry_until(UPDATE_TIMEOUT, restore).await.context("cannot update the cluster volumes")
}
