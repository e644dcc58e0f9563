//! Tests of the client against a plugin that has only a controller, and refuses every volume with an internal error.

use swarm_env::AsyncTaskScope;
use swarm_wire::csi::controller_server::{Controller, ControllerServer};
use swarm_wire::csi::identity_server::{Identity, IdentityServer};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::Request;

use super::*;

type Reply<T> = Result<Response<T>, Status>;

#[derive(Clone, Copy)]
struct Plugin(&'static [PluginCapability]);

#[tonic::async_trait]
impl Identity for Plugin {
    async fn get_plugin_capabilities(
        &self,
        _: Request<csi::GetPluginCapabilitiesRequest>,
    ) -> Reply<csi::GetPluginCapabilitiesResponse> {
        let services =
            self.0.iter().map(|it| csi::plugin_capability::Service { r#type: (*it).into() });
        let capabilities = services.map(|it| csi::PluginCapability { service: Some(it) }).collect();
        Ok(Response::new(csi::GetPluginCapabilitiesResponse { capabilities }))
    }

    async fn probe(&self, _: Request<csi::ProbeRequest>) -> Reply<csi::ProbeResponse> {
        Ok(Response::new(csi::ProbeResponse::default()))
    }
}

#[tonic::async_trait]
impl Controller for Plugin {
    async fn controller_get_capabilities(
        &self,
        _: Request<csi::ControllerGetCapabilitiesRequest>,
    ) -> Reply<csi::ControllerGetCapabilitiesResponse> {
        let r#type = ControllerCapability::CreateDeleteVolume.into();
        let rpc = Some(csi::controller_service_capability::Rpc { r#type });
        let capabilities = vec![csi::ControllerServiceCapability { rpc }];
        Ok(Response::new(csi::ControllerGetCapabilitiesResponse { capabilities }))
    }

    async fn create_volume(
        &self,
        request: Request<csi::CreateVolumeRequest>,
    ) -> Reply<csi::CreateVolumeResponse> {
        let areas = request.into_inner().accessibility_requirements.unwrap_or_default().preferred;
        Err(Status::internal(format!("quota exceeded in {} zones", areas.len())))
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<csi::ValidateVolumeCapabilitiesRequest>,
    ) -> Reply<csi::ValidateVolumeCapabilitiesResponse> {
        let (confirmed, message) = match request.get_ref().volume_id.as_str() {
            "confirmed" => (Some(csi::validate_volume_capabilities_response::Confirmed {}), ""),
            "unconfirmed" => (None, ""),
            "read-only" => (None, "the volume is read-only"),
            "unimplemented" => return Err(Status::unimplemented("")),
            _ => return Err(Status::not_found("no such volume")),
        };
        Ok(Response::new(csi::ValidateVolumeCapabilitiesResponse {
            confirmed,
            message: message.to_owned(),
        }))
    }

    async fn delete_volume(
        &self,
        _: Request<csi::DeleteVolumeRequest>,
    ) -> Reply<csi::DeleteVolumeResponse> {
        Err(Status::unimplemented(""))
    }

    async fn controller_publish_volume(
        &self,
        _: Request<csi::ControllerPublishVolumeRequest>,
    ) -> Reply<csi::ControllerPublishVolumeResponse> {
        Err(Status::unimplemented(""))
    }

    async fn controller_unpublish_volume(
        &self,
        _: Request<csi::ControllerUnpublishVolumeRequest>,
    ) -> Reply<csi::ControllerUnpublishVolumeResponse> {
        Err(Status::unimplemented(""))
    }

    async fn create_snapshot(
        &self,
        _: Request<csi::CreateSnapshotRequest>,
    ) -> Reply<csi::CreateSnapshotResponse> {
        Err(Status::unimplemented(""))
    }

    async fn delete_snapshot(
        &self,
        _: Request<csi::DeleteSnapshotRequest>,
    ) -> Reply<csi::DeleteSnapshotResponse> {
        Err(Status::unimplemented(""))
    }
}

async fn connect(scope: &AsyncTaskScope, plugin: Plugin) -> CsiClient {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("csi.sock");
    let incoming = UnixListenerStream::new(tokio::net::UnixListener::bind(&socket).unwrap());
    let server = tonic::transport::Server::builder()
        .add_service(IdentityServer::new(plugin))
        .add_service(ControllerServer::new(plugin));
    scope.spawn("plugin", async move { server.serve_with_incoming(incoming).await.unwrap() });
    CsiClient::connect(&socket, Labels::new()).await.unwrap()
}

#[tokio::test]
async fn a_plugin_needs_no_node_service_unless_its_socket_is_for_that() {
    let scope = AsyncTaskScope::root("test");
    let client = connect(&scope, Plugin(&[PluginCapability::ControllerService])).await;
    let info = client.describe("ebs", &[CsiService::Node, CsiService::Controller]).await.unwrap();
    assert!(info.has_controller && !info.has_node_service());
    let error = client.describe("ebs", &[CsiService::Node]).await.unwrap_err();
    assert!(error.message.contains("node socket"), "{error}");
}

#[tokio::test]
async fn only_a_plugin_with_topologies_gets_the_default_one() {
    let scope = AsyncTaskScope::root("test");
    let zones = vec![Topology { segments: [("zone".to_owned(), "b".to_owned())].into() }];
    let call = CreateVolumeCall {
        name: "v".to_owned(),
        parameters: Labels::new(),
        access_mode: VolumeAccessMode::default(),
        capacity: CapacityRange::default(),
        topology: TopologyRequirement::default(),
        default_topology: Some(TopologyRequirement { requisite: zones.clone(), preferred: zones }),
        snapshot_id: None,
    };
    let with_zones = Plugin(&[PluginCapability::VolumeAccessibilityConstraints]);
    for (plugin, count) in [(Plugin(&[]), 0), (with_zones, 1)] {
        let error = connect(&scope, plugin).await.create(call.clone()).await.unwrap_err();
        assert!(error.message.ends_with(&format!("in {count} zones")), "{error}");
        assert!(error.is_plugin_failure && !error.is_definite());
    }
}

#[tokio::test]
async fn validation_fails_only_if_the_plugin_refuses_the_volume() {
    let scope = AsyncTaskScope::root("test");
    let client = connect(&scope, Plugin(&[])).await;
    for (id, expected) in [
        ("confirmed", Ok(CsiResponse::Validated)),
        ("unconfirmed", Ok(CsiResponse::Done)),
        ("unimplemented", Ok(CsiResponse::Done)),
        ("read-only", Err(CsiErrorKind::Invalid)),
        ("missing", Err(CsiErrorKind::Rejected)),
    ] {
        let volume = ProvisionedVolume { volume_id: id.to_owned(), ..Default::default() };
        let call = ValidateVolumeCall { volume, access_mode: VolumeAccessMode::default() };
        assert_eq!(client.validate(call).await.map_err(|it| it.kind), expected, "{id}");
    }
}
