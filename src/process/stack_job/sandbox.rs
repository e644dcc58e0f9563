//! The confinement of a stack job: its resource limits, its private file system, and its change of root directory and user.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, chown, chroot};
use std::path::Path;

use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, killpg};
use nix::sys::stat::{Mode, umask};
use nix::sys::statvfs::statvfs;
use nix::unistd::{Gid, Uid, getpgrp, setgid, setgroups, setuid};
use swarm_env::helper_process::NOBODY;

/// The size of the job's file system in MiB. It holds the fetched objects and the checkout.
pub(super) const WORKSPACE_MIB: u64 = 256;
/// The maximum number of files and directories in the job's file system.
pub(super) const WORKSPACE_INODES: u64 = 100_000;
/// The mount point of the job's file system, which no other process sees.
const WORKSPACE: &str = "/tmp";
/// Git's home directory, with the credentials and the fetched objects. It is removed before the checkout is read.
pub(super) const GIT_HOME: &str = "/tmp/home";
const NEW_ROOT: &str = "/tmp/root";
/// The directory of the checkout, before the root directory changes.
pub(super) const CHECKOUT: &str = "/tmp/root/repository";
/// The path of the API socket, after the root directory has changed.
pub(super) const API_SOCKET: &str = "/api.sock";

/// The limits of each process of a job: 1 GiB of memory, 10 minutes of CPU time, 1,024 open files and no core dumps.
const LIMITS: [(Resource, u64); 4] = [
    (Resource::RLIMIT_DATA, 1 << 30),
    (Resource::RLIMIT_CPU, 600),
    (Resource::RLIMIT_NOFILE, 1024),
    (Resource::RLIMIT_CORE, 0),
];

/// Limits this process, and gives it a file system in memory that disappears with it. The process must have one thread.
pub(super) fn create(socket: Option<&Path>, scratch_dir: Option<&Path>) -> io::Result<()> {
    for (resource, limit) in LIMITS {
        let limit = limit.min(getrlimit(resource)?.1);
        setrlimit(resource, limit, limit)?;
    }
    // The daemon's protection from the OOM killer is inherited.
    fs::write("/proc/self/oom_score_adj", "1000")?;
    prctl::set_no_new_privs()?;
    // Files that travel with a deployment get the modes that they have in a developer's clone.
    umask(Mode::from_bits_truncate(0o022));
    unshare(CloneFlags::CLONE_NEWNS)?;
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)?;
    // These are opened first, because the new file system may hide their paths.
    let open =
        |path: &Path| File::options().read(true).custom_flags(OFlag::O_PATH.bits()).open(path);
    let socket = socket.map(open).transpose()?;
    let scratch = scratch_dir.map(open).transpose()?;
    let options = format!("size={WORKSPACE_MIB}m,nr_inodes={WORKSPACE_INODES},mode=755");
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("tmpfs"), WORKSPACE, Some("tmpfs"), flags, Some(options.as_str()))?;
    let (socket_path, scratch_path) =
        (format!("{NEW_ROOT}{API_SOCKET}"), format!("{NEW_ROOT}/tmp"));
    [GIT_HOME, CHECKOUT, &scratch_path].into_iter().try_for_each(fs::create_dir_all)?;
    File::create(&socket_path)?;
    for (source, target) in
        socket.iter().zip([&socket_path]).chain(scratch.iter().zip([&scratch_path]))
    {
        let source = format!("/proc/self/fd/{}", source.as_raw_fd());
        mount(Some(source.as_str()), target.as_str(), none, MsFlags::MS_BIND, none)?;
    }
    [GIT_HOME, CHECKOUT, &scratch_path]
        .into_iter()
        .try_for_each(|it| chown(it, Some(NOBODY), Some(NOBODY)))
}

/// Gives this process a network namespace without interfaces. The process must have one thread.
pub(super) fn leave_network() -> io::Result<()> {
    Ok(unshare(CloneFlags::CLONE_NEWNET)?)
}

/// Makes the checkout, an empty `/tmp` and the API socket all that this process can reach, and gives up root for good.
pub(super) fn enter_checkout() -> io::Result<()> {
    fs::remove_dir_all(GIT_HOME)?;
    chroot(NEW_ROOT)?;
    std::env::set_current_dir("/repository")?;
    setgroups(&[])?;
    setgid(Gid::from_raw(NOBODY))?;
    Ok(setuid(Uid::from_raw(NOBODY))?)
}

/// Whether the job's file system has no space or no inode left.
pub(super) fn is_full() -> bool {
    statvfs(WORKSPACE).is_ok_and(|it| it.blocks_available() == 0 || it.files_available() == 0)
}

/// Kills this job and its git processes when the daemon's end of standard input closes, as it does if the daemon dies.
pub(super) fn end_with_daemon() -> io::Result<()> {
    // The thread has its own descriptor, so that it does not hold the lock on standard input.
    let mut input =
        std::fs::File::from(std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned()?);
    nix::unistd::dup2_stdin(std::fs::File::open("/dev/null")?)?;
    let watch = move || {
        io::copy(&mut input, &mut io::sink()).ok();
        killpg(getpgrp(), Signal::SIGKILL).ok();
    };
    std::thread::Builder::new().spawn(watch).map(drop)
}
