//! `swarm service create`: builds a service spec from the flags and creates the service.

use anyhow::{Context, bail};
use clap::Args;
use swarm_client::awaited_version::AwaitedVersion;
use swarm_client::image::{self, tagged};
use swarm_client::observer::{note_if_slow, slow_creation_note};
use swarm_client::{Client, reply};
use swarm_domain::ServiceSpec;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::resources::GenericResource;
use swarm_domain::container::{DnsConfig, Mount, Ulimit};
use swarm_domain::network::NetworkAttachmentSpec;
use swarm_domain::service::placement::{Placement, Preference};
use swarm_domain::service::{EndpointMode, EndpointSpec, Mode};
use swarm_values::device::{DeviceArg, GpuRequests};
use swarm_values::files::SecretOrConfigRef;
use swarm_values::port::Ports;
use swarm_values::{UsageError, device, env, files, mount, number, placement, port};

use super::flags::CreateAndUpdateFlags;
use super::follow::{self, SubmitAndWaitFlags};
use super::references;
use super::route::RouteFlags;
use crate::command_context::CommandContext;

/// The arguments of `swarm service create`, which creates a service.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service create --name web --replicas 3 nginx
  swarm service create --name web --publish 8080:80 --network front nginx
  swarm service create --name shop --route shop.example.com --route-port 3000 example/shop
  swarm service create --name db --mount source=data,target=/var/lib/data \\
      --constraint node.labels.disk==ssd --secret db_password postgres
  swarm service create --name ping --mode global busybox ping 10.0.0.1
  swarm service create --name resize --mode replicated-job --replicas 20 --max-concurrent 5 resizer
  swarm service create --name backup --schedule '30 2 * * *' --timezone Europe/Berlin example/backup

Options go before the image; everything after it is the container's command. Waits until the tasks
are running; Ctrl-C stops waiting but leaves the service running. The image tag is resolved to a
digest in the registry, so all nodes run the same image.")]
pub(crate) struct ServiceCreateArgs {
    /// Image, followed by the command to run in the containers
    // The image and its arguments are one list, so that options after the image belong to the container.
    #[arg(value_names = ["IMAGE", "COMMAND"], required = true, trailing_var_arg = true)]
    words: Vec<String>,
    /// Service name
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    name: String,
    /// Service mode: replicated, global, replicated-job or global-job (jobs run to completion)
    #[arg(long, value_name = "MODE", default_value = "replicated")]
    mode: String,
    #[command(flatten)]
    lists: RepeatableServiceCreateFlags,
    #[command(flatten)]
    routes: RouteFlags,
    #[command(flatten)]
    shared: CreateAndUpdateFlags,
    #[command(flatten)]
    follow: SubmitAndWaitFlags,
}

/// The repeatable flags of `swarm service create`.
#[derive(Args, Clone, Debug)]
struct RepeatableServiceCreateFlags {
    /// Service labels
    #[arg(short, long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Container labels
    #[arg(long = "container-label", value_name = "KEY=VALUE")]
    container_labels: Vec<String>,
    /// Set environment variables (NAME=value, or NAME to copy the value from your environment)
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Read in a file of environment variables
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Attach a filesystem mount to the service (type=volume,source=data,target=/data)
    #[arg(long = "mount", value_name = "MOUNT", value_parser = mount::parse)]
    mounts: Vec<Mount>,
    /// Publish a port on every node (8080:80), or only on the tasks' nodes (mode=host,target=80,published=8080)
    #[arg(short, long = "publish", value_name = "PORT", value_parser = port::parse)]
    ports: Vec<Ports>,
    /// Placement constraints, such as node.labels.zone==a
    #[arg(long = "constraint", value_name = "EXPRESSION")]
    constraints: Vec<String>,
    /// Add a placement preference, such as spread=node.labels.zone
    #[arg(long = "placement-pref", value_name = "PREFERENCE", value_parser = placement::preference)]
    preferences: Vec<Preference>,
    /// User defined resources, such as gpu=1
    #[arg(long = "generic-resource", value_name = "KIND=VALUE", value_parser = placement::generic)]
    generic: Vec<GenericResource>,
    /// Network attachments (NAME, or name=NAME,alias=ALIAS)
    #[arg(long = "network", value_name = "NETWORK", value_parser = placement::network)]
    networks: Vec<NetworkAttachmentSpec>,
    /// Specify secrets to expose to the service
    #[arg(long = "secret", value_name = "SECRET", value_parser = files::parse)]
    secrets: Vec<SecretOrConfigRef>,
    /// Specify configurations to expose to the service
    #[arg(long = "config", value_name = "CONFIG", value_parser = files::parse_config)]
    configs: Vec<SecretOrConfigRef>,
    /// Set one or more custom host-to-IP mappings (host:ip)
    #[arg(long = "host", value_name = "HOST:IP", value_parser = env::host_entry)]
    hosts: Vec<String>,
    /// Set custom DNS servers
    #[arg(long = "dns", value_name = "IP")]
    dns: Vec<std::net::IpAddr>,
    /// Set DNS options
    #[arg(long, value_name = "OPTION")]
    dns_option: Vec<String>,
    /// Set custom DNS search domains
    #[arg(long, value_name = "DOMAIN")]
    dns_search: Vec<String>,
    /// Set one or more supplementary user groups for the container
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Sysctl options
    #[arg(long = "sysctl", value_name = "KEY=VALUE")]
    sysctls: Vec<String>,
    /// Ulimit options, such as nofile=1024:2048
    #[arg(long = "ulimit", value_name = "LIMIT", value_parser = number::ulimit)]
    ulimits: Vec<Ulimit>,
    /// Add a host device (/dev/ttyUSB0:/dev/modem:rw) or a CDI device (nvidia.com/gpu=0)
    #[arg(long = "device", value_name = "DEVICE", value_parser = device::parse)]
    devices: Vec<DeviceArg>,
    /// GPUs for each task: a number, 'all', or device=ID,ID
    #[arg(long, value_name = "GPUS", value_parser = device::gpus)]
    gpus: Option<GpuRequests>,
}

impl ServiceCreateArgs {
    /// Creates the service and waits until it runs.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let mut spec = self.spec(&env::caller)?;
        let container = &mut spec.task_template.container_spec;
        container.secrets = references::secrets(&ctx.client, &self.lists.secrets).await?;
        container.configs = references::configs(&ctx.client, &self.lists.configs).await?;
        if !self.follow.no_resolve_image && !spec.task_template.container_spec.image.contains('@') {
            image::resolve(&mut ctx.session(), &mut spec).await?;
        }
        let note = || ctx.out.note(slow_creation_note(&spec.name));
        let created = note_if_slow(create(&ctx.client, &spec, &self.follow), note).await?;
        for warning in created.warnings.iter().flatten() {
            ctx.out.warn(warning)?;
        }
        ctx.out.line(&created.id)?;
        let version = AwaitedVersion::created(&spec.name, &created);
        follow::wait_for_convergence(ctx, version, &self.follow).await
    }

    /// Builds the service spec from the flags, without its secrets and configs, whose IDs must be looked up on the
    /// daemon.
    fn spec(&self, lookup: env::EnvLookup<'_>) -> anyhow::Result<ServiceSpec> {
        let (image, args) = self.words.split_first().context("an image is required")?;
        let mode = self.shared.schedule.mode(self.mode()?);
        let mut spec = ServiceSpec { name: self.name.clone(), mode, ..ServiceSpec::default() };
        spec.labels = env::pairs(&self.lists.labels);
        self.routes.apply(&mut spec.labels);
        spec.endpoint_spec =
            Some(EndpointSpec { mode: Some(EndpointMode::Vip), ..EndpointSpec::default() });
        let container = &mut spec.task_template.container_spec;
        container.image = tagged(image);
        container.args = args.to_vec();
        // Docker's client sends an explicit `false` where the flag is absent.
        container.init = Some(false);
        self.shared.apply(&mut spec)?;
        if let Mode::ReplicatedJob { max_concurrent, total_completions } = &mut spec.mode {
            *max_concurrent = max_concurrent.or(*total_completions);
        }
        self.lists.apply(&mut spec, lookup)?;
        Ok(spec)
    }

    fn mode(&self) -> anyhow::Result<Mode> {
        match self.mode.as_str() {
            "replicated" => Ok(Mode::default()),
            "global" => Ok(Mode::Global {}),
            "replicated-job" => {
                Ok(Mode::ReplicatedJob { max_concurrent: None, total_completions: Some(1) })
            }
            "global-job" => Ok(Mode::GlobalJob {}),
            other => bail!(UsageError(format!(
                "Unknown mode: {other}, only replicated, global, replicated-job and global-job are supported"
            ))),
        }
    }
}

impl RepeatableServiceCreateFlags {
    fn apply(&self, spec: &mut ServiceSpec, lookup: env::EnvLookup<'_>) -> anyhow::Result<()> {
        let task = &mut spec.task_template;
        let container = &mut task.container_spec;
        container.labels = env::pairs(&self.container_labels);
        container.env = env::environment(&self.env_file, &self.env, lookup)?;
        container.mounts.clone_from(&self.mounts);
        container.hosts.clone_from(&self.hosts);
        container.groups.clone_from(&self.groups);
        container.sysctls = env::pairs(&self.sysctls);
        container.ulimits.clone_from(&self.ulimits);
        container.ulimits.dyn_sort_by(|a, b| a.name.cmp(&b.name));
        let dns = DnsConfig {
            nameservers: self.dns.iter().map(ToString::to_string).collect(),
            search: self.dns_search.clone(),
            options: self.dns_option.clone(),
        };
        container.dns_config = Some(dns);
        if !self.constraints.is_empty() || !self.preferences.is_empty() {
            let placement: &mut Placement = task.placement.get_or_insert_default();
            placement.constraints.clone_from(&self.constraints);
            placement.preferences.clone_from(&self.preferences);
        }
        if !self.generic.is_empty() {
            let resources = task.resources.get_or_insert_default();
            let reservations = resources.reservations.get_or_insert_default();
            reservations.generic.clone_from(&self.generic);
        }
        self.devices.iter().cloned().for_each(|device| device.add_to(task));
        task.add_device_requests(self.gpus.iter().flat_map(|it| it.0.clone()));
        task.networks.clone_from(&self.networks);
        if !self.ports.is_empty() {
            let endpoint = spec.endpoint_spec.get_or_insert_default();
            endpoint.ports = self.ports.iter().flat_map(|ports| ports.0.clone()).collect();
        }
        Ok(())
    }
}

async fn create(
    client: &Client,
    spec: &ServiceSpec,
    follow: &SubmitAndWaitFlags,
) -> anyhow::Result<reply::CreateResponse> {
    let auth = follow.registry_auth(spec).await?;
    client.create_service(spec, auth.as_deref()).await
}

#[cfg(test)]
mod tests;
