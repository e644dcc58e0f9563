//! Consensus: the replicated store. No other crate refers to openraft or bincode.
//!
//! Other crates use only [`Store`]: they read a [`View`](swarm_state::View), propose [`Change`](swarm_state::Change)s,
//! wait for the changes of others and look up the leader. The leader and the daemon hold a [`RaftMemberHandle`], too.
//!
//! ```text
//!   Store ─ replica ─┬─ proposer ─▶ openraft ─┬─ log ─ writer ─ record, floor ─▶ env::LogDisk
//!                    │                        ├─ machine ─ snapshots ─▶ env::files
//!                    └─ link (to the leader)  └─ peer ─ link ─▶ transport
//!   server ─▶ inbound ─▶ openraft, proposer          watcher: leadership; fast failover
//! ```

pub mod archive;
mod codec;
mod error;
mod freshness;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod handle;
mod leadership;
mod log;
mod machine;
#[cfg(any(test, feature = "test-util"))]
mod memory;
pub mod object;
mod offload;
mod outdated_format;
mod peer;
mod proposer;
mod replica;
mod salvage;
mod space;
mod start;
pub mod storage;
mod store;
mod types;

#[cfg(test)]
mod tests;

pub use error::Error;
pub use freshness::{FreshnessMonitor, STATE_OUTDATED, StateFreshness};
pub use handle::{
    CompactionPolicy, RaftMemberHandle, RaftMemberHealth, RaftSettings, ReplicationProgress,
};
pub use leadership::fitness::LeaderIneligibilityReason;
pub use leadership::leading::while_leading;
pub use leadership::watcher::RaftMembershipStatus;
pub use log::floor::owner;
pub use peer::inbound::InboundRpcHandler;
pub use peer::link::grpc_transport;
pub use peer::server::RaftRpc;
pub use peer::{HeartbeatSender, PeerError, PeerTransport, RaftPeer};
pub use salvage::{SalvagedState, epoch, salvage, seed_new_group};
pub use start::start;
pub use store::{EventBacklog, Leadership, ProposalOrigin, ProposeError, ReadError, Store};
