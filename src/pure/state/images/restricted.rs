//! Records with each new spec version which of its images the nodes must check (`domain/cluster_image/isolation`).

use std::sync::Arc;

use swarm_domain::SpecVersion;
use swarm_domain::cluster_image::{ClusterImageReference, RestrictedImages};

use crate::{Change, Object, State};

/// The images that the author of a change may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageAccess {
    /// Those of every stack.
    AllStacks,
    /// Those of the service's own stack, and those that belong to none.
    OwnStack,
}

impl State {
    /// Records the restricted images of the new spec versions in `changes`.
    pub fn record_restricted_images(&self, author: ImageAccess, changes: &mut [Change]) {
        for change in changes {
            if let Change::Put { object: Object::SpecVersion(version), .. } = change
                && self.spec(version.service, version.number).is_none()
                // A one-off task has the images of the service that it copies.
                && !version.spec.is_one_off()
            {
                Arc::make_mut(version).restricted_images = self.restricted_images(version, author);
            }
        }
    }

    /// An image that the service has had before, or that a canary takes from its primary service, is treated as it was then.
    /// So neither a deployer's rollback nor an admin's unrelated update changes what may run.
    fn restricted_images(&self, new: &SpecVersion, author: ImageAccess) -> RestrictedImages {
        let primary = self.primary_of(&new.spec).map(|it| it.service.id);
        let services = [Some(new.service), primary].into_iter().flatten();
        let earlier: Vec<_> =
            services.flat_map(|id| self.specs.range((id, 0)..=(id, u64::MAX))).collect();
        let is_restricted = |image: &&str| {
            let uses = earlier.iter().filter(|(_, it)| images(it).any(|it| it == *image));
            let restrictions = uses.map(|(_, it)| it.restricted_images.contains(*image));
            restrictions.reduce(|a, b| a && b).unwrap_or(author == ImageAccess::OwnStack)
        };
        images(new).filter(is_restricted).map(str::to_owned).collect()
    }
}

/// The images of a version, except cluster images, which the managers authorize.
fn images(version: &SpecVersion) -> impl Iterator<Item = &str> {
    let all = version.spec.task_template.containers().map(|it| it.image.as_str());
    all.filter(|it| !it.is_empty() && !matches!(ClusterImageReference::parse(it), Ok(Some(_))))
}
