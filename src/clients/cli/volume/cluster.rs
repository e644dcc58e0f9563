//! The parts of `swarm volume` that create, update and snapshot cluster volumes.

pub(super) mod class;
pub(super) mod flags;
pub(super) mod list;

use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use swarm_api_types::cluster_volumes::{ClusterVolumeAdoptionRequest, ClusterVolumeDetails};
use swarm_api_types::volumes::VolumeCreateRequest;
use swarm_client::Client;
use swarm_client::observer::SLOW_STEP;
use swarm_domain::cluster_volume::csi::CsiError;
use swarm_domain::cluster_volume::spec::{ClusterVolumeSpec, VolumeAvailability};
use swarm_domain::cluster_volume::{SnapshotReference, plugin_name};

use self::flags::ClusterVolumeFlags;
use crate::command_context::CommandContext;
use crate::os;

/// How long a command waits for a plugin to create a volume or a snapshot.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of `swarm volume update`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeUpdateArgs {
    /// Cluster volume
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// Whether tasks may use the volume: active, pause or drain
    #[arg(long, value_name = "AVAILABILITY")]
    availability: VolumeAvailability,
}

/// The progress of a plugin's work on a new volume or snapshot.
enum Progress {
    Done,
    /// Someone has removed the subject of the work.
    Removed,
    /// The work is not done, and the last attempt may have failed.
    Pending(Option<CsiError>),
}

/// Polls a volume until the plugin's work on `subject` is done. Returns the plugin's error if it has refused the work.
async fn wait_for_plugin(
    ctx: &mut CommandContext,
    name: &str,
    subject: &str,
    progress: impl Fn(ClusterVolumeDetails) -> Progress,
) -> anyhow::Result<Option<CsiError>> {
    let (started, mut reported, mut is_announced) = (os::MonotonicInstant::now(), None, false);
    let mut first_id = None;
    loop {
        let volume = ctx.client.find_cluster_volume(name).await?.filter(|it| {
            let id = &it.cluster_volume.id;
            *first_id.get_or_insert_with(|| id.clone()) == *id
        });
        let volume = volume.with_context(|| format!("cluster volume {name} was removed"))?;
        match progress(volume.cluster_volume) {
            Progress::Done => return Ok(None),
            Progress::Removed => bail!("superseded by another change: {subject} was removed"),
            Progress::Pending(Some(error)) if error.is_definite() => return Ok(Some(error)),
            Progress::Pending(Some(error)) if reported.as_ref() != Some(&error) => {
                ctx.out.note(format_args!("{error}: retrying"))?;
                reported = Some(error);
            }
            Progress::Pending(None) if !is_announced && started.elapsed() > SLOW_STEP => {
                ctx.out.note("Waiting for the CSI plugin...")?;
                is_announced = true;
            }
            Progress::Pending(_) => {}
        }
        if started.elapsed() > PLUGIN_TIMEOUT {
            bail!(
                "the plugin has not finished, and the cluster keeps trying: see `swarm volume ls --cluster`, or \
                 cancel with `swarm volume rm {subject}`"
            );
        }
        os::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a driver is a CSI plugin of any node. A caller who may not list nodes gets no for an answer.
pub(super) async fn is_csi_plugin(client: &Client, driver: &str) -> bool {
    let driver = plugin_name::normalize(driver);
    driver != "local"
        && client.csi_plugin_names().await.is_ok_and(|it| it.iter().any(|it| it == driver))
}

/// Creates a cluster volume, and waits for the plugin. A volume that the plugin refuses is removed again.
pub(super) async fn create(
    ctx: &mut CommandContext,
    name: &str,
    request: VolumeCreateRequest,
    flags: &ClusterVolumeFlags,
) -> anyhow::Result<()> {
    if request.node.is_some() {
        bail!(
            "a cluster volume is not created on a node: omit the node, or use --topology-required"
        );
    }
    let spec = ClusterVolumeSpec {
        name: name.to_owned(),
        driver: Some(request.driver).filter(|it| it != "local").unwrap_or_default(),
        driver_opts: request.driver_opts,
        labels: request.labels,
        options: flags.options(),
        from_snapshot: flags.from_snapshot.clone(),
        storage_class: flags.class.clone().unwrap_or_default(),
        writable_group: None,
    };
    if spec.driver.is_empty() && spec.from_snapshot.is_none() && flags.class.is_none() {
        bail!("a cluster volume needs a CSI plugin: name one with --driver or --class");
    }
    if let Some(info) = flags.adopted_volume() {
        let skip_validation = flags.skip_validation;
        return adopt(ctx, &ClusterVolumeAdoptionRequest { spec, info, skip_validation }).await;
    }
    ctx.client.create_cluster_volume(&spec).await?;
    let progress = |it: ClusterVolumeDetails| match it.info {
        Some(_) => Progress::Done,
        None => Progress::Pending(it.creation_error),
    };
    if let Some(error) = wait_for_plugin(ctx, name, name, progress).await? {
        if let Err(other) = ctx.client.remove_cluster_volume(name).await {
            ctx.out.note(format_args!("{other}"))?;
        }
        bail!("cannot create cluster volume {name}: {error}");
    }
    Ok(ctx.out.changed(name, format_args!("Created cluster volume {name}"))?)
}

async fn adopt(
    ctx: &mut CommandContext,
    request: &ClusterVolumeAdoptionRequest,
) -> anyhow::Result<()> {
    let name = request.spec.name.as_str();
    let adoption = ctx.client.adopt_cluster_volume(request, None).await?;
    ctx.out.line(name)?;
    if !adoption.validated && !request.skip_validation {
        ctx.out.note("WARNING: the plugin has not confirmed the volume: a wrong ID shows only when a task mounts it")?;
    }
    Ok(ctx.out.note(format_args!(
        "Removing the volume deletes its data. To undo only the adoption, run `swarm volume rm --keep-data {name}`"
    ))?)
}

/// Takes a snapshot of a cluster volume, and waits until it is ready. A snapshot that the plugin refuses is removed again.
pub(super) async fn snapshot(
    ctx: &mut CommandContext,
    reference: &SnapshotReference,
) -> anyhow::Result<()> {
    ctx.client.create_volume_snapshot(reference).await?;
    let progress = |volume: ClusterVolumeDetails| match volume
        .snapshots
        .into_iter()
        .find(|it| it.name == reference.snapshot)
    {
        Some(it) if it.ready => Progress::Done,
        Some(it) => Progress::Pending(it.creation_error),
        None => Progress::Removed,
    };
    if let Some(error) =
        wait_for_plugin(ctx, &reference.volume, &reference.to_string(), progress).await?
    {
        if let Err(other) = ctx.client.remove_volume_snapshot(reference).await {
            ctx.out.note(format_args!("{other}"))?;
        }
        bail!("cannot take the snapshot {reference}: {error}");
    }
    Ok(ctx.out.changed(&reference.to_string(), format_args!("Created snapshot {reference}"))?)
}

pub(super) async fn update(
    ctx: &mut CommandContext,
    args: &VolumeUpdateArgs,
) -> anyhow::Result<()> {
    ctx.client.set_cluster_volume_availability(&args.volume, args.availability).await?;
    Ok(ctx
        .out
        .changed(args.volume.as_str(), format_args!("Updated cluster volume {}", args.volume))?)
}
