//! The first steps of a push: finding the blobs that need no upload, and uploading the others to this manager's node.
//!
//! A push may use only blobs that its namespace has: those of the namespace's images, and those that the namespace has
//! uploaded in full. Knowing the digest of another stack's layer therefore gives no access to that layer.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;
use futures::Stream;
use swarm_dispatcher::NodeTunnels;
use swarm_domain::NodeId;
use swarm_domain::access::Permission;
use swarm_domain::cluster_image::blob_store::{BlobReceipt, BlobUpload, BlobUploadProgress};
use swarm_domain::cluster_image::limits::MAX_IMAGE_BYTES;
use swarm_domain::cluster_image::{
    BlobDescriptor, ContentDigest, ImageContent, ImageLayer, ImageRepository,
};
use swarm_domain::collections::DynSort as _;
use swarm_state::View;
use swarm_state::images::replication::ImageHolderPolicy;
use swarm_state::images::retention::is_expiring;

use crate::{App, Caller, Error};

/// An authorized request of a push to one repository.
#[derive(Debug)]
pub struct ImagePush<'a> {
    pub(super) app: &'a App,
    pub(super) view: View,
    pub(super) repository: ImageRepository,
    pub(super) tunnels: NodeTunnels,
    /// This manager's node, whose blob store receives the uploads.
    pub(super) node: NodeId,
}

/// The layers and configs of an image that need no upload.
#[derive(Debug, Default)]
pub struct PresentBlobs {
    pub layers: Vec<ImageLayer>,
    pub configs: Vec<BlobDescriptor>,
}

/// Returns the configs and layers of an image, as the receipts that their uploads would have.
pub(super) fn receipts_of(content: &ImageContent) -> impl Iterator<Item = BlobReceipt> {
    content.platforms.iter().flat_map(|image| {
        let layers =
            image.layers.iter().map(|it| BlobReceipt { blob: it.blob, diff_id: Some(it.diff_id) });
        layers.chain([BlobReceipt { blob: image.config, diff_id: None }])
    })
}

impl<'a> ImagePush<'a> {
    /// Checks that the caller may push to a repository.
    pub async fn authorize(
        app: &'a App,
        caller: &Caller,
        repository: ImageRepository,
    ) -> Result<Self, Error> {
        caller.authorize_repository(Permission::Deploy, &repository)?;
        let view = app.read_to_change().await?.view;
        let node = app.control.state().node.ok_or_else(Error::no_dispatcher)?;
        Ok(Self { app, view, repository, tunnels: app.tunnels()?, node })
    }

    pub(super) fn namespace(&self) -> &str {
        self.repository.namespace().unwrap_or_default()
    }

    /// Returns how much of a blob has been uploaded.
    pub async fn upload_status(&self, digest: ContentDigest) -> Result<BlobUploadProgress, Error> {
        Ok(self.tunnels.blob_upload_status(self.node, self.namespace(), digest).await?)
    }

    /// Stores the bytes of a blob from `offset` on. `expected` has the digests that the complete blob must match.
    pub async fn upload(
        &self,
        expected: BlobReceipt,
        offset: u64,
        body: impl Stream<Item = Bytes> + Send,
    ) -> Result<BlobUploadProgress, Error> {
        let BlobReceipt { blob, diff_id } = expected;
        if blob.size > MAX_IMAGE_BYTES {
            let limit = MAX_IMAGE_BYTES >> 30;
            return Err(Error::invalid(format!(
                "size: the blob is larger than {limit} GiB: push the image to a registry"
            )));
        }
        if offset > blob.size {
            return Err(Error::invalid(format!(
                "offset: {offset} is past the blob's size of {} bytes",
                blob.size
            )));
        }
        let upload = BlobUpload { namespace: self.namespace().to_owned(), blob, diff_id, offset };
        Ok(self.tunnels.upload_blob(self.node, upload, body).await?)
    }

    /// Returns those of the layers and configs that the namespace has on a reachable node. The nodes keep these blobs
    /// for an hour, whatever a sweep says.
    pub async fn lookup(
        &self,
        diff_ids: &[ContentDigest],
        configs: &[ContentDigest],
    ) -> Result<PresentBlobs, Error> {
        let wanted = diff_ids.iter().copied().map(BlobLookupKey::Layer);
        let mut missing: BTreeSet<_> =
            wanted.chain(configs.iter().copied().map(BlobLookupKey::Config)).collect();
        let mut present = PresentBlobs::default();
        let (candidates, holders) = self.blobs_of_images(&missing);
        present.add(self.hold(candidates, &holders).await, &mut missing);
        if !missing.is_empty() {
            let mut uploaded = self.tunnels.blob_receipts(self.node, self.namespace()).await?;
            uploaded.retain(|it| missing.contains(&BlobLookupKey::of(it)));
            present.add(self.hold(uploaded, &[self.node].into()).await, &mut missing);
        }
        Ok(present)
    }

    /// Returns the wanted blobs of the namespace's images, and the reachable holders of those images. A layer may have
    /// been compressed in several ways; the form in the repository's latest image comes first, so that an unchanged image
    /// keeps its digest.
    fn blobs_of_images(
        &self,
        wanted: &BTreeSet<BlobLookupKey>,
    ) -> (Vec<BlobReceipt>, BTreeSet<NodeId>) {
        let (users, now) = (self.view.cluster_image_users(), self.app.env.clock.now());
        let policy = ImageHolderPolicy::new(&self.view);
        let images = self.view.cluster_images_in(self.namespace());
        let mut images: Vec<_> = images.filter(|image| !is_expiring(image, &users, now)).collect();
        images.dyn_sort_by_key(|image| {
            (image.repository != self.repository, Reverse(image.pushed_at))
        });
        let (mut found, mut holders) = (Vec::new(), BTreeSet::new());
        for image in images {
            for receipt in
                receipts_of(&image.content).filter(|it| wanted.contains(&BlobLookupKey::of(it)))
            {
                holders.extend(policy.reachable_holders(image));
                if !found.contains(&receipt) {
                    found.push(receipt);
                }
            }
        }
        (found, holders)
    }

    /// Returns the candidates that one of the nodes confirms to hold. This manager's node is asked first.
    async fn hold(
        &self,
        mut candidates: Vec<BlobReceipt>,
        nodes: &BTreeSet<NodeId>,
    ) -> Vec<BlobReceipt> {
        let mut unconfirmed: BTreeSet<_> = candidates.iter().map(|it| it.blob).collect();
        let others = nodes.iter().copied().filter(|node| *node != self.node);
        for node in std::iter::once(self.node).chain(others).collect::<Vec<_>>() {
            if unconfirmed.is_empty() {
                break;
            }
            match self.tunnels.hold_blobs(node, &unconfirmed).await {
                Ok(lacking) => unconfirmed = lacking,
                Err(error) => {
                    tracing::debug!(node.id = %node, %error, "failed to look up blobs on a node")
                }
            }
        }
        candidates.retain(|it| !unconfirmed.contains(&it.blob));
        candidates
    }
}

/// The digest by which a client asks for a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum BlobLookupKey {
    /// The digest of an uncompressed layer.
    Layer(ContentDigest),
    Config(ContentDigest),
}

impl BlobLookupKey {
    fn of(receipt: &BlobReceipt) -> Self {
        receipt.diff_id.map_or(Self::Config(receipt.blob.digest), Self::Layer)
    }
}

impl PresentBlobs {
    /// Adds the first blob for each key that is still missing.
    fn add(&mut self, found: Vec<BlobReceipt>, missing: &mut BTreeSet<BlobLookupKey>) {
        for BlobReceipt { blob, diff_id } in
            found.into_iter().filter(|it| missing.remove(&BlobLookupKey::of(it)))
        {
            match diff_id {
                Some(diff_id) => self.layers.push(ImageLayer { diff_id, blob }),
                None => self.configs.push(blob),
            }
        }
    }
}
