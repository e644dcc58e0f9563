//! What a manager can ask of a node's blob store, and the responses. They travel through tunnels as JSON.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{BlobDescriptor, ContentDigest};
use crate::NodeId;

/// How long a node keeps a blob that it has fetched for its own tasks, and serves it to other nodes.
pub const BLOB_CACHE_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// The size in bytes up to which a blob counts as small. A small blob is always relayed by a manager, and never waits for
/// other transfers.
pub const SMALL_BLOB_BYTES: u64 = 1 << 20;
/// The time that every blob transfer is allowed, whatever the blob's size.
const MIN_TRANSFER_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The lowest average rate in bytes per second at which a blob transfer does not time out.
const MIN_TRANSFER_RATE: u64 = 16 << 10;

/// Returns the timeout for transferring this many bytes of blobs. Stalled transfers are detected much earlier.
pub const fn blob_transfer_timeout(bytes: u64) -> Duration {
    MIN_TRANSFER_TIMEOUT.saturating_add(Duration::from_secs(bytes / MIN_TRANSFER_RATE))
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobStoreRequest {
    UploadStatus {
        namespace: String,
        digest: ContentDigest,
    },
    Receipts {
        namespace: String,
    },
    /// Announces the bytes of an upload, which follow in the tunnel. The response is its [`BlobUploadProgress`].
    Upload(BlobUpload),
    /// Asks the node to send a blob in `BlobFrame`s.
    Send {
        blob: BlobDescriptor,
        /// The number of bytes that the receiver has already.
        offset: u64,
        /// The receiving node, if it may connect to this node directly.
        peer: Option<NodeId>,
    },
    /// Asks the node to become a holder of the blob, and to receive the blob in `BlobFrame`s if it lacks it.
    Receive(BlobDescriptor),
    /// Asks the node to become a holder of those of the blobs that it has. The response lists the others.
    Hold(BTreeSet<BlobDescriptor>),
    /// Asks the node to check a blob against its digest, and to delete a damaged one. The response is `true` for an
    /// intact blob.
    Verify(BlobDescriptor),
    /// Asks for the [`BlobDescriptor`]s of the blobs that the node holds.
    Inventory,
    /// Asks the node to remove what the cluster no longer needs. The response is a [`BlobSweepOutcome`].
    Sweep(BlobSweep),
}

/// One part of a resumable upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobUpload {
    /// The namespace (stack) that the upload belongs to. Uploads of different namespaces share neither bytes nor receipts.
    pub namespace: String,
    /// The digest and size that the whole blob must have.
    pub blob: BlobDescriptor,
    /// For a layer, the digest that the blob must have after decompression.
    pub diff_id: Option<ContentDigest>,
    /// The position in the blob of the first byte that is sent.
    pub offset: u64,
}

/// A node's durable record that a namespace has uploaded all bytes of a blob that the node still holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobReceipt {
    /// The verified digest and size of the blob.
    pub blob: BlobDescriptor,
    /// The verified digest of the decompressed blob, if the blob was uploaded as a layer.
    pub diff_id: Option<ContentDigest>,
}

/// How much of a blob a namespace has uploaded to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobUploadProgress {
    /// The node has this many bytes, possibly none, and the upload continues there.
    Partial(u64),
    /// The node has verified the whole blob and synced it to its disk.
    Complete(BlobReceipt),
}

/// What a node keeps when it removes unneeded blobs and cluster images.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobSweep {
    /// The blobs that the node must go on holding.
    pub keep_blobs: BTreeSet<ContentDigest>,
    /// The digests of the cluster images that stay in the node's engine. Those of the node's tasks always stay.
    pub keep_images: BTreeSet<ContentDigest>,
    /// Blobs that were uploaded or replicated to the node within this time stay, too.
    pub min_age: Duration,
}

/// What a sweep has removed from a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobSweepOutcome {
    /// The total size in bytes of the removed blobs.
    pub freed_bytes: u64,
    /// The number of unneeded blobs and engine images that stay for now, because they are young or in use.
    pub spared: usize,
}

/// The reason why a request to a blob store failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BlobStoreError {
    /// The bytes do not have the announced size, digest or diff ID, and were discarded.
    #[error("{0}")]
    Mismatch(String),
    /// The node's disk has too little free space for the blob.
    #[error("{0}")]
    DiskFull(String),
    /// No source node could provide the blob.
    #[error("{0}")]
    NoSource(String),
    /// The node refused the request, for example because it runs an older release, or its disk failed.
    #[error("{0}")]
    Failed(String),
    /// The node is unreachable, or the connection was lost. A retry continues where the transfer stopped.
    #[error("{0}")]
    Interrupted(String),
}

impl From<std::io::Error> for BlobStoreError {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::StorageFull {
            return Self::DiskFull("the disk of the blob store is full: free up space".to_owned());
        }
        Self::Failed(format!("cannot read or write the blob store: {error}"))
    }
}

impl BlobStoreError {
    /// Adds the name of the node at which the error occurred.
    #[must_use]
    pub fn of_node(mut self, node: &str) -> Self {
        let (Self::Mismatch(text)
        | Self::DiskFull(text)
        | Self::NoSource(text)
        | Self::Failed(text)
        | Self::Interrupted(text)) = &mut self;
        *text = format!("node {node}: {text}");
        self
    }
}
