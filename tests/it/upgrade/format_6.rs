//! The fields that format 6 added to stored objects, with their bytes.

mod cluster_volumes;
mod failover;
mod git_repairs;
mod lineage;
mod one_to_one_nat;
mod restricted_images;
mod unmounted_data;
