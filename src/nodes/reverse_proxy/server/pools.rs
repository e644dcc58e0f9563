//! Load balancing: the backends of each pool, their load, latency and failures, and the choice of one for each request.
//!
//! Each further ejection of a task lasts twice as long, up to 5 minutes. For routes, a 5xx status is no failure, or clients could
//! have tasks ejected at will. For calls between services it is one, but gRPC's own status codes are not, and ejections are
//! ignored while more than half of the tasks are ejected.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use swarm_domain::network::traffic::RequestPolicy;
use swarm_domain::network::traffic::proxied_ports::ProxiedProtocol;
use swarm_domain::route::RouteBackendPool;
use swarm_env::Instant;
use tokio::sync::Notify;

use super::connect::ConnectionPool;
use super::reachability::LastProbe;

/// The latency estimate of a new task.
const INITIAL_LATENCY: Duration = Duration::from_millis(30);
/// Tasks with a latency below this value count as equally fast, so that all of them receive requests.
const LATENCY_FLOOR_MICROS: f64 = 30_000.0;
/// The time constant with which the latency estimate (peak EWMA) decays.
const LATENCY_DECAY_MS: f64 = 10_000.0;
/// The time up to which repeated ejections of a task double in length.
const MAX_EJECTION_TIME: Duration = Duration::from_secs(300);

/// One task and port that requests are forwarded to, with its load balancing statistics.
#[derive(Debug)]
pub(super) struct Backend {
    /// The task's id.
    pub(super) task: String,
    /// The name of the task's service.
    pub(super) service: String,
    pub(super) addr: SocketAddr,
    /// The idle connections to the task, one pool per worker thread.
    pub(super) connection_pools: Vec<ConnectionPool>,
    pub(super) last_probe: LastProbe,
    /// The number of requests in flight.
    load: AtomicUsize,
    /// The number of requests in flight that may last for hours: WebSockets and server-sent events.
    long_lived: AtomicUsize,
    /// Set when the task was removed from the pool: it receives no new requests.
    removed: AtomicBool,
    /// Whether the task passes the pool's health check; true if there is none.
    pub(super) is_healthy: AtomicBool,
    latency_us: AtomicU64,
    latency_at: AtomicU64,
    failures: AtomicU32,
    ejections: AtomicU32,
    ejected_until: AtomicU64,
    /// Notified when the last request to a removed task has finished.
    released: Arc<Notify>,
}

/// The backend tasks of a route or of a port of a virtual IP, with the pool's configuration.
#[derive(Debug)]
pub(super) struct BackendPool {
    pub(super) pool: RouteBackendPool,
    /// The protocol of the port, if the pool serves calls between services; `None` if it serves routes.
    pub(super) service_protocol: Option<ProxiedProtocol>,
    pub(super) policy: RequestPolicy,
    /// The tasks with their weights.
    pub(super) members: Vec<(Arc<Backend>, u32)>,
    /// Whether the backend pool is expected to have tasks, that is, at least one of its services is not scaled to zero.
    /// If so, requests wait for a task to become available instead of failing at once.
    pub(super) expects_tasks: bool,
    /// The number of requests that are queued for a task of this pool.
    pub(super) waiting: Arc<AtomicUsize>,
}

/// The properties of a request that determine which backend is selected.
#[derive(Clone, Copy, Debug)]
pub(super) struct BackendSelectionInput<'a> {
    /// The task id from the client's sticky session cookie.
    pub(super) sticky: Option<&'a str>,
    pub(super) client: IpAddr,
    /// A random number for the random choice among the backends.
    pub(super) random: u64,
    pub(super) now: Instant,
}

/// The result of selecting a backend for a request.
#[derive(Debug)]
pub(super) enum BackendChoice {
    /// A task was selected, and the request is now counted as in flight at that task.
    Task(InFlightRequest),
    /// All tasks have reached their limit of requests in flight.
    Full,
    /// There is no available task that has not been tried already.
    NoneAvailable,
}

/// A guard that counts a request as in flight at a task until it is dropped.
#[derive(Debug)]
pub(super) struct InFlightRequest {
    backend: Arc<Backend>,
    is_long_lived: bool,
}

impl Backend {
    /// Creates the backend for a newly added task.
    pub(super) fn new(
        task: String,
        service: String,
        addr: SocketAddr,
        at: Instant,
        options: &BackendOptions,
    ) -> Self {
        Self {
            task,
            service,
            addr,
            connection_pools: (0..options.threads).map(|_| ConnectionPool::default()).collect(),
            last_probe: LastProbe::default(),
            load: AtomicUsize::new(0),
            long_lived: AtomicUsize::new(0),
            removed: AtomicBool::new(false),
            is_healthy: AtomicBool::new(!options.has_health_check),
            latency_us: AtomicU64::new(micros(INITIAL_LATENCY)),
            latency_at: AtomicU64::new(millis(at)),
            failures: AtomicU32::new(0),
            ejections: AtomicU32::new(0),
            ejected_until: AtomicU64::new(0),
            released: Arc::clone(&options.released),
        }
    }

    /// Stops sending new requests to the task and closes its idle connections.
    pub(super) fn start_draining(&self) {
        self.removed.store(true, Ordering::SeqCst);
        self.connection_pools.iter().for_each(ConnectionPool::close);
    }

    pub(super) fn is_removed(&self) -> bool {
        self.removed.load(Ordering::SeqCst)
    }

    /// Whether stopping the task would abort a request in flight. Long-lived requests do not count.
    pub(super) fn is_busy(&self) -> bool {
        self.load.load(Ordering::SeqCst) > self.long_lived.load(Ordering::SeqCst)
    }

    /// Records a failed request, and ejects the task after too many in a row.
    pub(super) fn record_failure(&self, policy: &RequestPolicy, now: Instant) {
        let failures = self.failures.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        // The requests that were in flight when the task was ejected do not prolong its ejection.
        if policy.max_failures == 0 || failures < policy.max_failures || self.is_ejected(now) {
            return;
        }
        let times = self.ejections.fetch_add(1, Ordering::Relaxed).min(16);
        let longest = MAX_EJECTION_TIME.max(policy.ejection_time);
        let pause = policy.ejection_time.saturating_mul(1 << times).min(longest);
        self.ejected_until.store(millis(now.after(pause)), Ordering::Relaxed);
    }

    /// Records a response and the time until its head arrived.
    pub(super) fn record_success(&self, took: Duration, now: Instant) {
        if self.failures.load(Ordering::Relaxed) != 0 {
            self.failures.store(0, Ordering::Relaxed);
            self.ejections.store(0, Ordering::Relaxed);
            self.ejected_until.store(0, Ordering::Relaxed);
        }
        // Peak EWMA: a slow response raises the estimate at once, and the estimate then decays slowly.
        let (took, before) = (as_float(micros(took)), self.latency(now));
        let latency = if took > before { took } else { before.mul_add(0.95, took * 0.05) };
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "microseconds"
        )]
        self.latency_us.store(latency as u64, Ordering::Relaxed);
        self.latency_at.store(millis(now), Ordering::Relaxed);
    }

    /// Returns the current latency estimate, in microseconds.
    fn latency(&self, now: Instant) -> f64 {
        let age = millis(now).saturating_sub(self.latency_at.load(Ordering::Relaxed));
        let latency = as_float(self.latency_us.load(Ordering::Relaxed));
        if age < 100 { latency } else { latency * (-as_float(age) / LATENCY_DECAY_MS).exp() }
    }

    /// Returns the relative cost of one more request: latency times load.
    fn cost(&self, now: Instant) -> f64 {
        let load = self.load.load(Ordering::Relaxed) + 1;
        self.latency(now).max(LATENCY_FLOOR_MICROS) * as_float(load as u64)
    }

    /// Whether the backend task was added or last responded only recently, so that a refused connection may just mean
    /// that its program is starting or restarting.
    pub(super) fn may_be_starting(&self, now: Instant, grace_period: Duration) -> bool {
        u128::from(millis(now).saturating_sub(self.latency_at.load(Ordering::Relaxed)))
            < grace_period.as_millis()
    }

    pub(super) fn has_responded_after(&self, time: Instant) -> bool {
        self.latency_at.load(Ordering::Relaxed) > millis(time)
    }

    fn is_ejected(&self, now: Instant) -> bool {
        self.ejected_until.load(Ordering::Relaxed) > millis(now)
    }

    /// Whether further requests are rejected, since they would only be queued by the task.
    fn is_full(&self, policy: &RequestPolicy) -> bool {
        self.load.load(Ordering::Relaxed) as u64 >= u64::from(policy.max_requests)
    }
}

#[derive(Debug)]
pub(super) struct BackendOptions {
    pub(super) threads: usize,
    /// Whether the pool has a health check, which a new task must pass first.
    pub(super) has_health_check: bool,
    /// Notified when the last request to a removed task has finished.
    pub(super) released: Arc<Notify>,
}

impl InFlightRequest {
    /// Counts a new request as in flight at a backend task, unless the task has just been removed from load balancing.
    fn begin(backend: &Arc<Backend>) -> Option<Self> {
        backend.load.fetch_add(1, Ordering::SeqCst);
        let in_flight = Self { backend: Arc::clone(backend), is_long_lived: false };
        // The order matters: either the removal sees this request in flight, or this request sees the removal.
        (!backend.is_removed()).then_some(in_flight)
    }

    pub(super) const fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// Marks the request as long-lived, so that draining does not wait for it.
    pub(super) fn mark_long_lived(&mut self) {
        if !std::mem::replace(&mut self.is_long_lived, true) {
            self.backend.long_lived.fetch_add(1, Ordering::SeqCst);
            self.backend.notify_if_drained();
        }
    }
}

impl Backend {
    fn notify_if_drained(&self) {
        if self.is_removed() && !self.is_busy() {
            self.released.notify_one();
        }
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.backend.load.fetch_sub(1, Ordering::SeqCst);
        if self.is_long_lived {
            self.backend.long_lived.fetch_sub(1, Ordering::SeqCst);
        }
        self.backend.notify_if_drained();
    }
}

impl BackendPool {
    /// Selects a task that has not been tried yet.
    pub(super) fn choose(
        &self,
        selection: BackendSelectionInput<'_>,
        tried: &[Arc<Backend>],
    ) -> BackendChoice {
        let is_new = |it: &Backend| !tried.iter().any(|tried| std::ptr::eq(&raw const **tried, it));
        let is_eligible = |it: &Backend| it.is_healthy.load(Ordering::Relaxed) && is_new(it);
        if let Some(task) = selection.sticky {
            let sticky_backend = self.members.iter().find(|(it, _)| it.task == task);
            let sticky_backend = sticky_backend.filter(|(it, _)| {
                is_eligible(it) && !it.is_ejected(selection.now) && !it.is_full(&self.policy)
            });
            if let Some(in_flight) = sticky_backend.and_then(|(it, _)| InFlightRequest::begin(it)) {
                return BackendChoice::Task(in_flight);
            }
        }
        let ejected = self.members.iter().filter(|(it, _)| it.is_ejected(selection.now)).count();
        // Panic mode: if most tasks are ejected, the fault is probably elsewhere, so all of them receive requests.
        let skips_ejected = ejected * 2 <= self.members.len();
        let share = match self.service_protocol {
            None => self.weight_for_client(selection.client).map(TaskGroup::Weight),
            Some(_) => self.service_for_call(selection.random).map(TaskGroup::Service),
        };
        let is_fit =
            |it: &Backend| is_eligible(it) && !(skips_ejected && it.is_ejected(selection.now));
        for wanted in [share, None] {
            let fits = |it: &&(Arc<Backend>, u32)| {
                it.1 > 0 && wanted.is_none_or(|group| group.contains(it)) && is_fit(&it.0)
            };
            let candidates = || self.members.iter().filter(fits).map(|(it, _)| it);
            let count = candidates().count();
            if count > 0 {
                let chosen = match self.service_protocol {
                    Some(ProxiedProtocol::Tcp) => least_loaded(candidates(), selection.random),
                    Some(ProxiedProtocol::Http) | None => {
                        power_of_two_choices(&candidates, count, selection)
                    }
                };
                let free = chosen
                    .filter(|it| !it.is_full(&self.policy))
                    .or_else(|| candidates().find(|it| !it.is_full(&self.policy)));
                return free.map_or(BackendChoice::Full, |it| {
                    InFlightRequest::begin(it)
                        .map_or(BackendChoice::NoneAvailable, BackendChoice::Task)
                });
            }
            if share.is_none() {
                break;
            }
        }
        BackendChoice::NoneAvailable
    }

    /// Whether a task other than this one could take a request.
    pub(super) fn has_alternative_to(&self, backend: &Arc<Backend>, now: Instant) -> bool {
        self.members.iter().any(|(it, weight)| {
            let is_usable = it.is_healthy.load(Ordering::Relaxed) && !it.is_ejected(now);
            *weight > 0 && is_usable && !it.is_full(&self.policy) && !Arc::ptr_eq(it, backend)
        })
    }

    /// Draws the service that responds to one call, by the weights of the tasks.
    fn service_for_call(&self, random: u64) -> Option<&str> {
        let total: u64 = self.members.iter().map(|(_, weight)| u64::from(*weight)).sum();
        let point = mix_bits(random).checked_rem(total)?;
        let mut sum = 0;
        let drawn = self.members.iter().find(|(_, weight)| {
            sum += u64::from(*weight);
            point < sum
        });
        drawn.map(|(backend, _)| backend.service.as_str())
    }

    /// If the tasks have different weights, assigns the client to one group of equally weighted tasks by hashing its
    /// address, and returns that group's weight. All requests of a client get the same result, so that the client does
    /// not switch between versions of a site.
    fn weight_for_client(&self, client: IpAddr) -> Option<u32> {
        let first = self.members.iter().map(|(_, weight)| *weight).find(|it| *it > 0)?;
        if self.members.iter().all(|(_, weight)| *weight == first || *weight == 0) {
            return None;
        }
        let total: u64 = self.members.iter().map(|(_, weight)| u64::from(*weight)).sum();
        let bits = match client {
            IpAddr::V4(it) => u64::from(u32::from(it)),
            // The lower 64 bits of a client's IPv6 address can change.
            IpAddr::V6(it) => u64::try_from(u128::from(it) >> 64).unwrap_or_default(),
        };
        let mut point = mix_bits(bits) % total;
        let mut weights: Vec<u32> = self.members.iter().map(|(_, weight)| *weight).collect();
        weights.sort_unstable();
        weights.into_iter().find(|weight| match point.checked_sub(u64::from(*weight)) {
            Some(rest) => {
                point = rest;
                false
            }
            None => true,
        })
    }
}

/// The tasks of a pool that run one version of a service.
#[derive(Clone, Copy, Debug)]
enum TaskGroup<'a> {
    Weight(u32),
    /// The tasks of the service with this name.
    Service(&'a str),
}

impl TaskGroup<'_> {
    fn contains(self, (backend, weight): &(Arc<Backend>, u32)) -> bool {
        match self {
            Self::Weight(own) => own == *weight,
            Self::Service(name) => name == backend.service,
        }
    }
}

/// Returns the task with the fewest connections, or a random one of several such tasks.
fn least_loaded<'a>(
    candidates: impl Iterator<Item = &'a Arc<Backend>>,
    random: u64,
) -> Option<&'a Arc<Backend>> {
    let numbered = candidates.zip(1_u64..);
    let least = numbered.min_by_key(|(it, number)| {
        (it.load.load(Ordering::Relaxed), mix_bits(random.wrapping_add(*number)))
    });
    least.map(|(backend, _)| backend)
}

/// Picks two random tasks and returns the one with the lower cost.
fn power_of_two_choices<'a, I: Iterator<Item = &'a Arc<Backend>>>(
    candidates: &dyn Fn() -> I,
    count: usize,
    selection: BackendSelectionInput<'_>,
) -> Option<&'a Arc<Backend>> {
    if count == 1 {
        return candidates().next();
    }
    let count = count as u64;
    let to_index = |it: u64| usize::try_from(it).unwrap_or_default();
    let first = selection.random % count;
    let second = (first + 1 + (selection.random >> 32) % (count - 1)) % count;
    let (first, second) = (candidates().nth(to_index(first))?, candidates().nth(to_index(second))?);
    Some(if first.cost(selection.now) <= second.cost(selection.now) { first } else { second })
}

/// Mixes the bits of a number (the SplitMix64 finalizer), so that similar inputs give unrelated outputs.
pub(super) const fn mix_bits(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

fn micros(it: Duration) -> u64 {
    u64::try_from(it.as_micros()).unwrap_or(u64::MAX)
}

fn millis(it: Instant) -> u64 {
    u64::try_from(it.0.as_millis()).unwrap_or(u64::MAX)
}

#[expect(
    clippy::cast_precision_loss,
    reason = "the values are only compared, so precision does not matter"
)]
const fn as_float(it: u64) -> f64 {
    it as f64
}
