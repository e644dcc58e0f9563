//! The routes below `/x/v1/volumes`.

use bytes::Bytes;
use swarm_api_types::cluster_backups::PASSPHRASE_HEADER;
use swarm_api_types::volumes::{
    ApiVolume, UnusedVolume, VolumeBackupList, VolumeCreateRequest, VolumeCreationResponse,
    VolumeDetachOrUseRequest, VolumeDetachResponse, VolumeProgressEvent, VolumeRemoval,
};
use swarm_domain::text::base64;

use crate::filters::FilterArgs;
use crate::{ApiPath, Client, ResponseStream};

#[derive(Clone, Copy, Debug)]
pub struct VolumeOnNode<'a> {
    /// The name or ID of the node that has the volume; empty to let the manager find that node.
    pub node: &'a str,
    pub name: &'a str,
}

impl<'a> VolumeOnNode<'a> {
    /// Parses a volume reference of the form `NAME` or `NODE/NAME`.
    pub fn parse(text: &'a str) -> Self {
        let (node, name) = text.split_once('/').unwrap_or(("", text));
        Self { node, name }
    }

    fn path(self, action: &str) -> ApiPath {
        volumes_path().join([self.name, action]).query("node", self.node)
    }

    fn transfer_path(self, action: &str, to: &str) -> ApiPath {
        volumes_path().join([self.name, action]).query("from", self.node).query("to", to)
    }
}

/// Whether a transfer moves a volume to another node, or creates a standby copy there that a service can later switch to.
#[derive(Clone, Copy, Debug)]
pub enum VolumeTransferKind {
    /// Creates a standby copy of the volume on another node, which a service can later switch to. `every` is the interval
    /// in seconds at which changes are synced to the copy; 0 stops syncing.
    Copy { every: Option<u64> },
    /// Keeps a standby copy up to date, and fails over to it automatically. Both durations are in seconds.
    Failover { every: u64, max_age: Option<u64> },
    /// Moves the volume to another node, together with the services that use it.
    Move,
}

/// The options of a volume backup, as `swarm volume backup` documents them.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct VolumeBackupOptions<'a> {
    pub directory: Option<&'a str>,
    pub command: Option<&'a str>,
    pub dump: Option<&'a str>,
    pub pre: Option<&'a str>,
    pub post: Option<&'a str>,
    pub keep: Option<&'a str>,
    pub credentials: Option<&'a str>,
    pub service: Option<&'a str>,
    pub timeout: Option<&'a str>,
    pub passphrase: Option<&'a [u8]>,
}

/// The location of the backup from which a volume is restored. Settings that are not given come from the volume's labels.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct RestoreSource<'a> {
    /// What to restore from: a backup file, a directory or S3 prefix with backups, or a volume snapshot.
    pub file: Option<&'a str>,
    /// The name of the secret with the object store's credentials.
    pub credentials: Option<&'a str>,
    pub passphrase: Option<&'a [u8]>,
}

#[derive(Clone, Copy, Debug)]
pub enum RestoreTarget<'a> {
    /// The backup replaces the volume's files. A dump is loaded by its preset or the volume's labels, with these options.
    Volume { service: Option<&'a str>, timeout: Option<&'a str>, skips_snapshot: bool },
    /// The backup is piped into a command in the service's container.
    Command { command: &'a str, service: Option<&'a str>, timeout: Option<&'a str> },
    /// The backup is streamed to the client.
    Download,
}

/// The streamed response to a long-running volume operation.
#[derive(Debug)]
pub struct VolumeProgressStream(ResponseStream);

impl VolumeProgressStream {
    pub async fn next(&mut self) -> anyhow::Result<Option<VolumeProgressEvent>> {
        self.0.next_object().await
    }
}

fn volumes_path() -> ApiPath {
    ApiPath::new(["x", "v1", "volumes"])
}

#[doc(hidden)]
impl Client {
    /// Lists the volumes of all nodes. Measuring their sizes can be slow.
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub async fn list_volumes(
        &self,
        filters: &FilterArgs,
        with_sizes: bool,
    ) -> anyhow::Result<Vec<ApiVolume>> {
        let path = volumes_path().filters(filters);
        self.get(&path.optional_queries(&[("size", with_sizes.then_some("1"))])).await
    }

    /// Looks up a volume by `NAME` or `NODE/NAME`.
    pub async fn volume(&self, name: &str) -> anyhow::Result<ApiVolume> {
        self.get(&volumes_path().query("volume", name)).await
    }

    /// Returns a volume as the daemon's JSON, including fields that this release does not know.
    pub async fn volume_json(&self, name: &str) -> anyhow::Result<Bytes> {
        self.get_raw(&volumes_path().query("volume", name)).await
    }

    /// Lists the unused volumes of one node or of all nodes.
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub async fn unused_volumes(
        &self,
        node: Option<&str>,
        include_named: bool,
    ) -> anyhow::Result<Vec<UnusedVolume>> {
        let path =
            volumes_path().join(["unused"]).query("all", if include_named { "1" } else { "" });
        self.get(&path.query("node", node.unwrap_or_default())).await
    }

    /// Creates a volume, unless it exists.
    pub async fn create_volume(
        &self,
        name: &str,
        request: &VolumeCreateRequest,
    ) -> anyhow::Result<VolumeCreationResponse> {
        self.post_for(&volumes_path().join([name, "create"]), request, None).await
    }

    /// Removes a volume and its data.
    pub async fn remove_volume(&self, request: &VolumeRemoval) -> anyhow::Result<()> {
        self.post(&volumes_path().join(["remove"]), request).await
    }

    /// Abandons a volume's data, so that its services start with an empty volume.
    pub async fn detach_volume(
        &self,
        request: &VolumeDetachOrUseRequest,
    ) -> anyhow::Result<VolumeDetachResponse> {
        self.post_for(&volumes_path().join(["detach"]), request, None).await
    }

    /// Switches services to the given copies of their volumes on other nodes, by making each of them the volume's current
    /// copy.
    pub async fn use_volumes(&self, request: &VolumeDetachOrUseRequest) -> anyhow::Result<()> {
        self.post(&volumes_path().join(["use"]), request).await
    }

    /// Checks the move of a volume to another node without changing anything. The first event of the returned stream
    /// holds the plan.
    pub async fn plan_volume_move(
        &self,
        volume: VolumeOnNode<'_>,
        to: &str,
    ) -> anyhow::Result<VolumeProgressStream> {
        self.volume_steps(&volume.transfer_path("move", to).query("dry-run", "1"), None).await
    }

    /// Copies or moves a volume to a node. `limit` is in bytes per second; 0 means no limit.
    pub async fn transfer_volume(
        &self,
        volume: VolumeOnNode<'_>,
        to: &str,
        kind: VolumeTransferKind,
        limit: i64,
    ) -> anyhow::Result<VolumeProgressStream> {
        let seconds = |value: Option<u64>| value.map(|it| it.to_string()).unwrap_or_default();
        let path = match kind {
            VolumeTransferKind::Copy { every } => {
                volume.transfer_path("copy", to).query("every", &seconds(every))
            }
            VolumeTransferKind::Failover { every, max_age } => volume
                .transfer_path("copy", to)
                .query("every", &every.to_string())
                .query("failover", "1")
                .query("max-age", &seconds(max_age)),
            VolumeTransferKind::Move => volume.transfer_path("move", to),
        };
        self.volume_steps(&path.query("limit", &limit.to_string()), None).await
    }

    /// Copies a volume to the new volume `name` on the same node.
    pub async fn snapshot_volume(
        &self,
        volume: VolumeOnNode<'_>,
        name: &str,
    ) -> anyhow::Result<VolumeProgressStream> {
        self.volume_steps(&volume.path("snapshot").query("as", name), None).await
    }

    pub async fn back_up_volume(
        &self,
        volume: VolumeOnNode<'_>,
        options: &VolumeBackupOptions<'_>,
    ) -> anyhow::Result<VolumeProgressStream> {
        let parameters = [
            ("directory", options.directory),
            ("command", options.command),
            ("dump", options.dump),
            ("pre", options.pre),
            ("post", options.post),
            ("keep", options.keep),
            ("credentials", options.credentials),
            ("service", options.service),
            ("timeout", options.timeout),
        ];
        self.volume_steps(&volume.path("backup").optional_queries(&parameters), options.passphrase)
            .await
    }

    /// Reads a backup of a volume, and either restores the volume's files from it, pipes it into a command in the
    /// service's container, or streams it to the client.
    pub async fn restore_volume(
        &self,
        volume: VolumeOnNode<'_>,
        source: &RestoreSource<'_>,
        target: RestoreTarget<'_>,
    ) -> anyhow::Result<VolumeProgressStream> {
        let path = |action| {
            volume
                .path(action)
                .optional_queries(&[("file", source.file), ("credentials", source.credentials)])
        };
        let path = match target {
            RestoreTarget::Volume { service, timeout, skips_snapshot } => path("restore")
                .optional_queries(&[
                    ("no-snapshot", skips_snapshot.then_some("1")),
                    ("service", service),
                    ("timeout", timeout),
                ]),
            RestoreTarget::Command { command, service, timeout } => path("load")
                .query("command", command)
                .optional_queries(&[("service", service), ("timeout", timeout)]),
            RestoreTarget::Download => path("download"),
        };
        self.volume_steps(&path, source.passphrase).await
    }

    /// Verifies a stored backup of a volume, a dump by restoring it into a throwaway server.
    pub async fn verify_volume_backup(
        &self,
        volume: VolumeOnNode<'_>,
        source: &RestoreSource<'_>,
    ) -> anyhow::Result<VolumeProgressStream> {
        let parameters = [("file", source.file), ("credentials", source.credentials)];
        self.volume_steps(&volume.path("verify").optional_queries(&parameters), source.passphrase)
            .await
    }

    /// Lists the backups of a volume. If the backup location or the credentials are not given, they come from the
    /// volume's labels.
    pub async fn volume_backups(
        &self,
        volume: VolumeOnNode<'_>,
        location: Option<&str>,
        credentials: Option<&str>,
    ) -> anyhow::Result<VolumeBackupList> {
        let parameters = [("location", location), ("credentials", credentials)];
        self.get(&volume.path("backups").optional_queries(&parameters)).await
    }

    async fn volume_steps(
        &self,
        path: &ApiPath,
        passphrase: Option<&[u8]>,
    ) -> anyhow::Result<VolumeProgressStream> {
        let encoded = passphrase.map(base64::encode);
        let header = encoded.as_deref().map(|encoded| (PASSPHRASE_HEADER, encoded));
        self.post_stream(path, header).await.map(VolumeProgressStream)
    }
}
