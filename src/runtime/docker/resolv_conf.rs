//! Sets the DNS servers of containers that join a cluster network while they run.
//!
//! The engine writes a container's `resolv.conf` with its embedded DNS server (127.0.0.11), which forwards unknown names
//! to the host's DNS servers. Those cannot resolve services, so the file is changed to name the cluster's DNS server
//! instead; the engine leaves a changed file alone until the container restarts.

use std::net::Ipv4Addr;

use super::{Act, DockerRuntime, FAST_REQUEST_TIMEOUT};
use crate::{Error, NameServerChange};

/// The `resolv.conf` line for the engine's embedded DNS server.
const ENGINE_NAMESERVER: &str = "nameserver 127.0.0.11";
/// The comment line that precedes the cluster's DNS servers in a container's `resolv.conf`.
const SWARM_MARKER: &str = "# The swarm's name servers:";

impl DockerRuntime {
    pub(super) async fn update_resolv_conf(
        &self,
        id: String,
        server: NameServerChange,
    ) -> Result<(), Error> {
        let found = self
            .call(Act::Query, FAST_REQUEST_TIMEOUT, |docker| async move {
                docker.inspect_container(&id, None).await
            })
            .await?;
        let is_chosen =
            found.host_config.and_then(|host| host.dns).is_some_and(|it| !it.is_empty());
        let Some(path) = found.resolv_conf_path.filter(|path| !path.is_empty() && !is_chosen)
        else {
            return Ok(());
        };
        let changed = self.scope.blocking(move || {
            let before = std::fs::read_to_string(&path)?;
            match updated_resolv_conf(&before, server) {
                // Write in place: the container has this inode mounted.
                Some(after) => std::fs::write(&path, after),
                None => Ok(()),
            }
        });
        match changed.await {
            Some(Err(error)) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::Transient(format!("cannot update the container's resolv.conf: {error}")))
            }
            _ => Ok(()),
        }
    }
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
