//! Separate executors for TLS handshakes, and for the connections of agents and of peers without a certificate.
//!
//! A thousand agents that connect or get updates at once keep every thread busy for seconds. The managers' messages must not
//! wait in the same queue: the load alone could cost a leader its leadership. Likewise, a flood of new connections delays only
//! other new connections.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// A Tokio runtime that can be dropped in an async task of another one.
#[derive(Debug)]
pub(super) struct SeparateRuntime {
    runtime: Option<Runtime>,
    pub(super) handle: Handle,
}

impl SeparateRuntime {
    /// Starts a thread for each core.
    pub(super) fn for_agents() -> io::Result<Self> {
        Self::start(Builder::new_multi_thread().enable_all().thread_name("swarm-agents"))
    }

    /// Starts one thread, so that handshakes never take more than one core.
    pub(super) fn for_handshakes() -> io::Result<Self> {
        Self::start(
            Builder::new_multi_thread()
                .worker_threads(1)
                .enable_time()
                .thread_name("swarm-handshake"),
        )
    }

    fn start(builder: &mut Builder) -> io::Result<Self> {
        let runtime = builder.build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for SeparateRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
