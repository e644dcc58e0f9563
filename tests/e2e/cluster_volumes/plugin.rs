//! A CSI plugin for all hosts of a lab. Volumes are directories that every host can bind-mount, and the response to the
//! first call of each kind is lost.
//!
//! The servers run in the test's process. As a managed plugin, it also has a container that the engine runs, in whose mount
//! namespace it makes its mounts.

#[path = "../../support/csi_storage.rs"]
mod storage;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::json;
use swarm_wire::csi::controller_server::{Controller, ControllerServer};
use swarm_wire::csi::identity_server::{Identity, IdentityServer};
use swarm_wire::csi::node_server::{Node, NodeServer};
use swarm_wire::csi::*;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};

use self::storage::{CsiStorage, NodeCall};
use crate::lab::{self, Lab};

/// The size above which the plugin refuses to create a volume.
const MAX_VOLUME_BYTES: i64 = 1 << 30;

type Reply<T> = Result<Response<T>, Status>;

/// The plugin's instances on all hosts. They stop when this is dropped.
pub(crate) struct TestPlugin {
    storage: Arc<Mutex<CsiStorage>>,
    /// Whether it creates a volume that is larger than the limit in the request, as drivers without sizes do.
    pub(crate) ignores_limits: Arc<AtomicBool>,
    _runtime: tokio::runtime::Runtime,
}

#[derive(Clone)]
struct Instance {
    host: usize,
    /// The command that runs a program in the plugin's namespaces.
    enter: Arc<Command>,
    storage: Arc<Mutex<CsiStorage>>,
    ignores_limits: Arc<AtomicBool>,
    failed_calls: Arc<Mutex<BTreeSet<String>>>,
}

fn socket(host: usize, name: &str) -> PathBuf {
    lab::disk(host).join(format!("{name}.sock"))
}

fn directory(id: &str) -> PathBuf {
    lab::state().join("csi-storage").join(id)
}

fn copy(from: &str, to: &str) {
    let mut command = Command::new("cp");
    assert!(command.arg("-aT").args([directory(from), directory(to)]).status().unwrap().success());
}

impl TestPlugin {
    /// The settings with which each host finds its instance.
    pub(crate) const SETTINGS: &str = "[csi-plugins]\ntest = \"/run/csi.sock\"\n";
    /// The same, with a socket for each of the two services.
    pub(super) const SPLIT_SETTINGS: &str =
        "[csi-plugins]\ntest = { node = \"/run/csi-n.sock\", controller = \"/run/csi-c.sock\" }\n";

    pub(crate) fn start(lab: &Lab, hosts: usize) -> Self {
        Self::serve(lab, hosts, &[])
    }

    /// Starts the plugin as a managed plugin of each host's engine.
    pub(crate) fn managed(lab: &Lab, hosts: usize, name: &str) -> Self {
        let enter = r#"exec nsenter --mount --target "$(cat /run/docker/plugins/*/csi.pid)" "$@""#;
        let plugin = Self::serve(lab, hosts, &["sh", "-c", enter, "sh"]);
        (1..=hosts).for_each(|host| Self::install(lab, host, name));
        plugin
    }

    /// Creates and enables the managed plugin on a host.
    pub(super) fn install(lab: &Lab, host: usize, name: &str) {
        let (source, storage) = (lab::disk(host).join("csi-plugin"), directory(""));
        let rootfs = source.join("rootfs");
        for path in [&rootfs, &storage] {
            std::fs::create_dir_all(path).unwrap();
        }
        let image = source.join("image.tar");
        std::fs::write(&image, lab::script("lab/make-image.sh").output().unwrap().stdout).unwrap();
        assert!(
            Command::new("tar")
                .arg("-xf")
                .arg(image)
                .current_dir(rootfs)
                .status()
                .unwrap()
                .success()
        );
        // The engine and the daemon resolve the link on the host.
        let script = format!(
            "cd /run/docker/plugins && echo $$ >csi.pid && ln -sf {} csi.sock && exec sleep 86400",
            socket(host, "csi").display()
        );
        let config = json!({
            "entrypoint": ["/bin/sh", "-c", script],
            "interface": {"types": ["docker.csicontroller/1.0", "docker.csinode/1.0"], "socket": "csi.sock"},
            "pidhost": true,
            "propagatedMount": "/data/published",
            "mounts": [{"source": storage, "destination": storage, "type": "bind", "options": ["bind"]}],
        });
        std::fs::write(source.join("config.json"), config.to_string()).unwrap();
        lab.docker(host, &["plugin", "create", name, source.to_str().unwrap()]);
        lab.docker(host, &["plugin", "enable", name]);
        std::fs::remove_dir_all(source).unwrap();
    }

    fn serve(lab: &Lab, hosts: usize, enter: &[&str]) -> Self {
        std::fs::remove_dir_all(directory("")).ok();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let (storage, failed_calls, ignores_limits) =
            (Arc::default(), Arc::default(), Arc::default());
        for host in 1..=hosts {
            let (storage, failed_calls) = (Arc::clone(&storage), Arc::clone(&failed_calls));
            let instance = Instance {
                host,
                enter: Arc::new(lab.command(host, enter)),
                storage,
                ignores_limits: Arc::clone(&ignores_limits),
                failed_calls,
            };
            for name in ["csi", "csi-n", "csi-c"] {
                let (path, link) = (socket(host, name), format!("/run/{name}.sock"));
                std::fs::remove_file(&path).ok();
                let listener =
                    runtime.block_on(async { tokio::net::UnixListener::bind(&path) }).unwrap();
                assert!(lab.exec(host, &["ln", "-s", path.to_str().unwrap(), &link]).ok);
                let controller = (name != "csi-n").then(|| ControllerServer::new(instance.clone()));
                let node = (name != "csi-c").then(|| NodeServer::new(instance.clone()));
                let server = tonic::transport::Server::builder()
                    .add_service(IdentityServer::new(instance.clone()))
                    .add_optional_service(controller)
                    .add_optional_service(node);
                runtime.spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));
            }
        }
        Self { storage, ignores_limits, _runtime: runtime }
    }

    pub(crate) fn storage(&self) -> MutexGuard<'_, CsiStorage> {
        self.storage.lock().unwrap()
    }
}

impl Instance {
    fn storage(&self) -> MutexGuard<'_, CsiStorage> {
        self.storage.lock().unwrap()
    }

    fn name(&self) -> String {
        format!("host-{}", self.host)
    }

    /// Returns the response to a call that has had its effect, or a timeout if it is the first of its kind.
    fn reply<T>(&self, response: T) -> Reply<T> {
        let is_first =
            self.failed_calls.lock().unwrap().insert(std::any::type_name::<T>().to_owned());
        if is_first {
            Err(Status::deadline_exceeded("injected timeout"))
        } else {
            Ok(Response::new(response))
        }
    }

    fn mount(&self, from: &str, to: &str) {
        self.shell(&format!(
            "grep -q ' {to} ' /proc/mounts || {{ mkdir -p {to} && mount --bind {from} {to}; }}"
        ));
    }

    fn shell(&self, script: &str) {
        let mut command = Command::new(self.enter.get_program());
        command
            .args(self.enter.get_args())
            .envs(self.enter.get_envs().filter_map(|(key, it)| Some((key, it?))));
        if !command.args(["sh", "-c", script]).status().unwrap().success() {
            self.storage().violations.push(format!("{} cannot run {script}", self.name()));
        }
    }
}

#[tonic::async_trait]
impl Identity for Instance {
    async fn get_plugin_capabilities(
        &self,
        _: Request<GetPluginCapabilitiesRequest>,
    ) -> Reply<GetPluginCapabilitiesResponse> {
        let r#type = plugin_capability::service::Type::ControllerService.into();
        let capabilities =
            vec![PluginCapability { service: Some(plugin_capability::Service { r#type }) }];
        Ok(Response::new(GetPluginCapabilitiesResponse { capabilities }))
    }

    async fn probe(&self, _: Request<ProbeRequest>) -> Reply<ProbeResponse> {
        Ok(Response::new(ProbeResponse::default()))
    }
}

#[tonic::async_trait]
impl Controller for Instance {
    async fn controller_get_capabilities(
        &self,
        _: Request<ControllerGetCapabilitiesRequest>,
    ) -> Reply<ControllerGetCapabilitiesResponse> {
        use controller_service_capability::Rpc;
        use controller_service_capability::rpc::Type;
        let all =
            [Type::CreateDeleteVolume, Type::PublishUnpublishVolume, Type::CreateDeleteSnapshot];
        let capabilities = all
            .map(|it| ControllerServiceCapability { rpc: Some(Rpc { r#type: it.into() }) })
            .into();
        Ok(Response::new(ControllerGetCapabilitiesResponse { capabilities }))
    }

    async fn create_volume(
        &self,
        request: Request<CreateVolumeRequest>,
    ) -> Reply<CreateVolumeResponse> {
        let CreateVolumeRequest { name, capacity_range, volume_content_source, .. } =
            request.into_inner();
        let range = capacity_range.unwrap_or_default();
        let capacity_bytes = range.required_bytes;
        if capacity_bytes > MAX_VOLUME_BYTES
            || (1..capacity_bytes).contains(&range.limit_bytes)
                && !self.ignores_limits.load(Ordering::SeqCst)
        {
            return Err(Status::out_of_range("too large"));
        }
        // As on a new ext4 file system.
        std::fs::create_dir_all(directory(&name).join("lost+found")).unwrap();
        if let Some(snapshot) = volume_content_source.and_then(|it| it.snapshot) {
            copy(&snapshot.snapshot_id, &name);
        }
        self.storage().volumes.entry(name.clone()).or_default();
        let volume = Some(Volume { capacity_bytes, volume_id: name, ..Volume::default() });
        self.reply(CreateVolumeResponse { volume })
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<ValidateVolumeCapabilitiesRequest>,
    ) -> Reply<ValidateVolumeCapabilitiesResponse> {
        if !self.storage().volumes.contains_key(&request.get_ref().volume_id) {
            return Err(Status::not_found("no such volume"));
        }
        let confirmed = Some(validate_volume_capabilities_response::Confirmed {});
        Ok(Response::new(ValidateVolumeCapabilitiesResponse { confirmed, message: String::new() }))
    }

    async fn delete_volume(
        &self,
        request: Request<DeleteVolumeRequest>,
    ) -> Reply<DeleteVolumeResponse> {
        self.storage().delete(&request.get_ref().volume_id);
        self.reply(DeleteVolumeResponse {})
    }

    async fn controller_publish_volume(
        &self,
        request: Request<ControllerPublishVolumeRequest>,
    ) -> Reply<ControllerPublishVolumeResponse> {
        let request = request.into_inner();
        self.storage().call(NodeCall::Attach, &request.volume_id, &request.node_id);
        let path = directory(&request.volume_id).display().to_string();
        self.reply(ControllerPublishVolumeResponse {
            publish_context: [("path".to_owned(), path)].into(),
        })
    }

    async fn controller_unpublish_volume(
        &self,
        request: Request<ControllerUnpublishVolumeRequest>,
    ) -> Reply<ControllerUnpublishVolumeResponse> {
        let request = request.into_inner();
        self.storage().call(NodeCall::Detach, &request.volume_id, &request.node_id);
        self.reply(ControllerUnpublishVolumeResponse {})
    }

    async fn create_snapshot(
        &self,
        request: Request<CreateSnapshotRequest>,
    ) -> Reply<CreateSnapshotResponse> {
        let CreateSnapshotRequest { source_volume_id, name, .. } = request.into_inner();
        copy(&source_volume_id, &name);
        self.storage().snapshots.insert(name.clone());
        let snapshot = Some(Snapshot { size_bytes: 0, snapshot_id: name, ready_to_use: true });
        self.reply(CreateSnapshotResponse { snapshot })
    }

    async fn delete_snapshot(
        &self,
        request: Request<DeleteSnapshotRequest>,
    ) -> Reply<DeleteSnapshotResponse> {
        self.storage().snapshots.remove(&request.get_ref().snapshot_id);
        self.reply(DeleteSnapshotResponse {})
    }
}

#[tonic::async_trait]
impl Node for Instance {
    async fn node_get_capabilities(
        &self,
        _: Request<NodeGetCapabilitiesRequest>,
    ) -> Reply<NodeGetCapabilitiesResponse> {
        let r#type = node_service_capability::rpc::Type::StageUnstageVolume.into();
        let capabilities =
            vec![NodeServiceCapability { rpc: Some(node_service_capability::Rpc { r#type }) }];
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities }))
    }

    async fn node_get_info(&self, _: Request<NodeGetInfoRequest>) -> Reply<NodeGetInfoResponse> {
        Ok(Response::new(NodeGetInfoResponse {
            node_id: self.name(),
            ..NodeGetInfoResponse::default()
        }))
    }

    async fn node_stage_volume(
        &self,
        request: Request<NodeStageVolumeRequest>,
    ) -> Reply<NodeStageVolumeResponse> {
        let NodeStageVolumeRequest { volume_id, staging_target_path: to, publish_context, .. } =
            request.into_inner();
        self.storage().call(NodeCall::Stage, &volume_id, &self.name());
        self.mount(&publish_context["path"], &to);
        self.reply(NodeStageVolumeResponse {})
    }

    async fn node_unstage_volume(
        &self,
        request: Request<NodeUnstageVolumeRequest>,
    ) -> Reply<NodeUnstageVolumeResponse> {
        let NodeUnstageVolumeRequest { volume_id, staging_target_path: path } =
            request.into_inner();
        self.storage().call(NodeCall::Unstage, &volume_id, &self.name());
        self.shell(&format!("! grep -q ' {path} ' /proc/mounts || umount {path}"));
        self.reply(NodeUnstageVolumeResponse {})
    }

    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Reply<NodePublishVolumeResponse> {
        let NodePublishVolumeRequest {
            volume_id, staging_target_path: from, target_path: to, ..
        } = request.into_inner();
        self.storage().call(NodeCall::Publish, &volume_id, &self.name());
        self.mount(&from, &to);
        self.reply(NodePublishVolumeResponse {})
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Reply<NodeUnpublishVolumeResponse> {
        let NodeUnpublishVolumeRequest { volume_id, target_path: path } = request.into_inner();
        self.storage().call(NodeCall::Unpublish, &volume_id, &self.name());
        self.shell(&format!(
            "! grep -q ' {path} ' /proc/mounts || {{ umount {path} && rmdir {path}; }}"
        ));
        self.reply(NodeUnpublishVolumeResponse {})
    }
}
