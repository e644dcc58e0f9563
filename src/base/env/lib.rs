//! The environment of the program behind small interfaces: time, randomness, disk, background
//! async tasks, and test faults.
//!
//! Managers and agents read clocks, draw random numbers and spawn async tasks only through this crate, and keep the Raft log,
//! its snapshots and the assignment journal on the device of an [`Env`], so that a simulation can replace the machine.
#![expect(
    clippy::disallowed_methods,
    reason = "this crate wraps the calls that are banned elsewhere"
)]

mod back_off;
mod buffers;
mod byte_stream;
mod clock;
pub mod crypto;
mod device;
pub mod disk;
mod entropy;
mod failpoints;
mod faults;
pub mod files;
mod forward_proxy;
pub mod helper_process;
mod log_throttle;
mod machine;
mod metrics;
pub mod process;
mod program;
mod resolver;
mod scope;
mod time_zones;
mod token_bucket;
pub mod writer_thread;

pub use back_off::ExponentialBackoff;
pub use buffers::{BufferPool, PooledBuffer};
pub use byte_stream::ByteStream;
pub use clock::{Clock, Instant, SystemClock};
pub use device::{AppendOnlyFile, FileSystemStorage, LogLocation, OverwritableFile, StorageDevice};
pub use entropy::{Entropy, OsEntropy};
pub use failpoints::{Failpoint, Failpoints};
pub use faults::{InjectedBug, InjectedFaults};
pub use forward_proxy::{ForwardProxy, ForwardProxySettings, HttpOrigin};
pub use log_throttle::LogThrottle;
pub use machine::{HostInfo, SystemHostInfo};
pub use metrics::{
    ApiRequestClass, Counter, DnsResponseSource, EngineOperation, Gauge, Histogram,
    LeadershipChange, MetricFamily, MetricLabel, Metrics, MetricsPage, Outcome, ProposalOutcome,
    StatusClass,
};
pub use program::{ProgramError, SubprocessLimits, run_program};
pub use resolver::ResolverConfig;
pub use scope::{AsyncTaskScope, SimulatedLatency};
pub use time_zones::HostTimeZones;
pub use token_bucket::{TokenBucket, TokenBucketRate};

use std::sync::Arc;

/// The process's injectable dependencies on its host: clocks, randomness, storage and machine information, plus injected
/// faults and metrics. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Env {
    /// The wall clock and the monotonic clock.
    pub clock: Arc<dyn Clock>,
    /// The source of random numbers.
    pub entropy: Arc<dyn Entropy>,
    /// The storage of a manager's data.
    pub device: Arc<dyn StorageDevice>,
    /// The machine's cores, memory and name.
    pub machine: Arc<dyn HostInfo>,
    /// Bugs that tests switch on to prove that other tests find them; none in production.
    pub faults: InjectedFaults,
    pub metrics: Arc<Metrics>,
    pub time_zones: HostTimeZones,
    /// The forward proxy for requests to servers outside the cluster; none unless the daemon sets it.
    pub forward_proxy: Arc<ForwardProxySettings>,
}

impl Env {
    /// Creates the environment of the real machine, with the default storage format for the Raft log.
    pub fn system() -> Self {
        Self {
            clock: Arc::new(SystemClock::new()),
            entropy: Arc::new(OsEntropy),
            device: Arc::new(FileSystemStorage::default()),
            machine: Arc::new(SystemHostInfo),
            faults: InjectedFaults::NONE,
            metrics: Arc::default(),
            time_zones: HostTimeZones::default(),
            forward_proxy: Arc::default(),
        }
    }
}
