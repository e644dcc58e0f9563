//! The last step of a push: stores the image's blobs on two nodes, and then records the image. The leader adds the third
//! copy afterwards.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use swarm_domain::cluster_image::blob_store::{BlobStoreError, BlobUploadProgress};
use swarm_domain::cluster_image::limits::{MAX_IMAGES_PER_NAMESPACE, MAX_TAGS};
use swarm_domain::cluster_image::reference::check_tag;
use swarm_domain::cluster_image::{ClusterImage, ImageContent};
use swarm_domain::labels::IMAGE_STORE;
use swarm_domain::{Meta, NodeId};
use swarm_state::images::replication::ImageHolderPolicy;
use swarm_state::{Change, Object, Precondition, State};

use super::uploads::{ImagePush, receipts_of};
use super::{update, without_tag};
use crate::{ChangeOrigin, Error, RequestStateSnapshot};

/// The number of nodes that must have synced an image before its push succeeds, if as many are reachable.
const COMMIT_COPIES: usize = 2;
/// The maximum number of nodes on which a push tries to store its image.
const MAX_TARGETS: usize = 5;

impl ImagePush<'_> {
    /// Stores an image whose blobs the namespace has, and points the tag to it. Returns the image with the nodes that
    /// have just confirmed their copy. A failure records nothing, and leaves the uploads for the next attempt.
    pub async fn commit(
        &self,
        by: &ChangeOrigin,
        tag: Option<String>,
        content: ImageContent,
    ) -> Result<ClusterImage, Error> {
        tag.as_deref()
            .map(check_tag)
            .transpose()
            .map_err(|error| Error::invalid(error.to_string()))?;
        content.check_limits().map_err(Error::invalid)?;
        let mut image = ClusterImage {
            meta: Meta::default(),
            repository: self.repository.clone(),
            digest: content.digest(),
            tags: tag.into_iter().collect(),
            content,
            holders: BTreeSet::new(),
            pushed_at: self.app.env.clock.now(),
        };
        // The limits of the state are checked before any blob is copied.
        record(&self.view, &image)?;
        let sources = self.sources(&image.content).await?;
        image.holders = self.replicate(&image, &sources).await?;
        if self.view.cluster_image(&image.repository, image.digest).is_none() {
            self.check_configs(&image).await?;
        }
        self.app.change(by, |read: &RequestStateSnapshot| record(&read.view, &image)).await?;
        Ok(image)
    }

    /// Checks that the namespace has every blob of an image, and returns the nodes that hold them.
    async fn sources(&self, content: &ImageContent) -> Result<BTreeSet<NodeId>, Error> {
        let (policy, blobs) = (ImageHolderPolicy::new(&self.view), content.blobs());
        let mut unknown: Vec<_> = receipts_of(content).collect();
        let mut sources = BTreeSet::from([self.node]);
        for image in self.view.cluster_images_in(self.namespace()) {
            for receipt in receipts_of(&image.content).filter(|it| blobs.contains(&it.blob)) {
                unknown.retain(|it| *it != receipt);
                sources.extend(policy.reachable_holders(image));
            }
        }
        for receipt in unknown {
            if self.upload_status(receipt.blob.digest).await?
                != BlobUploadProgress::Complete(receipt)
            {
                let (repository, digest) = (&self.repository, receipt.blob.digest);
                return Err(Error::conflict(format!(
                    "the blob {digest} has not been uploaded for the repository {repository}: push the image again"
                )));
            }
        }
        Ok(sources)
    }

    /// Copies an image's blobs to the best nodes, and to the next ones for each that fails. Returns the nodes that have
    /// synced them.
    async fn replicate(
        &self,
        image: &ClusterImage,
        sources: &BTreeSet<NodeId>,
    ) -> Result<BTreeSet<NodeId>, Error> {
        let blobs = &image.content.blobs();
        let copy = |node: NodeId| async move {
            (node, self.tunnels.replicate_blobs(node, blobs, sources).await)
        };
        let known = self.view.cluster_image(&image.repository, image.digest);
        let preferred = known.map_or(sources, |known| &known.holders);
        let mut targets = ImageHolderPolicy::new(&self.view).push_targets(preferred);
        targets.truncate(MAX_TARGETS);
        let mut targets = targets.into_iter();
        let mut copies: FuturesUnordered<_> =
            targets.by_ref().take(COMMIT_COPIES).map(copy).collect();
        let (mut holders, mut failures) = (BTreeSet::new(), Vec::new());
        while let Some((node, result)) = copies.next().await {
            match result {
                Ok(()) => drop(holders.insert(node)),
                Err(error) => {
                    failures.push(error);
                    copies.extend(targets.next().map(copy));
                }
            }
        }
        // A node that has gone down in the meantime is no longer required.
        let reachable =
            ImageHolderPolicy::new(&self.app.store()?.view()).push_targets(&holders).len();
        if !holders.is_empty()
            && (failures.is_empty() || holders.len() >= reachable.min(COMMIT_COPIES))
        {
            return Ok(holders);
        }
        Err(replication_error(image, failures))
    }

    async fn check_configs(&self, image: &ClusterImage) -> Result<(), Error> {
        let holder = image.holders.get(&self.node).or_else(|| image.holders.first());
        let holder = holder.copied().unwrap_or(self.node);
        for platform in &image.content.platforms {
            let config = self.tunnels.read_blob(holder, platform.config).await?;
            platform.check_config(&config).map_err(Error::invalid)?;
        }
        Ok(())
    }
}

fn replication_error(image: &ClusterImage, failures: Vec<BlobStoreError>) -> Error {
    let repository = &image.repository;
    let reasons = failures.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    match failures.into_iter().next() {
        None => Error::unavailable(format!(
            "no reachable node may store the image {repository}: start a node, or remove a node's label {IMAGE_STORE}=false"
        )),
        Some(BlobStoreError::NoSource(_)) => Error::conflict(format!(
            "a blob of the image {repository} was lost during the push ({reasons}): push the image again"
        )),
        Some(first) => Error::new(
            Error::from(first).kind,
            format!(
                "too few nodes could store the image {repository} ({reasons}): repair the node or label it {IMAGE_STORE}=false, and push the image again"
            ),
        ),
    }
}

/// Returns the changes that record a pushed image, and take its tags from the other images of its repository.
fn record(state: &State, pushed: &ClusterImage) -> Result<Vec<Change>, Error> {
    let repository = &pushed.repository;
    let in_namespace = || state.cluster_images_in(repository.namespace().unwrap_or_default());
    let change = match state.cluster_image(repository, pushed.digest) {
        Some(known) => {
            let (tags, holders) = (&known.tags | &pushed.tags, &known.holders | &pushed.holders);
            if tags.len() > MAX_TAGS {
                return Err(Error::invalid(format!(
                    "this image of {repository} already has {MAX_TAGS} tags: remove a tag with `swarm image rm`"
                )));
            }
            update(ClusterImage { tags, holders, pushed_at: pushed.pushed_at, ..known.clone() })
        }
        None if in_namespace().count() >= MAX_IMAGES_PER_NAMESPACE => {
            return Err(Error::invalid(format!(
                "the namespace of {repository} already has {MAX_IMAGES_PER_NAMESPACE} images: remove images with `swarm image rm`"
            )));
        }
        None => Change::Put {
            object: Object::ClusterImage(Arc::new(pushed.clone())),
            expect: Precondition::Absent,
        },
    };
    let others =
        in_namespace().filter(|it| it.repository == *repository && it.digest != pushed.digest);
    let untagged =
        others.filter_map(|it| Some(without_tag(it, it.tags.intersection(&pushed.tags).next()?)));
    Ok(std::iter::once(change).chain(untagged).collect())
}
