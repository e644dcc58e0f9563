//! The gRPC client for one CSI plugin. It converts requests and errors, and leaves out the calls that the plugin lacks.

use std::path::Path;

use swarm_domain::Labels;
use swarm_domain::cluster_volume::csi::{
    AttachmentCall, CreateVolumeCall, CsiError, CsiErrorKind, CsiPluginInfo, CsiResponse,
    CsiService, ProvisionedSnapshot, ProvisionedVolume, ValidateVolumeCall,
};
use swarm_domain::cluster_volume::spec::{
    CapacityRange, Topology, TopologyRequirement, VolumeAccessMode, VolumeScope, VolumeSharing,
};
use swarm_wire::csi;
use swarm_wire::csi::controller_client::ControllerClient;
use swarm_wire::csi::controller_service_capability::rpc::Type as ControllerCapability;
use swarm_wire::csi::identity_client::IdentityClient;
use swarm_wire::csi::node_client::NodeClient;
use swarm_wire::csi::node_service_capability::rpc::Type as NodeCapability;
use swarm_wire::csi::plugin_capability::service::Type as PluginCapability;
use swarm_wire::csi::volume_capability::access_mode::Mode;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

pub(super) struct CsiClient {
    channel: Channel,
    secrets: Labels,
}

/// The paths at which a plugin mounts a volume, as the plugin sees them.
#[derive(Debug)]
pub(super) struct MountPaths {
    pub(super) staging: String,
    pub(super) target: String,
}

/// Converts the result of the RPC with this name.
fn checked<T>(rpc: &str, result: Result<Response<T>, Status>) -> Result<T, CsiError> {
    result.map(Response::into_inner).map_err(|status| {
        let kind = match status.code() {
            Code::InvalidArgument
            | Code::AlreadyExists
            | Code::OutOfRange
            | Code::Unimplemented => CsiErrorKind::Invalid,
            Code::NotFound
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::FailedPrecondition
            | Code::ResourceExhausted => CsiErrorKind::Rejected,
            _ => CsiErrorKind::Indeterminate,
        };
        let message = format!("{rpc}: {:?}: {}", status.code(), status.message());
        // The client gives a broken connection the same codes, but with the cause as the source.
        let is_plugin_failure = matches!(status.code(), Code::Internal | Code::Unknown)
            && std::error::Error::source(&status).is_none();
        CsiError { kind, message, is_plugin_failure }
    })
}

/// Converts the result of an RPC that undoes a mount. A volume that the plugin does not know is not mounted.
fn checked_unmount<T>(rpc: &str, result: Result<Response<T>, Status>) -> Result<(), CsiError> {
    match result {
        Err(status) if status.code() == Code::NotFound => Ok(()),
        result => checked(rpc, result).map(drop),
    }
}

fn unsupported(feature: &str) -> CsiError {
    CsiError::new(CsiErrorKind::Invalid, format!("the plugin does not support {feature}"))
}

fn capability(access: &VolumeAccessMode) -> csi::VolumeCapability {
    let mode = match (access.scope, access.sharing) {
        (VolumeScope::Single, VolumeSharing::ReadOnly) => Mode::SingleNodeReaderOnly,
        (VolumeScope::Single, _) | (VolumeScope::Multi, VolumeSharing::None) => {
            Mode::SingleNodeWriter
        }
        (VolumeScope::Multi, VolumeSharing::ReadOnly) => Mode::MultiNodeReaderOnly,
        (VolumeScope::Multi, VolumeSharing::OneWriter) => Mode::MultiNodeSingleWriter,
        (VolumeScope::Multi, VolumeSharing::All) => Mode::MultiNodeMultiWriter,
    };
    csi::VolumeCapability {
        mount: Some(csi::volume_capability::MountVolume {
            fs_type: access.mount_volume.fs_type.clone(),
            mount_flags: access.mount_volume.mount_flags.clone(),
        }),
        access_mode: Some(csi::volume_capability::AccessMode { mode: mode.into() }),
    }
}

fn topologies(all: Vec<Topology>) -> Vec<csi::Topology> {
    all.into_iter().map(|it| csi::Topology { segments: it.segments }).collect()
}

impl CsiClient {
    /// Connects to the plugin at a Unix socket. Calls that take secrets get `secrets`.
    pub(super) async fn connect(socket: &Path, secrets: Labels) -> Result<Self, CsiError> {
        let failed = |error: tonic::transport::Error| {
            let errors =
                std::iter::successors(Some(&error as &dyn std::error::Error), |&it| it.source());
            let cause = errors.last().map(ToString::to_string).unwrap_or_default();
            CsiError::indeterminate(format!("cannot connect to {}: {cause}", socket.display()))
        };
        let endpoint =
            Endpoint::from_shared(format!("unix://{}", socket.display())).map_err(failed)?;
        Ok(Self { channel: endpoint.connect().await.map_err(failed)?, secrets })
    }

    fn controller(&self) -> ControllerClient<Channel> {
        ControllerClient::new(self.channel.clone())
    }

    fn node(&self) -> NodeClient<Channel> {
        NodeClient::new(self.channel.clone())
    }

    async fn plugin_has(&self, wanted: PluginCapability) -> Result<bool, CsiError> {
        let mut client = IdentityClient::new(self.channel.clone());
        let response = client.get_plugin_capabilities(csi::GetPluginCapabilitiesRequest {}).await;
        let all = checked("GetPluginCapabilities", response)?.capabilities;
        Ok(all.iter().filter_map(|it| it.service).any(|it| it.r#type() == wanted))
    }

    async fn controller_has(&self, wanted: ControllerCapability) -> Result<bool, CsiError> {
        let request = csi::ControllerGetCapabilitiesRequest {};
        let response = self.controller().controller_get_capabilities(request).await;
        let all = checked("ControllerGetCapabilities", response)?.capabilities;
        Ok(all.iter().filter_map(|it| it.rpc).any(|it| it.r#type() == wanted))
    }

    async fn has_staging(&self) -> Result<bool, CsiError> {
        let response = self.node().node_get_capabilities(csi::NodeGetCapabilitiesRequest {}).await;
        let all = checked("NodeGetCapabilities", response)?.capabilities;
        Ok(all
            .iter()
            .filter_map(|it| it.rpc)
            .any(|it| it.r#type() == NodeCapability::StageUnstageVolume))
    }

    /// Asks the node service about this node; `None` if this instance of the plugin has no such service.
    async fn node_info(&self) -> Result<Option<csi::NodeGetInfoResponse>, CsiError> {
        match self.node().node_get_info(csi::NodeGetInfoRequest {}).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            result => checked("NodeGetInfo", result).map(Some),
        }
    }

    async fn has_controller(&self) -> Result<bool, CsiError> {
        // An instance that serves only the node may still announce the controller of the plugin as a whole.
        Ok(self.plugin_has(PluginCapability::ControllerService).await?
            && match self.controller_has(ControllerCapability::CreateDeleteVolume).await {
                Err(error) if error.kind == CsiErrorKind::Invalid => false,
                result => result?,
            })
    }

    /// Checks that the plugin is ready and has one of the services, and asks it about these.
    pub(super) async fn describe(
        &self,
        name: &str,
        services: &[CsiService],
    ) -> Result<CsiPluginInfo, CsiError> {
        let probe = IdentityClient::new(self.channel.clone()).probe(csi::ProbeRequest {}).await;
        if checked("Probe", probe)?.ready.is_some_and(|it| !it.value) {
            return Err(CsiError::indeterminate("the plugin is not ready yet"));
        }
        let node = match services.contains(&CsiService::Node) {
            true => self.node_info().await?,
            false => None,
        };
        let has_controller =
            services.contains(&CsiService::Controller) && self.has_controller().await?;
        if node.is_none() && !has_controller {
            return Err(unsupported(match services {
                [CsiService::Node] => "the node service at its node socket",
                [CsiService::Controller] => "creating volumes at its controller socket",
                _ => "the node service or creating volumes",
            }));
        }
        let node = node.unwrap_or_default();
        let segments = node.accessible_topology.unwrap_or_default().segments;
        Ok(CsiPluginInfo {
            plugin_name: name.to_owned(),
            node_id: node.node_id,
            max_volumes_per_node: u64::try_from(node.max_volumes_per_node).unwrap_or_default(),
            accessible_topology: Topology { segments },
            has_controller,
            cannot_detach: has_controller
                && !self.controller_has(ControllerCapability::PublishUnpublishVolume).await?,
            error: None,
        })
    }

    pub(super) async fn create(
        &self,
        call: CreateVolumeCall,
    ) -> Result<ProvisionedVolume, CsiError> {
        let required = Some(call.topology).filter(|it| *it != TopologyRequirement::default());
        let has_topologies =
            self.plugin_has(PluginCapability::VolumeAccessibilityConstraints).await?;
        if required.is_some() && !has_topologies {
            return Err(unsupported("topology requirements"));
        }
        let topology = required.or(call.default_topology).filter(|_| has_topologies);
        let CapacityRange { required_bytes, limit_bytes } = call.capacity;
        let request = csi::CreateVolumeRequest {
            name: call.name,
            capacity_range: (call.capacity != CapacityRange::default())
                .then_some(csi::CapacityRange { required_bytes, limit_bytes }),
            volume_capabilities: vec![capability(&call.access_mode)],
            parameters: call.parameters,
            secrets: self.secrets.clone(),
            volume_content_source: call.snapshot_id.map(|snapshot_id| csi::VolumeContentSource {
                snapshot: Some(csi::volume_content_source::SnapshotSource { snapshot_id }),
            }),
            accessibility_requirements: topology.map(|it| csi::TopologyRequirement {
                requisite: topologies(it.requisite),
                preferred: topologies(it.preferred),
            }),
        };
        let response = checked("CreateVolume", self.controller().create_volume(request).await)?;
        let volume = response.volume.filter(|it| !it.volume_id.is_empty());
        let volume =
            volume.ok_or_else(|| CsiError::indeterminate("CreateVolume returned no volume"))?;
        let areas = volume.accessible_topology.into_iter();
        Ok(ProvisionedVolume {
            volume_id: volume.volume_id,
            capacity_bytes: volume.capacity_bytes,
            volume_context: volume.volume_context,
            accessible_topology: areas.map(|it| Topology { segments: it.segments }).collect(),
        })
    }

    /// Asks about an existing volume. The response is `Done` if the plugin neither confirms nor refuses it.
    pub(super) async fn validate(&self, call: ValidateVolumeCall) -> Result<CsiResponse, CsiError> {
        let request = csi::ValidateVolumeCapabilitiesRequest {
            volume_id: call.volume.volume_id,
            volume_context: call.volume.volume_context,
            volume_capabilities: vec![capability(&call.access_mode)],
            secrets: self.secrets.clone(),
        };
        let response = match self.controller().validate_volume_capabilities(request).await {
            Err(status) if status.code() == Code::Unimplemented => return Ok(CsiResponse::Done),
            result => checked("ValidateVolumeCapabilities", result)?,
        };
        match response.confirmed {
            Some(_) => Ok(CsiResponse::Validated),
            None if response.message.is_empty() => Ok(CsiResponse::Done),
            None => Err(CsiError::new(CsiErrorKind::Invalid, response.message)),
        }
    }

    pub(super) async fn delete(&self, volume_id: String) -> Result<(), CsiError> {
        let request = csi::DeleteVolumeRequest { volume_id, secrets: self.secrets.clone() };
        checked("DeleteVolume", self.controller().delete_volume(request).await).map(drop)
    }

    /// Attaches a volume to a node, and returns the publish context.
    pub(super) async fn attach(&self, call: AttachmentCall) -> Result<Labels, CsiError> {
        if !self.controller_has(ControllerCapability::PublishUnpublishVolume).await? {
            return Ok(Labels::new());
        }
        let request = csi::ControllerPublishVolumeRequest {
            volume_id: call.volume.volume_id,
            node_id: call.node_id,
            volume_capability: Some(capability(&call.access_mode)),
            secrets: self.secrets.clone(),
            volume_context: call.volume.volume_context,
        };
        let response = self.controller().controller_publish_volume(request).await;
        Ok(checked("ControllerPublishVolume", response)?.publish_context)
    }

    pub(super) async fn detach(&self, call: AttachmentCall) -> Result<(), CsiError> {
        if !self.controller_has(ControllerCapability::PublishUnpublishVolume).await? {
            return Ok(());
        }
        let request = csi::ControllerUnpublishVolumeRequest {
            volume_id: call.volume.volume_id,
            node_id: call.node_id,
            secrets: self.secrets.clone(),
        };
        let response = self.controller().controller_unpublish_volume(request).await;
        checked("ControllerUnpublishVolume", response).map(drop)
    }

    pub(super) async fn mount(
        &self,
        call: AttachmentCall,
        paths: MountPaths,
    ) -> Result<(), CsiError> {
        let mut request = csi::NodePublishVolumeRequest {
            volume_id: call.volume.volume_id,
            publish_context: call.publish_context,
            staging_target_path: String::new(),
            target_path: paths.target,
            volume_capability: Some(capability(&call.access_mode)),
            readonly: call.access_mode.sharing == VolumeSharing::ReadOnly,
            secrets: self.secrets.clone(),
            volume_context: call.volume.volume_context,
        };
        if self.has_staging().await? {
            request.staging_target_path.clone_from(&paths.staging);
            let staging = csi::NodeStageVolumeRequest {
                volume_id: request.volume_id.clone(),
                publish_context: request.publish_context.clone(),
                staging_target_path: paths.staging,
                volume_capability: request.volume_capability.clone(),
                secrets: self.secrets.clone(),
                volume_context: request.volume_context.clone(),
            };
            checked("NodeStageVolume", self.node().node_stage_volume(staging).await)?;
        }
        checked("NodePublishVolume", self.node().node_publish_volume(request).await).map(drop)
    }

    pub(super) async fn unmount(
        &self,
        volume_id: String,
        paths: MountPaths,
    ) -> Result<(), CsiError> {
        let request = csi::NodeUnpublishVolumeRequest {
            volume_id: volume_id.clone(),
            target_path: paths.target,
        };
        checked_unmount("NodeUnpublishVolume", self.node().node_unpublish_volume(request).await)?;
        if !self.has_staging().await? {
            return Ok(());
        }
        let request =
            csi::NodeUnstageVolumeRequest { volume_id, staging_target_path: paths.staging };
        checked_unmount("NodeUnstageVolume", self.node().node_unstage_volume(request).await)
    }

    pub(super) async fn create_snapshot(
        &self,
        source_volume_id: String,
        name: String,
    ) -> Result<ProvisionedSnapshot, CsiError> {
        if !self.controller_has(ControllerCapability::CreateDeleteSnapshot).await? {
            return Err(unsupported("snapshots"));
        }
        let request =
            csi::CreateSnapshotRequest { source_volume_id, name, secrets: self.secrets.clone() };
        let response = checked("CreateSnapshot", self.controller().create_snapshot(request).await)?;
        let missing = || CsiError::indeterminate("CreateSnapshot returned no snapshot");
        let csi::Snapshot { size_bytes, snapshot_id, ready_to_use } =
            response.snapshot.ok_or_else(missing)?;
        Ok(ProvisionedSnapshot { snapshot_id, size_bytes, is_ready: ready_to_use })
    }

    pub(super) async fn delete_snapshot(&self, snapshot_id: String) -> Result<(), CsiError> {
        let request = csi::DeleteSnapshotRequest { snapshot_id, secrets: self.secrets.clone() };
        checked("DeleteSnapshot", self.controller().delete_snapshot(request).await).map(drop)
    }
}

#[cfg(test)]
mod tests;
