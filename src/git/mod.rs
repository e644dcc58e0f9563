//! Git jobs: sandboxed processes that read a repository and deploy its commits.
//!
//! ```text
//!   daemon (`runner`) ─ job on standard input ─▶ swarm git-job (`job`) ─▶ git, as nobody (`repository`)
//!          ▲                                         │ chroot to the checkout, as nobody (`sandbox`)
//!          └──── API socket with a deployer's rights ┘
//! ```
//!
//! The repository is not trusted. Its files are read only after `sandbox` has made the checkout the root directory of the
//! process, so the kernel confines every path and symbolic link, whichever code opens it.

mod job;
mod protocol;
mod repository;
mod runner;
mod sandbox;

pub use job::run_job;
pub(crate) use runner::GitProcessRunner;
