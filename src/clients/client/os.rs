//! Operating system access for clients: clocks, timers, async tasks, files and sockets.
//!
//! Clients are not part of the simulated cluster, so this module may read the system clock. No other client module does.
#![expect(clippy::disallowed_methods, reason = "clients are outside of the simulated world")]

use std::future::Future;
use std::io::{self, Read as _};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use swarm_domain::Timestamp;
use tokio::time::Instant;

/// Whether a daemon can run on this operating system.
pub const SUPPORTS_DAEMON: bool = cfg!(target_os = "linux");

/// A connection to a Unix socket.
#[cfg(unix)]
pub type LocalStream = tokio::net::UnixStream;
/// The type of a connection to a Unix socket, which cannot be opened on Windows.
#[cfg(windows)]
pub type LocalStream = tokio::io::Empty;

#[cfg(unix)]
pub(crate) async fn connect_unix_socket(path: &Path) -> io::Result<LocalStream> {
    LocalStream::connect(path).await
}

/// Fails, because tokio has no Unix sockets on Windows, where no daemon could listen on one.
#[cfg(windows)]
pub(crate) async fn connect_unix_socket(_path: &Path) -> io::Result<LocalStream> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Whether a Unix socket can be created at a path. Creates its directory, for the user alone, if it is missing.
#[cfg(unix)]
pub(crate) fn can_create_socket(path: &Path) -> bool {
    use std::os::unix::fs::DirBuilderExt as _;
    let probe = path.with_extension(std::process::id().to_string());
    let mut directories = std::fs::DirBuilder::new();
    let created =
        path.parent().is_some_and(|it| directories.recursive(true).mode(0o700).create(it).is_ok());
    created
        && std::os::unix::net::UnixListener::bind(&probe).is_ok()
        && std::fs::remove_file(probe).is_ok()
}

/// Returns `false`, because OpenSSH for Windows has no control sockets.
#[cfg(windows)]
pub(crate) const fn can_create_socket(_path: &Path) -> bool {
    false
}

#[derive(Clone, Copy, Debug)]
pub struct MonotonicInstant(Instant);

impl MonotonicInstant {
    pub fn now() -> Self {
        Self(Instant::now())
    }

    /// Returns the time that has passed since this instant.
    pub fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}

/// Returns the wall-clock time.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}

pub async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Runs a future with a timeout. Returns `None` if it does not complete in time.
pub async fn timeout<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(limit, future).await.ok()
}

/// Spawns a background task that drives a connection and ends with it.
pub fn spawn<F: Future<Output = ()> + Send + 'static>(future: F) {
    tokio::spawn(future);
}

/// Reads a file, or standard input for `-`, up to a limit.
pub fn read_input(path: &str, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let most = u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1);
    if path == "-" {
        io::stdin().lock().take(most).read_to_end(&mut bytes)?;
    } else {
        std::fs::File::open(path)?.take(most).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// Creates a file for reading and writing that only its owner can open. Fails if the file already exists. On Windows, the file
/// gets the access rights of its directory, which are private within the user's profile.
pub fn create_private_file(path: &Path) -> io::Result<std::fs::File> {
    let mut options = std::fs::OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.read(true).write(true).create_new(true).open(path)
}

/// Returns the permission bits of a file; `None` on a system that has no such bits.
#[cfg_attr(unix, expect(clippy::unnecessary_wraps, reason = "other systems return `None`"))]
pub(crate) fn permission_bits(metadata: &std::fs::Metadata) -> Option<u32> {
    #[cfg(unix)]
    return Some(std::os::unix::fs::MetadataExt::mode(metadata) & 0o777);
    #[cfg(not(unix))]
    {
        let _: &std::fs::Metadata = metadata;
        None
    }
}
