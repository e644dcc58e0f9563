//! Requests the list of a volume's backups, the content of a dump, or a restore test from a node.

use bytes::Bytes;
use prost::Message;
use swarm_domain::NodeId;
use swarm_domain::backup::name::BackupName;
use swarm_domain::backup::restore_test::RestoreTest;
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::tunnel_request::Kind as Request;
use swarm_wire::node::{
    BackupListing, BackupPage, DumpOutput, DumpRestore, RestoreTestProgress, TunnelRequest,
    VolumeRestore,
};

use super::RestoreOptions;
use crate::tunnels::NodeTunnels;

/// The result of listing a backup location (a path or an S3 URL) on a node: a single file, or a list of a volume's
/// backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupLocationListing {
    /// The backup location names a single backup file, not a directory or an S3 prefix.
    File,
    /// The backup location is a directory or an S3 prefix. Holds the volume's verified backups in it.
    Backups(Vec<ListedBackupFile>),
}

/// A backup in a location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedBackupFile {
    pub name: BackupName,
    pub bytes: u64,
    /// The last restore test that the backup has passed or failed.
    pub restore_test: Option<RestoreTest>,
}

/// The stream on which a node reports a restore test, if it runs one.
#[derive(Debug)]
pub struct RestoreTestStream {
    pub(crate) node: String,
    pub(crate) tunnel: Tunnel,
}

impl RestoreTestStream {
    /// Waits for the result; `None` if the node runs no test.
    pub async fn result(
        mut self,
        on_start: impl Fn() + Send,
    ) -> Result<Option<RestoreTest>, TunnelError> {
        while let Some(progress) =
            next_message::<RestoreTestProgress>(&mut self.tunnel, &self.node).await?
        {
            if progress.result_json.is_empty() {
                on_start();
                continue;
            }
            let result = serde_json::from_str(&progress.result_json);
            return result
                .map_err(|error| TunnelError::Refused(error.to_string()).of_node(&self.node));
        }
        Ok(None)
    }
}

/// The shell command that loads a database dump during a restore, with its service and timeout.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseRestoreCommand {
    /// A shell command that reads the dump; `None` for the preset that made the dump.
    pub command: Option<String>,
    /// The service in whose container the command that loads the database dump runs; empty selects the service that
    /// writes to the volume.
    pub service: String,
    /// The command's timeout in seconds; 0 for the default.
    pub timeout_seconds: u64,
}

/// A chunk of a database dump, or of the output of the command that restores the dump.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DumpOutputChunk {
    /// A chunk of the database dump itself, or of the standard output of the command that restores it.
    Stdout(Bytes),
    /// A chunk of the standard error of the command that restores the database dump.
    Stderr(Bytes),
}

/// The stream that a node sends while it restores a database dump from a volume backup.
#[derive(Debug)]
pub struct DatabaseDumpRestoreStream {
    node: String,
    tunnel: Tunnel,
}

impl NodeTunnels {
    /// Lists the backups of a volume in a directory of a node, or in an object store as that node reaches it.
    pub async fn list_backups(
        &self,
        node: NodeId,
        volume: &str,
        location: &str,
        credentials: Bytes,
    ) -> Result<BackupLocationListing, TunnelError> {
        let wanted =
            BackupListing { volume: volume.into(), location: location.into(), credentials };
        let kind = Some(Request::BackupListing(wanted));
        let (mut tunnel, name) = (self.open(node, TunnelRequest { kind }).await?, self.name(node));
        let mut backups = Vec::new();
        while let Some(page) = next_message::<BackupPage>(&mut tunnel, &name).await? {
            if page.is_file {
                return Ok(BackupLocationListing::File);
            }
            backups.extend(page.backups.iter().filter_map(|it| {
                let result = page.restore_tests_json.get(&it.file);
                let restore_test = result.and_then(|it| serde_json::from_str(it).ok());
                Some(ListedBackupFile {
                    name: BackupName::parse(volume, &it.file)?,
                    bytes: it.bytes,
                    restore_test,
                })
            }));
        }
        Ok(BackupLocationListing::Backups(backups))
    }

    /// Pipes a dump into a command in the service's container; without a command, the dump itself is the output.
    pub async fn restore_dump(
        &self,
        node: NodeId,
        backup: RestoreOptions,
        command: Option<DatabaseRestoreCommand>,
    ) -> Result<DatabaseDumpRestoreStream, TunnelError> {
        let kind = Some(Request::DumpRestore(dump_request(backup, command)));
        let tunnel = self.open(node, TunnelRequest { kind }).await?;
        Ok(DatabaseDumpRestoreStream { node: self.name(node), tunnel })
    }

    /// Whether a node has loaded the dump of the restore with this ID. It answers once that load has ended.
    pub async fn has_loaded(
        &self,
        node: NodeId,
        backup: RestoreOptions,
    ) -> Result<bool, TunnelError> {
        let backup = Some(VolumeRestore { asks_outcome: true, ..backup.into() });
        let wanted = DumpRestore { backup, uses_preset: true, ..DumpRestore::default() };
        let kind = Some(Request::DumpRestore(wanted));
        let mut tunnel = self.open(node, TunnelRequest { kind }).await?;
        match next_message::<DumpOutput>(&mut tunnel, &self.name(node)).await {
            Err(TunnelError::Refused(_)) => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    /// Verifies a backup's checksums, and restores a dump into a throwaway server.
    pub async fn verify_backup(
        &self,
        node: NodeId,
        backup: RestoreOptions,
        command: DatabaseRestoreCommand,
    ) -> Result<RestoreTestStream, TunnelError> {
        let kind = Some(Request::BackupVerification(dump_request(backup, Some(command))));
        let tunnel = self.open(node, TunnelRequest { kind }).await?;
        Ok(RestoreTestStream { node: self.name(node), tunnel })
    }
}

fn dump_request(backup: RestoreOptions, command: Option<DatabaseRestoreCommand>) -> DumpRestore {
    let uses_preset = command.as_ref().is_some_and(|it| it.command.is_none());
    let DatabaseRestoreCommand { command, service, timeout_seconds } = command.unwrap_or_default();
    let (backup, command) = (Some(backup.into()), command.unwrap_or_default());
    DumpRestore { backup, command, service, timeout_seconds, uses_preset }
}

impl DatabaseDumpRestoreStream {
    /// Returns the next chunk of output of a database dump restore; `None` when the restore has succeeded.
    pub async fn next(&mut self) -> Result<Option<DumpOutputChunk>, TunnelError> {
        let chunk = |DumpOutput { data, is_stderr }| match is_stderr {
            true => DumpOutputChunk::Stderr(data),
            false => DumpOutputChunk::Stdout(data),
        };
        Ok(next_message(&mut self.tunnel, &self.node).await?.map(chunk))
    }
}

async fn next_message<M: Message + Default>(
    tunnel: &mut Tunnel,
    node: &str,
) -> Result<Option<M>, TunnelError> {
    let data = tunnel.from.next().await.map_err(|error| error.of_node(node))?;
    let message = data.map(M::decode).transpose();
    message.map_err(|error| TunnelError::Refused(error.to_string()).of_node(node))
}
