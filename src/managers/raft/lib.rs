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
mod compaction;
mod entry_clock;
mod error;
mod fitness;
mod floor;
mod forwarder;
mod freshness;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod handle;
mod heartbeater;
mod inbound;
mod leading;
mod link;
mod log;
mod log_writer;
mod machine;
#[cfg(any(test, feature = "test-util"))]
mod memory;
mod messages;
pub mod object;
mod offload;
mod outdated_format;
mod peer;
mod proposer;
mod record;
mod replica;
mod salvage;
mod server;
mod snapshots;
mod space;
mod stall_monitor;
mod start;
pub mod storage;
mod store;
mod types;
mod watchdog;
mod watcher;

#[cfg(test)]
mod tests;

pub use error::Error;
pub use fitness::LeaderIneligibilityReason;
pub use floor::owner;
pub use freshness::{FreshnessMonitor, STATE_OUTDATED, StateFreshness};
pub use handle::{
    CompactionPolicy, RaftMemberHandle, RaftMemberHealth, RaftSettings, ReplicationProgress,
};
pub use inbound::InboundRpcHandler;
pub use leading::while_leading;
pub use link::grpc_transport;
pub use peer::{HeartbeatSender, PeerError, PeerTransport, RaftPeer};
pub use salvage::{SalvagedState, epoch, salvage, seed_new_group};
pub use server::RaftRpc;
pub use start::start;
pub use store::{EventBacklog, Leadership, ProposalOrigin, ProposeError, ReadError, Store};
pub use watcher::RaftMembershipStatus;
