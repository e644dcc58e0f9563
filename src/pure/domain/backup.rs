//! Backups of volumes: their schedules, file names, retention and restore tests, and the choice of a backup to restore.

pub mod choice;
pub mod container;
pub mod labels;
pub mod name;
pub mod plan;
pub mod preset;
pub mod restore_test;
pub mod retention;
