//! Process hardening at startup: no core dumps, and no new files that other users can read.
//!
//! The process holds the keys of the cluster and the secrets of tasks in memory. systemd can harden
//! the daemon, too (docs/getting-started/install.md), but not daemons that are started in other ways.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use nix::sys::prctl;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::stat::{Mode, umask};

/// Disables core dumps and sets a umask that makes new files private. A step that fails is only logged, because a daemon
/// with less protection is better than no daemon.
pub(super) fn process() {
    umask(Mode::from_bits_truncate(0o077));
    // A limit of 0 forbids core files. A process that is not dumpable is not piped to a core
    // handler either, and other users cannot read its memory.
    let limited = setrlimit(Resource::RLIMIT_CORE, 0, 0);
    let hidden = prctl::set_dumpable(false);
    for failed in [limited.err(), hidden.err()].into_iter().flatten() {
        tracing::warn!(%failed, "cannot disable core dumps for this process");
    }
}

/// Creates the run directory if it is missing. Other users may enter it, because it contains the API socket.
pub(super) fn shared_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))
}
