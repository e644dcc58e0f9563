//! Decides whether a node whose journal hangs gives up its leases. A failover loses writes, so it does so only if the disk of
//! its volumes has failed too.

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use swarm_domain::node::usage::DataDirectoryKind;

use crate::AgentHandle;

/// How long a write to the volumes' disk may take, and the pause between two of them.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(agent: AgentHandle) {
    let mut journal = agent.shared.is_disk_hanging.subscribe();
    while journal.wait_for(|hangs| *hangs).await.is_ok() {
        let release = async {
            while volumes_accept_writes(&agent).await {
                agent.deps.env.clock.sleep(PROBE_TIMEOUT).await;
            }
            agent.shared.is_releasing_leases.send_replace(true);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            _ = journal.changed() => {}
            () = release => {}
        }
        agent.shared.is_releasing_leases.send_replace(false);
    }
}

async fn volumes_accept_writes(agent: &AgentHandle) -> bool {
    let directories = agent.shared.directories.borrow().clone();
    let Some(volumes) = directories.into_iter().find(|it| it.kind == DataDirectoryKind::Volumes)
    else {
        return false;
    };
    let written = agent.scope.blocking(move || probe_write(&volumes.path));
    matches!(agent.deps.env.clock.timeout(PROBE_TIMEOUT, written).await, Ok(Some(Ok(()))))
}

fn probe_write(directory: &str) -> io::Result<()> {
    let opened =
        std::fs::File::options().write(true).custom_flags(OFlag::O_TMPFILE.bits()).open(directory);
    let mut file = match opened {
        // The file system has no unnamed files, so the directory's inode is written instead.
        Err(error) if error.raw_os_error() == Some(Errno::EOPNOTSUPP as i32) => {
            let directory = std::fs::File::open(directory)?;
            directory.set_permissions(directory.metadata()?.permissions())?;
            return directory.sync_all();
        }
        opened => opened?,
    };
    file.write_all(b"\n")?;
    file.sync_all()
}
