//! The fields that format 6 added to stored objects, with their bytes.

mod restricted_images;
mod git_repairs;
mod failover;
mod cluster_volumes;
mod unmounted_data;
