//! Stack jobs: sandboxed processes that run the client's code for a manager. They read a git repository and deploy
//! its commits, or plan and apply a change that a browser has sent.
//!
//! ```text
//!   daemon (`runner`, `git_runner`) ─ job on standard input ─▶ swarm stack-job (`process`) ─▶ git, as nobody (`repository`)
//!          ▲                                                      │ chroot, as nobody (`sandbox`)
//!          └── API socket with the rights of the caller or git source ┘
//! ```
//!
//! Stack files are not trusted. They are read only after `sandbox` has changed the root directory of the process, so the
//! kernel confines every path and symbolic link, whichever code opens it.

mod git_job;
mod git_runner;
mod process;
mod protocol;
mod repository;
mod runner;
mod sandbox;

pub use process::run;
pub use runner::StackJobProcessRunner;
