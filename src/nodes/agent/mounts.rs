//! What a container mounts beside its volumes: task files, host paths, images and subpaths.

pub(crate) mod files;
pub(crate) mod host_paths;
pub(crate) mod image_mounts;
pub(crate) mod subpaths;
