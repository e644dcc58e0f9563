//! Looks up the records of cluster images, and keeps the references to them in service specs valid.

use std::sync::Arc;

use swarm_domain::cluster_image::{
    ClusterImage, ClusterImageReference, ContentDigest, ImagePlatform, ImageRepository,
};
use swarm_domain::service::TaskTemplate;
use swarm_domain::{Format, Node, SpecVersion};

use crate::{Rejection, State};

/// The platforms of each cluster image from which a task's containers are created.
#[derive(Debug)]
pub struct ClusterImagePlatforms(Vec<Vec<ImagePlatform>>);

impl ClusterImagePlatforms {
    pub fn run_on(&self, node: &Node) -> bool {
        self.0.iter().all(|image| image.iter().any(|platform| platform.runs_on(node)))
    }
}

impl State {
    pub fn cluster_image(
        &self,
        repository: &ImageRepository,
        digest: ContentDigest,
    ) -> Option<&ClusterImage> {
        self.cluster_images.get(&ClusterImage::id_of(repository, digest)).map(Arc::as_ref)
    }

    /// Looks up the cluster image that a reference names: by its digest if it has one, and otherwise by its tag.
    pub fn resolve_cluster_image(
        &self,
        reference: &ClusterImageReference,
    ) -> Option<&ClusterImage> {
        if let Some(digest) = reference.digest {
            return self.cluster_image(&reference.repository, digest);
        }
        let mut images = self.cluster_images.values().map(Arc::as_ref);
        images.find(|it| {
            it.repository == reference.repository && it.tags.contains(reference.tag_or_default())
        })
    }

    /// Returns the cluster images in the repositories of a namespace; "" stands for the repositories outside any stack.
    pub fn cluster_images_in<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a ClusterImage> {
        let images = self.cluster_images.values().map(Arc::as_ref);
        images.filter(move |it| it.repository.namespace().unwrap_or_default() == namespace)
    }

    pub fn cluster_image_platforms(&self, template: &TaskTemplate) -> ClusterImagePlatforms {
        let images = template.containers().filter_map(|container| {
            self.resolve_cluster_image(&ClusterImageReference::parse(&container.image).ok()??)
        });
        let platforms = |image: &ClusterImage| {
            image.content.platforms.iter().map(|it| it.platform.clone()).collect()
        };
        ClusterImagePlatforms(images.map(platforms).collect())
    }

    /// Adds the current digest to each image that a task runs or mounts and that names a cluster image by its tag only.
    pub fn pin_cluster_images(&self, template: &mut TaskTemplate) -> Result<(), String> {
        for container in template.containers_mut() {
            self.pin_cluster_image(&mut container.image)?;
            for mount in container.mounts.iter_mut().filter(|it| it.mounted_image().is_some()) {
                self.pin_cluster_image(&mut mount.source)?;
            }
        }
        let mounted = template.mounted_images().filter_map(|it| self.resolve_cluster_image(&it));
        // A dry run has records without content for the images that are not pushed yet.
        for image in mounted.filter(|it| !it.content.platforms.is_empty()) {
            let refuse = |reason| format!("cannot mount image {}: {reason}", image.repository);
            image.content.mounted_layer().map_err(refuse)?;
        }
        Ok(())
    }

    fn pin_cluster_image(&self, name: &mut String) -> Result<(), String> {
        let parsed = ClusterImageReference::parse(name).map_err(|error| error.to_string())?;
        let Some(reference) = parsed.filter(|it| it.digest.is_none()) else { return Ok(()) };
        let image =
            self.resolve_cluster_image(&reference).ok_or_else(|| reference.not_found_message())?;
        let tag = Some(reference.tag_or_default().to_owned());
        *name = ClusterImageReference { tag, ..image.reference() }.to_string();
        Ok(())
    }

    /// Checks that the cluster has the images that a new spec version names.
    pub(crate) fn check_cluster_images_exist(
        &self,
        version: &SpecVersion,
    ) -> Result<(), Rejection> {
        // Releases without cluster images do not check this, and all managers must decide alike.
        if !self.format().has(Format::CLUSTER_IMAGES) {
            return Ok(());
        }
        let references = version.spec.task_template.cluster_images();
        let missing = references.iter().find(|it| self.resolve_cluster_image(it).is_none());
        missing.map_or(Ok(()), |it| Err(Rejection::Broken { rule: it.not_found_message() }))
    }

    /// Checks that no spec version names a cluster image that was removed.
    pub(crate) fn check_cluster_image_unused(&self, image: &ClusterImage) -> Result<(), Rejection> {
        let names_image = |version: &&Arc<SpecVersion>| {
            let references = version.spec.task_template.cluster_images();
            references
                .iter()
                .any(|it| it.digest == Some(image.digest) && it.repository == image.repository)
        };
        let Some(version) = self.specs.values().find(names_image) else { return Ok(()) };
        let (name, by) = (image.reference().to_string(), version.spec.name.clone());
        Err(Rejection::Referenced { kind: "cluster image", name, by })
    }
}
