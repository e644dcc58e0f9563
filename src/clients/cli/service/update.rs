//! `swarm service update`: edits the service's current spec and submits it with the version that was read.

mod absent;
mod lists;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use clap::Args;
use swarm_client::awaited_version::AwaitedVersion;
use swarm_client::engine_api::services::ServiceUpdateOptions;
use swarm_client::follow::AwaitedServiceChange;
use swarm_client::{image, is_not_found};
use swarm_domain::ServiceSpec;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::device_request::{DeviceKind, DeviceRequest};
use swarm_domain::container::resources::GenericResource;
use swarm_domain::container::{
    ConfigReference, ContainerSpec, FileTarget, Mount, SecretReference, Ulimit,
};
use swarm_domain::network::NetworkAttachmentSpec;
use swarm_domain::service::placement::Preference;
use swarm_domain::service::{PortConfig, Protocol, TaskTemplate};
use swarm_values::device::{DeviceArg, GpuRequests};
use swarm_values::files::SecretOrConfigRef;
use swarm_values::port::Ports;
use swarm_values::{UsageError, device, env, files, mount, number, placement, port};

use self::lists::{ListEditFlags, edit_list};
use super::canary::{self, CanaryAction};
use super::capacity::CapacityConfirmationFlags;
use super::flags::{ContainerCommandLine, CreateAndUpdateFlags, command_line};
use super::follow::{self, SubmitAndWaitFlags};
use super::references;
use super::route::RouteEditFlags;
use crate::command_context::CommandContext;

/// The arguments of `swarm service update`, which changes a service's spec.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service update --image nginx:1.27 web
  swarm service update --env-add LOG=debug --env-rm TRACE web
  swarm service update --update-order start-first --update-parallelism 2 --force web
  swarm service update --rollback web
  swarm service update --image example/web:2 --canary 10% web

Waits until the new tasks are running; Ctrl-C stops waiting but not the update. --image and --force
resolve the image tag to its current digest for all nodes. A flag without `-add` or `-rm`
replaces the previous value.")]
pub(crate) struct ServiceUpdateArgs {
    /// Service name or ID
    service: String,
    /// Service image tag
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Service command args, as one command line
    #[arg(long, value_name = "COMMAND", value_parser = command_line, allow_hyphen_values = true)]
    args: Option<ContainerCommandLine>,
    /// Force update even if no changes require it
    #[arg(long)]
    force: bool,
    /// Rollback to previous specification
    #[arg(long)]
    rollback: bool,
    /// Send a percentage of the route's clients to the new version (10%); then promote it with `done` or abort with
    /// `back`
    #[arg(long, value_name = "SHARE", value_parser = CanaryAction::parse, conflicts_with = "rollback")]
    canary: Option<CanaryAction>,
    #[command(flatten)]
    maps: KeyValueEditFlags,
    #[command(flatten)]
    lists: ListEditFlags,
    #[command(flatten)]
    objects: StructuredEntryEditFlags,
    #[command(flatten)]
    routes: RouteEditFlags,
    #[command(flatten)]
    shared: CreateAndUpdateFlags,
    #[command(flatten)]
    room: CapacityConfirmationFlags,
    #[command(flatten)]
    follow: SubmitAndWaitFlags,
}

/// The flags that add and remove key-value entries: labels, environment variables and sysctls.
#[derive(Args, Clone, Debug, Default)]
struct KeyValueEditFlags {
    /// Add or update a service label
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a label by its key
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Add or update a container label
    #[arg(long, value_name = "KEY=VALUE")]
    container_label_add: Vec<String>,
    /// Remove a container label by its key
    #[arg(long, value_name = "KEY")]
    container_label_rm: Vec<String>,
    /// Add or update an environment variable
    #[arg(long, value_name = "NAME=VALUE")]
    env_add: Vec<String>,
    /// Remove an environment variable
    #[arg(long, value_name = "NAME")]
    env_rm: Vec<String>,
    /// Add or update a sysctl option
    #[arg(long, value_name = "KEY=VALUE")]
    sysctl_add: Vec<String>,
    /// Remove a sysctl option
    #[arg(long, value_name = "KEY")]
    sysctl_rm: Vec<String>,
}

/// The flags that add and remove structured entries, such as mounts, ports, networks and secrets.
#[derive(Args, Clone, Debug, Default)]
struct StructuredEntryEditFlags {
    /// Add or update a mount on a service
    #[arg(long, value_name = "MOUNT", value_parser = mount::parse)]
    mount_add: Vec<Mount>,
    /// Remove a mount by its target path
    #[arg(long, value_name = "TARGET")]
    mount_rm: Vec<String>,
    /// Add or update a published port
    #[arg(long, value_name = "PORT", value_parser = port::parse)]
    publish_add: Vec<Ports>,
    /// Remove a published port by its target port or its published port
    #[arg(long, value_name = "PORT[/PROTOCOL]", value_parser = port::parse)]
    publish_rm: Vec<Ports>,
    /// Add a placement preference
    #[arg(long, value_name = "PREFERENCE", value_parser = placement::preference)]
    placement_pref_add: Vec<Preference>,
    /// Remove a placement preference
    #[arg(long, value_name = "PREFERENCE", value_parser = placement::preference)]
    placement_pref_rm: Vec<Preference>,
    /// Add a generic resource
    #[arg(long, value_name = "KIND=VALUE", value_parser = placement::generic)]
    generic_resource_add: Vec<GenericResource>,
    /// Remove a generic resource by its kind
    #[arg(long, value_name = "KIND")]
    generic_resource_rm: Vec<String>,
    /// Add a network (NAME, or name=NAME,alias=ALIAS)
    #[arg(long, value_name = "NETWORK", value_parser = placement::network)]
    network_add: Vec<NetworkAttachmentSpec>,
    /// Remove a network
    #[arg(long, value_name = "NETWORK")]
    network_rm: Vec<String>,
    /// Add or update a secret on a service
    #[arg(long, value_name = "SECRET", value_parser = files::parse)]
    secret_add: Vec<SecretOrConfigRef>,
    /// Remove a secret by its name
    #[arg(long, value_name = "SECRET")]
    secret_rm: Vec<String>,
    /// Add or update a config file on a service
    #[arg(long, value_name = "CONFIG", value_parser = files::parse_config)]
    config_add: Vec<SecretOrConfigRef>,
    /// Remove a configuration file by its name
    #[arg(long, value_name = "CONFIG")]
    config_rm: Vec<String>,
    /// Add or update a ulimit option
    #[arg(long, value_name = "LIMIT", value_parser = number::ulimit)]
    ulimit_add: Vec<Ulimit>,
    /// Remove a ulimit option
    #[arg(long, value_name = "NAME")]
    ulimit_rm: Vec<String>,
    /// Add or update a host device (/dev/ttyUSB0:/dev/modem:rw) or a CDI device (nvidia.com/gpu=0)
    #[arg(long, alias = "device", value_name = "DEVICE", value_parser = device::parse)]
    device_add: Vec<DeviceArg>,
    /// Remove a host device by its path on the host, or CDI devices by their name or kind
    #[arg(long, value_name = "DEVICE")]
    device_rm: Vec<String>,
    /// Replace the GPUs of each task: a number, 'all', or device=ID,ID; 0 removes them
    #[arg(long, value_name = "GPUS", value_parser = device::gpus)]
    gpus: Option<GpuRequests>,
}

impl ServiceUpdateArgs {
    /// Updates the service and waits until it converges.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let service = ctx.client.inspect_service(&self.service).await?;
        if let Some(step) = self.canary {
            // Further changes apply to the canary's version.
            let mut next = service.spec.clone();
            if let Some(canary) = canary::find(ctx, &next).await? {
                next = next.with_version_of(&canary.spec);
            }
            self.change(ctx, &mut next).await?;
            return canary::run(ctx, &service, &next, step, &self.follow).await;
        }
        let mut spec = service.spec.clone();
        if self.rollback {
            self.reject_edits_with_rollback(&spec)?;
        } else {
            self.change(ctx, &mut spec).await?;
        }
        let auth = self.follow.registry_auth(&spec).await?;
        let options =
            ServiceUpdateOptions { rollback: self.rollback, registry_auth: auth.as_deref() };
        let updated = ctx.client.update_service(&service, &spec, options).await?;
        for warning in updated.warnings.iter().flatten() {
            ctx.out.warn(warning)?;
        }
        ctx.out.changed(&self.service, format_args!("Updating service {}", self.service))?;
        let options = if self.rollback {
            AwaitedServiceChange::Rollback
        } else {
            AwaitedServiceChange::Update
        };
        let version = AwaitedVersion::updated(&service, &updated, options);
        follow::wait_for_convergence(ctx, version, &self.follow).await
    }

    /// Applies all flags of `swarm service update` to the service spec.
    async fn change(&self, ctx: &mut CommandContext, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        let network_ids = self.removed_network_ids(ctx).await?;
        for line in self.unmatched_removal_warnings(spec, &network_ids) {
            ctx.out.note(line)?;
        }
        self.edit(spec, &env::caller)?;
        let networks = &mut spec.task_template.networks;
        networks.retain(|network| network_ids.values().all(|id| *id != network.target));
        self.edit_references(ctx, &mut spec.task_template.container_spec).await?;
        if let Some(count) = self.shared.scale.replicas {
            // The warning is dropped, because the daemon's response to the update repeats it.
            let _warning = self.room.confirm(ctx, &self.service, count).await?;
        }
        self.resolve_image(ctx, spec).await
    }

    /// Applies the flags of `swarm service update` to the service spec, except those for secrets and configs, whose IDs
    /// must be looked up on the daemon.
    fn edit(&self, spec: &mut ServiceSpec, lookup: env::EnvLookup<'_>) -> anyhow::Result<()> {
        self.shared.apply(spec)?;
        self.maps.apply(spec, lookup)?;
        self.routes.apply(&mut spec.labels);
        self.lists.apply(&mut spec.task_template);
        self.objects.apply(spec)?;
        if let Some(image) = &self.image {
            let image = image::tagged(image);
            // An unchanged image name keeps its digest if the registry is unreachable.
            if self.follow.no_resolve_image || !image::has_resolved_image(spec, &image) {
                image::replace(spec, image);
            }
        }
        let task = &mut spec.task_template;
        if let Some(args) = &self.args {
            task.container_spec.args.clone_from(&args.0);
        }
        if self.force {
            task.force_update += 1;
        }
        Ok(())
    }

    async fn resolve_image(
        &self,
        ctx: &mut CommandContext,
        spec: &mut ServiceSpec,
    ) -> anyhow::Result<()> {
        let is_wanted = self.image.as_ref().map_or(self.force, |image| !image.contains('@'));
        if is_wanted && !self.follow.no_resolve_image {
            image::resolve(&mut ctx.session(), spec).await?;
        }
        Ok(())
    }

    /// Rejects flags that change the spec together with `--rollback`, which restores the previous spec unchanged.
    fn reject_edits_with_rollback(&self, spec: &ServiceSpec) -> anyhow::Result<()> {
        let mut edited = spec.clone();
        self.edit(&mut edited, &|_| None)?;
        let edits = &self.objects;
        let references = edits.secret_add.len()
            + edits.secret_rm.len()
            + edits.config_add.len()
            + edits.config_rm.len()
            + edits.network_rm.len();
        if edited != *spec || references > 0 {
            bail!(UsageError("other flags may not be combined with --rollback".to_owned()));
        }
        Ok(())
    }

    /// Returns a map from network name to ID for the existing networks given with `--network-rm`. Service specs refer to
    /// networks by ID.
    async fn removed_network_ids(
        &self,
        ctx: &CommandContext,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let mut ids = BTreeMap::new();
        for name in &self.objects.network_rm {
            match ctx.client.inspect_network(name).await {
                Ok(network) => drop(ids.insert(name.clone(), network.id)),
                Err(error) if is_not_found(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(ids)
    }

    async fn edit_references(
        &self,
        ctx: &CommandContext,
        container: &mut ContainerSpec,
    ) -> anyhow::Result<()> {
        let edits = &self.objects;
        container.secrets.retain(|known| !edits.secret_rm.contains(&known.secret_name));
        container.configs.retain(|known| !edits.config_rm.contains(&known.config_name));
        let secrets = references::secrets(&ctx.client, &edits.secret_add).await?;
        let configs = references::configs(&ctx.client, &edits.config_add).await?;
        let target_name = |file: &Option<FileTarget>| file.as_ref().map(|file| file.name.clone());
        container.secrets.retain(|known| {
            let same = |new: &SecretReference| {
                target_name(&new.file) == target_name(&known.file) && new.env == known.env
            };
            !secrets.iter().any(same)
        });
        container.configs.retain(|known| {
            let same = |new: &ConfigReference| target_name(&new.file) == target_name(&known.file);
            !configs.iter().any(same)
        });
        container.secrets.extend(secrets);
        container.configs.extend(configs);
        Ok(())
    }
}

impl KeyValueEditFlags {
    fn apply(&self, spec: &mut ServiceSpec, lookup: env::EnvLookup<'_>) -> anyhow::Result<()> {
        let container = &mut spec.task_template.container_spec;
        for (map, add, remove) in [
            (&mut spec.labels, &self.label_add, &self.label_rm),
            (&mut container.labels, &self.container_label_add, &self.container_label_rm),
            (&mut container.sysctls, &self.sysctl_add, &self.sysctl_rm),
        ] {
            map.retain(|key, _| !remove.contains(key));
            map.extend(env::pairs(add));
        }
        let added = self.env_add.iter().map(|flag| env::variable(flag, lookup));
        spec.edit_environment(&added.collect::<Result<Vec<_>, _>>()?, &self.env_rm);
        Ok(())
    }
}

impl StructuredEntryEditFlags {
    fn apply(&self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        let task = &mut spec.task_template;
        let container = &mut task.container_spec;
        let added: BTreeSet<&str> = self.mount_add.iter().map(|it| it.target.as_str()).collect();
        container.mounts.retain(|mount| {
            !self.mount_rm.contains(&mount.target) && !added.contains(mount.target.as_str())
        });
        container.mounts.extend(self.mount_add.iter().cloned());
        container.ulimits.retain(|limit| {
            !self.ulimit_rm.contains(&limit.name)
                && !self.ulimit_add.iter().any(|new| new.name == limit.name)
        });
        container.ulimits.extend(self.ulimit_add.iter().cloned());
        container.ulimits.dyn_sort_by(|a, b| a.name.cmp(&b.name));
        self.apply_devices(task);
        if !self.placement_pref_add.is_empty() || !self.placement_pref_rm.is_empty() {
            let preferences = &mut task.placement.get_or_insert_default().preferences;
            preferences.retain(|known| !self.placement_pref_rm.contains(known));
            preferences.extend(self.placement_pref_add.iter().cloned());
        }
        self.apply_generic(task);
        task.networks.retain(|network| !self.network_rm.contains(&network.target));
        edit_list(&mut task.networks, &self.network_add, &[]);
        self.apply_ports(spec)
    }

    fn apply_devices(&self, task: &mut TaskTemplate) {
        task.container_spec.devices.retain(|device| {
            let is_replaced = self.device_add.iter().any(
                |new| matches!(new, DeviceArg::Path(new) if new.path_in_container == device.path_in_container),
            );
            !self.device_rm.contains(&device.path_on_host) && !is_replaced
        });
        task.remove_device_requests(|it| self.device_rm.iter().any(|text| names_request(text, it)));
        if let Some(GpuRequests(requests)) = &self.gpus {
            task.remove_device_requests(|it| DeviceKind::any_gpu().includes(it.kind.as_str()));
            task.add_device_requests(requests.iter().cloned());
        }
        self.device_add.iter().cloned().for_each(|device| device.add_to(task));
    }

    fn apply_generic(&self, task: &mut TaskTemplate) {
        if self.generic_resource_add.is_empty() && self.generic_resource_rm.is_empty() {
            return;
        }
        let resources = task.resources.get_or_insert_default();
        let generic = &mut resources.reservations.get_or_insert_default().generic;
        generic.retain(|known| !self.generic_resource_rm.iter().any(|kind| kind == kind_of(known)));
        for new in &self.generic_resource_add {
            if matches!(new, GenericResource::Discrete { .. }) {
                generic.retain(|known| kind_of(known) != kind_of(new));
            }
            edit_list(generic, std::slice::from_ref(new), &[]);
        }
    }

    fn apply_ports(&self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        if self.publish_add.is_empty() && self.publish_rm.is_empty() {
            return Ok(());
        }
        let ports = &mut spec.endpoint_spec.get_or_insert_default().ports;
        let removed: Vec<&PortConfig> = self.publish_rm.iter().flat_map(|it| &it.0).collect();
        let before = ports.clone();
        ports.retain(|known| !removed.iter().any(|port| is_removed_port(known, port, &before)));
        for port in self.publish_add.iter().flat_map(|it| &it.0) {
            if ports.contains(port) {
                continue;
            }
            let key =
                |port: &PortConfig| -> (u16, Protocol) { (port.published_port, port.protocol) };
            let clash = port.published_port != 0
                && ports
                    .iter()
                    .any(|known| key(known) == key(port) && known.target_port != port.target_port);
            if clash {
                bail!(
                    "conflicting port mapping between {}:{}/{} and an existing port: remove it by \
                     --publish-rm first",
                    port.published_port,
                    port.target_port,
                    port.protocol.as_str()
                );
            }
            ports.retain(|known| key(known) != key(port) || port.published_port == 0);
            ports.push(port.clone());
        }
        Ok(())
    }
}

/// Whether `--publish-rm` matches a port: by the container's port as in Docker, or by the published port if no container port
/// matches.
fn is_removed_port(known: &PortConfig, removed: &PortConfig, all: &[PortConfig]) -> bool {
    let is_target = |known: &PortConfig| {
        let published =
            removed.published_port == 0 || removed.published_port == known.published_port;
        published && (removed.target_port, removed.protocol) == (known.target_port, known.protocol)
    };
    let is_published = removed.published_port == 0
        && (removed.target_port, removed.protocol) == (known.published_port, known.protocol);
    is_target(known) || is_published && !all.iter().any(is_target)
}

/// Whether a value of `--device-rm` is the CDI name or the kind of a device request.
fn names_request(text: &str, request: &DeviceRequest) -> bool {
    request.kind.as_str() == text || request.to_string() == text
}

fn kind_of(resource: &GenericResource) -> &str {
    match resource {
        GenericResource::Named { kind, .. } | GenericResource::Discrete { kind, .. } => kind,
    }
}

#[cfg(test)]
mod tests;
