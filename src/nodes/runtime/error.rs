//! The errors of calls to the container engine.

/// The reason why a call to the engine failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The call to the container engine failed in a way that a retry would not fix, so the task is rejected.
    #[error("{0}")]
    Permanent(String),
    /// The engine cannot carry out the call now; it is retried a limited number of times.
    #[error("{0}")]
    Transient(String),
    /// The engine does not respond; the call is retried until it does.
    #[error("{0}")]
    Unreachable(String),
    /// The image is not on this node and must be pulled.
    #[error("{0}")]
    NoImage(String),
    /// The container does not exist.
    #[error("no such container")]
    Missing,
    /// Another process or container uses the host port.
    #[error("{0}")]
    PortInUse(String),
    /// A container of another task still uses a device of the task; the call is retried until that container has stopped.
    #[error("{0}")]
    DeviceInUse(String),
}

/// The message for an engine whose chains of iptables are gone.
pub const ENGINE_RULES_REMOVED: &str = "another program has removed the container engine's firewall rules, so it cannot create \
    networks or publish ports: restart the engine (`systemctl restart docker`)";
