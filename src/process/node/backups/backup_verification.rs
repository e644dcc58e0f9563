//! Verifies a backup file of the cluster state, for `swarm backup verify`.

use std::fmt;

use serde::Serialize;
use swarm_raft::archive;

/// The description of a backup file that has passed its verification.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VerifiedBackup {
    /// Whether verifying the backup included decrypting and checking its content; otherwise only its checksum was
    /// checked.
    decrypted: bool,
    #[serde(rename = "ClusterID")]
    cluster: String,
    created: String,
    /// The index of the last Raft log entry that the backup includes.
    index: u64,
    /// The term of the last Raft log entry that the backup includes.
    term: u64,
    nodes: usize,
    managers: usize,
    services: usize,
    secrets: usize,
    configs: usize,
}

/// Verifies a backup and describes it. With the passphrase the whole content is checked, without it only the checksum.
pub fn verify_backup(file: &[u8], passphrase: Option<&[u8]>) -> anyhow::Result<VerifiedBackup> {
    let summary = match passphrase {
        Some(passphrase) => archive::read(file, passphrase)?.0,
        None => archive::summary(file)?,
    };
    Ok(VerifiedBackup {
        decrypted: passphrase.is_some(),
        cluster: summary.cluster.to_string(),
        created: summary.created.to_string(),
        index: summary.index,
        term: summary.term,
        nodes: summary.nodes,
        managers: summary.managers,
        services: summary.services,
        secrets: summary.secrets,
        configs: summary.configs,
    })
}

impl fmt::Display for VerifiedBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, created, index, term, nodes, managers, services, .. } = self;
        let verdict = match self.decrypted {
            true => "intact, and the passphrase decrypts it",
            false => "intact according to its checksum (not decrypted: no passphrase was given)",
        };
        write!(
            f,
            "The backup is {verdict}.\n Cluster: {cluster}\n Created: {created}\n Last entry: {index} \
             (term {term})\n Nodes: {nodes} ({managers} managers)\n Services: {services}\n Secrets: {}\n \
             Configs: {}",
            self.secrets, self.configs
        )
    }
}
