//! Sets the DNS servers of containers that join a cluster network while they run.
//!
//! The engine writes a container's `resolv.conf` with its embedded DNS server (127.0.0.11), which forwards unknown names
//! to the host's DNS servers. Those cannot resolve services, so the file is changed to name the cluster's DNS server
//! instead. The engine writes it again whenever the container starts. An event would arrive after the container's first query, so
//! the file is watched with inotify.

use std::collections::BTreeMap;
use std::io;
use std::mem::MaybeUninit;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use swarm_domain::task::attachment;
use swarm_env::AsyncTaskScope;
use tokio::io::unix::AsyncFd;

use super::DockerRuntime;
use crate::{Error, NameServerChange};

const FILE_NAME: &str = "resolv.conf";
/// The `resolv.conf` line for the engine's embedded DNS server.
const ENGINE_NAMESERVER: &str = "nameserver 127.0.0.11";
/// The comment line that precedes the cluster's DNS servers in a container's `resolv.conf`.
const SWARM_MARKER: &str = "# The swarm's name servers:";

impl DockerRuntime {
    pub(super) async fn update_resolv_conf(
        &self,
        id: &str,
        change: NameServerChange,
    ) -> Result<Option<PathBuf>, Error> {
        let found = self.inspect_raw(id).await?;
        let (NameServerChange::Add(server) | NameServerChange::Remove(server)) = change;
        let servers = found.host_config.and_then(|host| host.dns).unwrap_or_default();
        let labels = found.config.and_then(|it| it.labels).unwrap_or_default();
        // The engine forwards to this node's DNS server if the container was created in a cluster network.
        let is_forwarded = labels.contains_key(attachment::LABEL) && !servers.is_empty()
            || servers.contains(&server.to_string());
        // The engine reports the file's path only once the container has run.
        let path = found.resolv_conf_path.filter(|path| !path.is_empty()).map(PathBuf::from);
        let path = match path {
            _ if is_forwarded => return Ok(None),
            Some(path) => path,
            None => self.containers_directory().await?.join(id).join(FILE_NAME),
        };
        let failed = |error| Error::Transient(format!("cannot update {FILE_NAME}: {error}"));
        let watcher = self.resolv_conf_watcher().map_err(failed)?;
        match self.scope.blocking(move || watcher.change(&path, change)).await {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
            _ => {
                let is_running = found.state.and_then(|it| it.running) == Some(true);
                let namespace = found.network_settings.and_then(|it| it.sandbox_key);
                Ok(namespace.filter(|_| is_running).map(PathBuf::from))
            }
        }
    }

    pub(super) async fn containers_directory(&self) -> Result<PathBuf, Error> {
        let info = |docker: bollard::Docker| async move { docker.info().await };
        let info = self.call(super::Act::Query, super::FAST_REQUEST_TIMEOUT, info).await?;
        Ok(Path::new(&info.docker_root_dir.unwrap_or_default()).join("containers"))
    }

    fn resolv_conf_watcher(&self) -> io::Result<Arc<ResolvConfWatcher>> {
        let mut known = self.resolv_confs.lock();
        if let Some(watcher) = &*known {
            return Ok(Arc::clone(watcher));
        }
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        #[expect(
            deprecated,
            reason = "sound for an `OwnedFd`, and its successor has no safe signature"
        )]
        let inotify = AsyncFd::with_interest(inotify, tokio::io::Interest::READABLE)?;
        let watcher = Arc::new(ResolvConfWatcher { inotify, files: Mutex::default() });
        self.scope.spawn("resolv.conf watcher", Arc::clone(&watcher).run(self.scope.clone()));
        Ok(Arc::clone(known.insert(watcher)))
    }
}

/// Keeps the cluster's DNS servers in the `resolv.conf` files of containers.
#[derive(Debug)]
pub(super) struct ResolvConfWatcher {
    inotify: AsyncFd<OwnedFd>,
    /// By the watch descriptor of the container's directory. The lock also serializes the writes.
    files: Mutex<BTreeMap<i32, WatchedFile>>,
}

#[derive(Debug)]
struct WatchedFile {
    path: PathBuf,
    servers: Vec<Ipv4Addr>,
}

impl ResolvConfWatcher {
    fn change(&self, path: &Path, change: NameServerChange) -> io::Result<()> {
        let directory = path.parent().ok_or(io::ErrorKind::NotFound)?;
        let mut files = self.files.lock();
        let flags = WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO;
        let watch = inotify::add_watch(&self.inotify, directory, flags)?;
        let new = || WatchedFile { path: path.to_owned(), servers: Vec::new() };
        let servers = &mut files.entry(watch).or_insert_with(new).servers;
        match change {
            NameServerChange::Add(addr) if servers.contains(&addr) => {}
            NameServerChange::Add(addr) => servers.push(addr),
            NameServerChange::Remove(addr) => servers.retain(|it| *it != addr),
        }
        write(path, change)
    }

    async fn run(self: Arc<Self>, scope: AsyncTaskScope) {
        while let Ok(mut ready) = self.inotify.readable().await {
            ready.clear_ready();
            let watcher = Arc::clone(&self);
            scope.blocking(move || watcher.handle_events()).await;
        }
    }

    fn handle_events(&self) {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);
        while let Ok(event) = events.next() {
            let mut files = self.files.lock();
            if event.events().contains(ReadFlags::IGNORED) {
                files.remove(&event.wd());
            }
            let is_it = event.file_name().is_some_and(|it| it.to_bytes() == FILE_NAME.as_bytes());
            let Some(file) = files.get(&event.wd()).filter(|_| is_it) else { continue };
            for server in &file.servers {
                if let Err(error) = write(&file.path, NameServerChange::Add(*server)) {
                    tracing::debug!(%error, "cannot update the resolv.conf of a container");
                }
            }
        }
    }
}

fn write(path: &Path, change: NameServerChange) -> io::Result<()> {
    let after = updated_resolv_conf(&std::fs::read_to_string(path)?, change);
    // Write in place: the container has this inode mounted.
    after.map_or(Ok(()), |after| std::fs::write(path, after))
}

/// A container's `resolv.conf` with a DNS server of the cluster added or removed; `None` if there is nothing to change.
fn updated_resolv_conf(text: &str, server: NameServerChange) -> Option<String> {
    let named: Vec<&str> =
        text.lines().filter_map(|line| line.strip_prefix(SWARM_MARKER)).collect();
    let mut ours: Vec<Ipv4Addr> =
        named.iter().flat_map(|line| line.split_whitespace()).flat_map(str::parse).collect();
    let before = ours.clone();
    match server {
        // A file without the engine's DNS server was written by something else.
        NameServerChange::Add(_)
            if ours.is_empty() && !text.lines().any(|line| line == ENGINE_NAMESERVER) => {}
        NameServerChange::Add(addr) if !ours.contains(&addr) => ours.push(addr),
        NameServerChange::Remove(addr) => ours.retain(|known| *known != addr),
        NameServerChange::Add(_) => {}
    }
    if ours == before {
        return None;
    }
    let is_replaced = |line: &str| {
        let own = line.strip_prefix("nameserver ").and_then(|addr| addr.parse().ok());
        line == ENGINE_NAMESERVER
            || line.starts_with(SWARM_MARKER)
            || own.is_some_and(|addr| before.contains(&addr))
    };
    let names: Vec<_> = ours.iter().map(ToString::to_string).collect();
    let mut lines = match names.is_empty() {
        true => vec![ENGINE_NAMESERVER.to_owned()],
        false => vec![format!("{SWARM_MARKER} {}", names.join(" "))],
    };
    lines.extend(names.iter().map(|name| format!("nameserver {name}")));
    lines.extend(text.lines().filter(|line| !is_replaced(line)).map(str::to_owned));
    Some(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_uses_swarm_dns_while_attached_to_a_network() {
        let [one, two] = [[10, 1, 0, 2], [10, 2, 0, 2]].map(Ipv4Addr::from);
        let engines = "nameserver 127.0.0.11\nsearch corp.example\noptions ndots:0\n";
        let first = updated_resolv_conf(engines, NameServerChange::Add(one)).unwrap();
        let wanted = "# The swarm's name servers: 10.1.0.2\nnameserver 10.1.0.2\n\
                      search corp.example\noptions ndots:0\n";
        assert_eq!(first, wanted);
        assert_eq!(updated_resolv_conf(&first, NameServerChange::Add(one)), None);
        let both = updated_resolv_conf(&first, NameServerChange::Add(two)).unwrap();
        assert!(both.contains("nameserver 10.1.0.2\nnameserver 10.2.0.2\nsearch"), "{both}");
        let second = updated_resolv_conf(&both, NameServerChange::Remove(one)).unwrap();
        assert!(!second.contains("10.1.0.2"), "{second}");
        assert_eq!(
            updated_resolv_conf(&second, NameServerChange::Remove(two)).as_deref(),
            Some(engines)
        );
        assert_eq!(updated_resolv_conf(engines, NameServerChange::Remove(two)), None);
    }

    #[test]
    fn custom_resolv_conf_is_left_unchanged() {
        assert_eq!(
            updated_resolv_conf(
                "nameserver 9.9.9.9\n",
                NameServerChange::Add([10, 1, 0, 2].into())
            ),
            None
        );
    }
}
