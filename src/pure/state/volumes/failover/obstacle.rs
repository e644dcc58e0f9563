//! The reasons why volumes do not fail over automatically.

use std::fmt;
use std::time::Duration;

use swarm_domain::volume::failover::seconds_rounded_up;
use swarm_domain::volume::fault::{DiskFault, VolumeFault};

/// The reason why a group of volumes does not fail over automatically. Its text includes the next step, if there is one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverObstacle {
    /// Neither a command nor a label requests failover, or no service uses the volumes.
    NotRequested,
    /// The cluster was restored. Holds where a newer copy is or may be.
    Uncertain(String),
    /// The named global service has its own data in one of the volumes.
    GlobalService(String),
    /// The named service writes to one of the volumes, and a disconnected node would not stop it.
    NotAtMostOnce(String),
    /// A task on the lost node writes to one of the volumes, and the node does not stop it.
    UnfencedTask {
        /// The name of the task's service.
        service: String,
        /// The name of the lost node.
        host: String,
        /// The command that removes that node.
        removal: String,
    },
    /// A task writes to one of the volumes, and its node, which is up, does not report that it would stop it.
    NotFenced {
        /// The name of the task's service.
        service: String,
        /// The name of the node.
        host: String,
    },
    /// The volumes are on a manager without which the others commit nothing.
    NoQuorum {
        /// The name of the manager.
        host: String,
        /// The command that moves the volumes to the standby node, if that is a worker.
        move_command: Option<String>,
    },
    /// The daemon of a node has exited, so that nothing stops its containers.
    DaemonExited {
        /// The name of the node.
        host: String,
        /// The command that removes it.
        removal: String,
    },
    /// The standby node has renewed the lease of the lost node, or still gets responses from its host.
    SourceResponds {
        /// The name of the node with the current copies.
        source: String,
        /// The name of the node with the standby copies.
        standby: String,
    },
    /// No node was chosen for the standby copies. Holds the reason why the first other node is unsuitable, if any.
    NoStandbyNode(Option<String>),
    /// The named node with the standby copies is down or was removed.
    StandbyLost(String),
    /// The node with the standby copies cannot take over, for the given reason.
    UnsuitableStandby(String),
    /// The node with the standby copies could not start the services, because a disk accepts no writes.
    StandbyDisk {
        /// The name of the node.
        host: String,
        /// The volume whose standby copy is on the disk; `None` for the disk with the daemon's state.
        volume: Option<String>,
        fault: DiskFault,
    },
    /// The named node with the standby copies was withdrawn from the lease.
    Withdrawn(String),
    /// The named node does not have complete standby copies of all volumes.
    NoCopy(String),
    /// The standby copies lack more writes than the policy allows.
    TooOld {
        /// The name of the node with the standby copies.
        host: String,
        /// The period whose writes the copies lack.
        age: Duration,
        /// The longest such period that the policy allows.
        max_age: Duration,
    },
}

impl fmt::Display for FailoverObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remove =
            |host: &str, removal: &str| format!("once {host} is switched off, run `{removal}`");
        match self {
            Self::NotRequested => write!(f, "failover is not enabled"),
            Self::Uncertain(place) => write!(f, "the cluster was restored ({place})"),
            Self::GlobalService(service) => write!(
                f,
                "the global service {service} has its own data in one of the volumes, which \
                 cannot leave its node"
            ),
            Self::NotAtMostOnce(service) => write!(
                f,
                "a disconnected node would not stop {service}, which writes to the data: run \
                 `swarm service update --once {service}`, or give it the label swarm.once=true in \
                 its stack file"
            ),
            Self::UnfencedTask { service, host, removal } => {
                write!(
                    f,
                    "a task of {service} may still write on {host}: {}",
                    remove(host, removal)
                )
            }
            Self::NotFenced { service, host } => {
                write!(f, "{host} would not stop the running task of {service} if it were cut off")
            }
            Self::NoQuorum { host, move_command } => {
                write!(f, "the managers have no quorum without {host}: ")?;
                match move_command {
                    Some(command) => write!(f, "run `{command}`, or have three managers"),
                    None => write!(f, "start or repair the other managers, or have three"),
                }
            }
            Self::DaemonExited { host, removal } => write!(
                f,
                "the daemon of {host} has exited, so its containers may still run: {}",
                remove(host, removal)
            ),
            Self::SourceResponds { source, standby } => write!(
                f,
                "{standby}, which has the standby copy, has not lost {source} too, so the old task may be running: \
                 repair the daemon of {source} or its connection to the managers, or switch it off"
            ),
            Self::NoStandbyNode(None) => write!(f, "no other node has a standby copy"),
            Self::NoStandbyNode(Some(reason)) => {
                write!(f, "no other node can keep a standby copy: {reason}")
            }
            Self::StandbyLost(host) => {
                write!(f, "{host}, which has the standby copy, is down or was removed")
            }
            Self::UnsuitableStandby(reason) => f.write_str(reason),
            Self::StandbyDisk { host, volume, fault } => {
                f.write_str(&standby_disk_reason(host, volume.as_deref(), *fault))
            }
            Self::Withdrawn(host) => write!(
                f,
                "the standby copy on {host} was unavailable or too old, so the service was left to run without a lease"
            ),
            Self::NoCopy(host) => write!(f, "{host} has no complete standby copy"),
            Self::TooOld { host, age, max_age } => write!(
                f,
                "the standby copy on {host} lacks {}s of writes, plus any that a disconnected node \
                 accepts until it has stopped its tasks, and the maximum age is {}s",
                seconds_rounded_up(*age),
                max_age.as_secs()
            ),
        }
    }
}

fn standby_disk_reason(host: &str, volume: Option<&str>, fault: DiskFault) -> String {
    let content = match volume {
        Some(volume) => format!("the standby copy of {volume} on {host}"),
        None => format!("the daemon's state on the standby host {host}"),
    };
    let remedy = match fault {
        DiskFault::Full => "free up space there",
        DiskFault::Hung | DiskFault::Failing => "repair the disk",
    };
    format!("{content} {}: {remedy}", VolumeFault::Disk(fault))
}
