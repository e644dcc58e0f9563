//! The engine's side of image mounts. The agent unpacks the image and mounts it at a mount point on the host
//! (`agent/mounts/image_mounts`), and the container gets a read-only bind mount of that mount point.

use std::path::PathBuf;

use swarm_domain::cluster_image::ClusterImageReference;

use super::ContainerCreationInput;
use super::subpaths::mount_point;

/// A mount of the files of a cluster image in one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageMount {
    pub image: ClusterImageReference,
    /// The file or directory of the image that is mounted; empty for the whole image.
    pub subpath: String,
    /// The path on the host at which the agent mounts the files.
    pub mount_point: PathBuf,
}

pub fn image_mounts(plan: &ContainerCreationInput) -> Vec<ImageMount> {
    let mounts = plan.spec.task_template.container_spec.mounts.iter().enumerate();
    let images = mounts.filter_map(|(index, mount)| {
        Some(ImageMount {
            image: mount.mounted_image()?,
            subpath: mount.image_subpath().to_owned(),
            mount_point: mount_point(plan, index),
        })
    });
    images.collect()
}

#[cfg(test)]
mod tests {
    use bollard::models::MountType;
    use serde_json::json;

    use super::super::create_body;
    use super::super::fixtures::plan_of;
    use super::*;

    #[test]
    fn the_engine_gets_a_read_only_bind_mount_even_if_the_spec_says_writable() {
        let mount = json!({"Type": "image", "Source": "swarm.invalid/shop/site", "Target": "/srv"});
        let spec = json!({"TaskTemplate": {"ContainerSpec": {"Image": "app", "Mounts": [mount]}}});
        let plan = plan_of(serde_json::from_value(spec).unwrap());
        let mount = create_body(&plan).unwrap().host_config.unwrap().mounts.unwrap().remove(0);
        assert_eq!((mount.typ, mount.read_only), (Some(MountType::BIND), Some(true)));
        assert_eq!(mount.source.as_deref(), image_mounts(&plan)[0].mount_point.to_str());
    }
}
