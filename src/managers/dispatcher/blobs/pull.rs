//! Serves an agent that asks for the content or a blob of a cluster image. A node gets only the images of its own tasks.

use std::collections::BTreeSet;

use swarm_domain::NodeId;
use swarm_domain::cluster_image::blob_store::BlobStoreError;
use swarm_domain::cluster_image::{ClusterImage, ClusterImageReference};
use swarm_state::View;
use swarm_transport::{Tunnel, send_blob_response};
use swarm_wire::node::ImageRequest;

use crate::tunnels::NodeTunnels;

impl NodeTunnels {
    /// Responds to a node's request for the content of an image, or transfers one of the image's blobs to the node.
    pub(crate) async fn serve_image(self, node: NodeId, request: ImageRequest, mut tunnel: Tunnel) {
        let image = image_of_task(&self.store.view(), node, &request.image);
        if request.blob.is_empty() {
            return send_blob_response(&tunnel.to, image.map(|image| image.content)).await;
        }
        let transferred = async {
            let blobs = image?.content.blobs();
            let blob = blobs.into_iter().find(|it| request.blob.parse() == Ok(it.digest));
            let blob = blob.ok_or_else(|| {
                BlobStoreError::Failed("the image does not contain the requested blob".to_owned())
            })?;
            // Images share layers, so the holders of other images are sources, too.
            let holders: BTreeSet<NodeId> = {
                let view = self.store.view();
                let sharing = view.cluster_images.values().filter(|image| {
                    image.content.platforms.iter().any(|it| it.blobs().any(|it| it == blob))
                });
                sharing.flat_map(|image| image.holders.iter().copied()).collect()
            };
            self.transfer_blob(node, &mut tunnel, blob, &holders).await
        };
        let outcome = transferred.await;
        send_blob_response(&tunnel.to, outcome).await;
    }
}

/// Returns the record of an image, provided that an unfinished task on the node, or the update that will replace such
/// a task, names the image.
fn image_of_task(view: &View, node: NodeId, image: &str) -> Result<ClusterImage, BlobStoreError> {
    let wanted = ClusterImageReference::parse(image).ok().flatten();
    let wanted = wanted.and_then(|it| Some((it.repository, it.digest?)));
    let wanted = wanted.filter(|(repository, digest)| {
        let tasks = view.tasks_on(node).filter(|task| !task.status.state.is_terminal());
        let specs = tasks.flat_map(|task| {
            view.spec(task.service, task.spec).into_iter().chain(view.version_to_prefetch(task))
        });
        let mut named = specs.flat_map(|version| version.spec.task_template.cluster_images());
        named.any(|it| it.repository == *repository && it.digest == Some(*digest))
    });
    let (repository, digest) = wanted.ok_or_else(|| {
        BlobStoreError::Failed("no task on this node uses the requested image".to_owned())
    })?;
    view.cluster_image(&repository, digest).cloned().ok_or_else(|| {
        BlobStoreError::NoSource(format!(
            "the cluster no longer has the image with digest {digest}: push it again with `swarm stack deploy` or \
             `swarm image push`"
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_domain::{ServiceSpec, Task, TaskState};
    use swarm_state::fixtures::{cluster_image, commit, create, node_id, placed, small, version};

    use super::*;

    #[test]
    fn node_gets_only_the_images_of_its_unfinished_tasks() {
        let (web, db) = (cluster_image("shop/web", "a", &[3]), cluster_image("shop/db", "b", &[3]));
        let name = |it: &ClusterImage| format!("swarm.invalid/{}@{}", it.repository, it.digest);
        let mut state = small();
        for image in [&web, &db] {
            state.cluster_images.insert(image.id(), Arc::new(image.clone()));
        }
        let mut spec = ServiceSpec::default();
        spec.task_template.container_spec.image = name(&web);
        let running = Task { spec: 2, ..placed(1, 1, 1, TaskState::Running) };
        let ended = Task { spec: 2, ..placed(2, 1, 2, TaskState::Shutdown) };
        let changes = vec![create(version(1, 2, spec)), create(running), create(ended)];
        commit(&mut state, changes).0.unwrap();
        let view = View::new(state);
        let fetch = |node, image: &str| image_of_task(&view, node_id(node), image);

        assert_eq!(fetch(1, &name(&web)).unwrap().digest, web.digest);
        let other_repository = format!("swarm.invalid/shop/db@{}", web.digest);
        for (node, image) in [
            (1, name(&db)),
            (1, other_repository),
            (1, "swarm.invalid/shop/web:1".to_owned()),
            (2, name(&web)),
            (3, name(&web)),
        ] {
            let refusal = fetch(node, &image).unwrap_err().to_string();
            assert!(refusal.contains("no task on this node"), "{node}, {image}: {refusal}");
        }
    }
}
