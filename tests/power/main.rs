//! Real power cuts, failing disks and damage: processes of the production code run on the tests'
//! own file system, which loses unsynced data, and on damaged directories.

mod child;
mod cuts;
mod disk_model;
mod failures;
mod images;
mod mount;
mod mutations;
mod process;
mod rng;
#[path = "../support/skip.rs"]
mod skip;
