//! The use cases for the images that the cluster stores.
//!
//! `uploads` and `commit` serve a push. On the leader, `replication` keeps enough copies of each image, and `retention`
//! removes what nothing needs. This file looks images up, lists them and removes them.
//!
//! Blobs never enter the Raft log: they are streamed to the blob store of the serving manager's node, and from there to other
//! nodes. Nodes spare blobs that were written or looked up within an hour, so a sweep cannot break a push.

pub(crate) mod commit;
pub mod uploads;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use swarm_dispatcher::NodeTunnels;
use swarm_domain::NodeId;
use swarm_domain::access::{Permission, STACK};
use swarm_domain::cluster_image::blob_store::BlobStoreError;
use swarm_domain::cluster_image::{ClusterImage, ClusterImageReference, ImageRepository};
use swarm_domain::collections::DynSort as _;
use swarm_state::images::replication::{BlobInventories, ImageHolderPolicy};
use swarm_state::images::restricted::ImageAccess;
use swarm_state::images::retention::ClusterImageUser;
use swarm_state::{Change, Object, ObjectKey, Precondition, State};

use super::{App, Caller, ChangeOrigin, Error, ErrorKind, RequestStateSnapshot};

/// The maximum number of blob stores that are queried concurrently.
pub const MAX_CONCURRENT_QUERIES: usize = 32;

/// A cluster image with the facts that its listing shows.
#[derive(Debug)]
pub struct ClusterImageStatus<'a> {
    pub image: &'a ClusterImage,
    /// The holders that are reachable.
    pub holders: Vec<NodeId>,
    /// The users of the image that the caller may see.
    pub users: Vec<ClusterImageUser>,
}

impl Caller {
    fn authorize_repository(
        &self,
        permission: Permission,
        repository: &ImageRepository,
    ) -> Result<(), Error> {
        self.authorize_account(|account| account.may_in_repository(permission, repository))
    }

    /// Returns whose images the caller may run.
    pub(crate) fn image_access(&self) -> ImageAccess {
        match self {
            Self::Root => ImageAccess::AllStacks,
            Self::Account(it) if it.may(Permission::Deploy, None, None).is_ok() => {
                ImageAccess::AllStacks
            }
            Self::Account(_) | Self::Anonymous => ImageAccess::OwnStack,
        }
    }

    fn sees_image_user(&self, state: &State, user: &ClusterImageUser) -> bool {
        match user {
            ClusterImageUser::Service(name) | ClusterImageUser::EarlierVersion(name) => {
                self.sees_service_named(state, name)
            }
            ClusterImageUser::StackHistory(stack) => {
                self.sees(&[(STACK.to_owned(), stack.clone())].into())
            }
        }
    }
}

/// Looks up the cluster image that a reference names.
pub fn find<'a>(
    state: &'a State,
    caller: &Caller,
    reference: &ClusterImageReference,
) -> Result<&'a ClusterImage, Error> {
    caller.authorize_repository(Permission::Read, &reference.repository)?;
    state
        .resolve_cluster_image(reference)
        .ok_or_else(|| Error::missing(reference.not_found_message()))
}

/// Lists the cluster images that the caller may see, by repository and with the latest push first.
pub fn list<'a>(state: &'a State, caller: &Caller) -> Vec<ClusterImageStatus<'a>> {
    let (policy, mut users) = (ImageHolderPolicy::new(state), state.cluster_image_users());
    let mut listed = Vec::new();
    for image in state.cluster_images.values() {
        if caller.authorize_repository(Permission::Read, &image.repository).is_ok() {
            let users = users.remove(&image.id()).into_iter().flatten();
            let users = users.filter(|user| caller.sees_image_user(state, user)).collect();
            listed.push(ClusterImageStatus {
                image,
                holders: policy.reachable_holders(image).collect(),
                users,
            });
        }
    }
    listed.dyn_sort_by_key(|status| {
        (status.image.repository.clone(), std::cmp::Reverse(status.image.pushed_at))
    });
    listed
}

/// Removes a cluster image that nothing uses. If the reference names one of several tags, removes only that tag.
pub async fn remove(
    app: &App,
    by: &ChangeOrigin,
    reference: &ClusterImageReference,
) -> Result<(), Error> {
    by.caller.authorize_repository(Permission::Deploy, &reference.repository)?;
    let decide = |read: &RequestStateSnapshot| {
        let state = &read.view;
        let image = state.resolve_cluster_image(reference).ok_or_else(|| {
            Error::missing(format!(
                "the cluster has no image {reference}: `swarm image ls --cluster` lists its images"
            ))
        })?;
        if reference.digest.is_none() && image.tags.len() > 1 {
            return Ok(vec![without_tag(image, reference.tag_or_default())]);
        }
        if let Some(users) = state.cluster_image_users().get(&image.id()) {
            let visible = users.iter().filter(|user| by.caller.sees_image_user(state, user));
            let names: Vec<_> = visible.map(ToString::to_string).collect();
            let names =
                if names.is_empty() { "another stack".to_owned() } else { names.join(", ") };
            return Err(Error::conflict(format!(
                "the image {reference} is in use by {names}: remove the image once no service, task or rollback needs it"
            )));
        }
        let expect = Precondition::At(image.meta.revision);
        Ok(vec![Change::Delete { key: ObjectKey::ClusterImage(image.id()), expect }])
    };
    app.change(by, decide).await
}

/// Returns the change that replaces an image's record, unless the record has changed since it was read.
pub fn update(image: ClusterImage) -> Change {
    let expect = Precondition::At(image.meta.revision);
    Change::Put { object: Object::ClusterImage(Arc::new(image)), expect }
}

fn without_tag(image: &ClusterImage, tag: &str) -> Change {
    let mut image = image.clone();
    image.tags.remove(tag);
    update(image)
}

/// Asks nodes for the blobs that they hold. Nodes that do not respond are left out.
pub async fn inventories(tunnels: &NodeTunnels, nodes: BTreeSet<NodeId>) -> BlobInventories {
    let queries =
        nodes.into_iter().map(|node| async move { (node, tunnels.blob_inventory(node).await) });
    let mut responses = stream::iter(queries).buffer_unordered(MAX_CONCURRENT_QUERIES);
    let mut found = BlobInventories::new();
    while let Some((node, response)) = responses.next().await {
        match response {
            Ok(held) => drop(found.insert(node, held)),
            Err(error) => {
                tracing::debug!(node.id = %node, %error, "failed to list the blobs of a node")
            }
        }
    }
    found
}

impl From<BlobStoreError> for Error {
    fn from(error: BlobStoreError) -> Self {
        let kind = match &error {
            BlobStoreError::Mismatch(_) => ErrorKind::Invalid,
            BlobStoreError::DiskFull(_) => ErrorKind::NoSpace,
            BlobStoreError::NoSource(_) => ErrorKind::Conflict,
            BlobStoreError::Failed(_) => ErrorKind::Internal,
            BlobStoreError::Interrupted(_) => ErrorKind::Unavailable,
        };
        Self::new(kind, error.to_string())
    }
}
