//! The unpacked cluster images that the tasks of this node mount. All functions block.
//!
//! ```text
//! image-mounts/images/DIGEST/        the files of an image; it gets this name only when it is complete
//! image-mounts/tasks/TASK/DIGEST     an empty file: the task's lease on the image
//! ```
//!
//! The leases are on disk, so a restarted agent never removes files that a container has mounted. A task keeps its leases
//! until it has left the node's assignments, so its replacement and the next run of a cron job find the image unpacked.

#[cfg(test)]
mod tests;
mod unpack;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::TaskId;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::volume::subpath::MissingSubpathPolicy;
use swarm_env::files::{private_dir, sync_dir};
use swarm_runtime::RootUserMapping;
use swarm_runtime::spec::ImageMount;

use super::subpaths;

/// The directory with the unpacked images of this node's image mounts. Clones share their locks.
#[derive(Clone, Debug)]
pub(crate) struct ImageMountStore {
    base: PathBuf,
    /// The lock that keeps an image from being removed while a task takes a lease on it.
    leases: Arc<Mutex<()>>,
    /// The lock that keeps two tasks from unpacking at the same time.
    unpacking: Arc<Mutex<()>>,
}

impl ImageMountStore {
    /// Creates the handle for the store, which is a subdirectory of the agent's data directory.
    pub(crate) fn new(data_dir: &Path) -> Self {
        let base = data_dir.join("image-mounts");
        Self { base, leases: Arc::default(), unpacking: Arc::default() }
    }

    fn image_dir(&self, image: ContentDigest) -> PathBuf {
        self.base.join("images").join(image.hex())
    }

    fn task_dir(&self, task: TaskId) -> PathBuf {
        self.base.join("tasks").join(task.to_string())
    }

    /// Keeps an image on this node until the task is released. Returns whether the image is unpacked already.
    pub(crate) fn lease(&self, task: TaskId, image: ContentDigest) -> io::Result<bool> {
        let _guard = lock(&self.leases);
        private_dir(&self.base)?;
        fs::create_dir_all(self.task_dir(task))?;
        File::create(self.task_dir(task).join(image.hex()))?;
        self.image_dir(image).try_exists()
    }

    /// Unpacks the only layer of a leased image, unless another task has done so meanwhile. Fails with an error of the kind
    /// [`io::ErrorKind::InvalidData`] if the layer cannot be mounted on any node.
    pub(crate) fn unpack(
        &self,
        image: ContentDigest,
        layer: impl io::Read,
        owner: RootUserMapping,
    ) -> io::Result<()> {
        let _guard = lock(&self.unpacking);
        let (complete, partial) = (self.image_dir(image), self.base.join("partial"));
        if complete.try_exists()? {
            return Ok(());
        }
        remove_tree(&partial)?;
        let images = self.base.join("images");
        fs::create_dir_all(&images)?;
        if let Err(error) = unpack::unpack(layer, &partial, owner) {
            return remove_tree(&partial).and(Err(error));
        }
        nix::unistd::syncfs(File::open(&partial)?)?;
        fs::rename(&partial, &complete)?;
        sync_dir(&images)
    }

    /// Mounts an unpacked image, or its subpath, at the mount point from which the container gets it.
    pub(crate) fn mount(&self, mount: &ImageMount) -> io::Result<()> {
        let digest = mount.image.digest.ok_or(io::ErrorKind::NotFound)?;
        let root = self.image_dir(digest);
        let source = subpaths::open_beneath(&root, &mount.subpath, MissingSubpathPolicy::Fail)?;
        subpaths::bind(&source, &mount.mount_point)
    }

    pub(crate) fn tasks(&self) -> BTreeSet<TaskId> {
        let names = entry_names(&self.base.join("tasks")).unwrap_or_default();
        names.iter().filter_map(|name| name.to_str()?.parse().ok()).collect()
    }

    /// Ends the leases of a task whose containers are gone, and removes the images that no other task has leased.
    pub(crate) fn release(&self, task: TaskId) -> io::Result<()> {
        if !self.task_dir(task).try_exists()? {
            return Ok(());
        }
        let _guard = lock(&self.leases);
        let mut leased = BTreeSet::new();
        for other in entry_names(&self.base.join("tasks"))? {
            if other != task.to_string().as_str() {
                leased.extend(entry_names(&self.base.join("tasks").join(other))?);
            }
        }
        let (images, removed) = (self.base.join("images"), self.base.join("removed"));
        remove_tree(&removed)?;
        for name in entry_names(&images)?.difference(&leased) {
            // An interrupted removal must not leave a part of the image under the image's name.
            fs::rename(images.join(name), &removed)?;
            sync_dir(&images)?;
            remove_tree(&removed)?;
        }
        remove_tree(&self.task_dir(task))
    }

    /// Removes all images and leases, when the node has left its cluster.
    pub(crate) fn remove_all(&self) -> io::Result<()> {
        remove_tree(&self.base)
    }
}

fn lock(mutex: &Mutex<()>) -> MutexGuard<'_, ()> {
    mutex.lock()
}

/// Returns the names in a directory; none if the directory does not exist.
fn entry_names(directory: &Path) -> io::Result<BTreeSet<OsString>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name())).collect(),
    }
}

/// Removes a directory with its content, without following symbolic links; succeeds if the directory does not exist.
fn remove_tree(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
