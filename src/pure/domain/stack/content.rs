//! The immutable, content-addressed parts of a stack's history.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{RecordedService, SnapshotIndex};
use crate::cluster_image::ContentDigest;
use crate::{StackContentId, StackId};

/// The maximum total size of the files that are stored with one deployment, in bytes.
pub const MAX_DEPLOY_FILES_BYTES: usize = 256 << 10;

/// An immutable part of a stack's history, which all deployments that contain it share.
#[derive(Clone, Debug, PartialEq)]
pub struct StackContent {
    pub stack: StackId,
    /// The content's ID: the first half of the SHA-256 digest of its body.
    pub id: StackContentId,
    /// The stored files, service or index.
    pub body: StackContentBody,
}

/// The data in a part of a stack's history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum StackContentBody {
    Files(Vec<DeployFile>),
    Service(Arc<RecordedService>),
    /// The list of a deployment's services and networks.
    Index(SnapshotIndex),
}

/// A stack file as it was written, before interpolation, and with the values of secrets masked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployFile {
    /// The file's path, as the deploying user gave it.
    pub name: String,
    pub text: String,
}

impl DeployFile {
    /// Whether these files are small enough to be stored with a deployment.
    pub fn fit_in_history(files: &[Self]) -> bool {
        // The files are stored as JSON, in which escaped characters take more room.
        serde_json::to_vec(files).is_ok_and(|json| json.len() <= MAX_DEPLOY_FILES_BYTES)
    }
}

impl StackContent {
    /// Creates a part of a stack's history, and returns it with its encoded size in bytes.
    pub fn with_size(stack: StackId, body: StackContentBody) -> (Self, usize) {
        let json = serde_json::to_vec(&body).unwrap_or_default();
        (Self { stack, id: StackContentId::from_bytes(short_digest(&json)), body }, json.len())
    }
}

/// Returns the first half of the SHA-256 digest of some bytes.
pub(super) fn short_digest(bytes: &[u8]) -> [u8; 16] {
    ContentDigest::of(bytes).0.first_chunk().copied().unwrap_or_default()
}
