//! The commands for the cluster itself: create, join and leave it, and manage its tokens and settings.

mod access_review;
mod acme;
pub(crate) mod admin;
mod backups;
pub(crate) mod ca;
pub(crate) mod membership;
pub(crate) mod policy;
pub(crate) mod recovery;
pub(crate) mod start;
