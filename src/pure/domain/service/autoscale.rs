//! Autoscaling: a service's autoscaling policy, and the replica count that follows from its resource usage.
//!
//! The arithmetic is that of Kubernetes (`HorizontalPodAutoscaler`): wanted = ⌈tasks × usage ÷
//! target⌉, and no change while usage is near the target. `controllers/service_loads` measures the usage,
//! `planner/scale` changes the number of tasks.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::scaling_schedule::ScalingSchedule;
use super::time_zone::TimeZoneDatabase;
use super::{EndpointMode, PortConfig, PublishMode};
use crate::collections::DynSort as _;
use crate::container::Healthcheck;
use crate::{Nanos, ServiceSpec, Timestamp};

/// The upper limit for the replica counts and the targets of an autoscaling policy.
pub const MAX: u64 = 10_000;
/// Usage within this many percent of the target does not change the replica count.
const TOLERANCE_PERCENT: u128 = 10;
/// One CPU, in billionths.
const CPU: u64 = 1_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Autoscale {
    #[serde(default = "one")]
    pub min: u64,
    pub max: u64,
    /// Target for CPU time, in percent; CPU time is ignored if absent.
    #[serde(rename = "CPU", default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<u32>,
    /// Target for memory, in percent; memory is ignored if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<u32>,
    /// Target for new connections per second and task; connections are ignored if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<u32>,
    /// The minimum time between two scale-ups.
    #[serde(default = "Autoscale::up_cooldown")]
    pub up_cooldown: Nanos,
    /// How long a lower replica count must have been sufficient before scaling down.
    #[serde(default = "Autoscale::down_cooldown")]
    pub down_cooldown: Nanos,
    /// How long a task's usage is ignored after it starts. A task with a health check counts as soon as it is healthy.
    /// The value is zero in clusters where some managers do not support the setting.
    #[serde(default = "Autoscale::start_period")]
    pub start_period: Nanos,
    /// Recurring time windows with a different minimum or maximum number of replicas. If several are active, the last one
    /// applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<ScalingSchedule>,
}

const fn one() -> u64 {
    1
}

/// The replica count that the autoscaler has chosen, which overrides the count in the spec.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct AutoscaleState {
    /// The number of replicas that the autoscaler has chosen.
    pub replicas: u64,
    /// The number of tasks before the last change.
    pub before: u64,
    /// The spec's replica count when autoscaling began. Changing the count in the spec restarts autoscaling.
    pub spec_replicas: u64,
    /// When the autoscaler last changed the number of replicas.
    pub at: Timestamp,
    /// A human-readable reason for the change.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ServiceUsage {
    /// Number of tasks that were measured.
    pub tasks: u64,
    /// CPU usage in billionths of a CPU.
    pub nano_cpus: u64,
    /// Memory in bytes.
    pub memory: u64,
    /// New connections per second; `None` while they are unknown.
    pub requests: Option<u64>,
}

/// Updates the scale-down stabilization window: the time since which fewer replicas have been sufficient, and the highest
/// count recommended since then.
pub fn scale_down_window<T>(
    before: Option<(T, u64)>,
    replicas: u64,
    wanted: u64,
    now: T,
) -> Option<(T, u64)> {
    // A decrease starts a new period.
    let before = before.filter(|(_, enough)| *enough < replicas);
    let (since, enough) = before.unwrap_or((now, wanted));
    (wanted < replicas).then_some((since, enough.max(wanted)))
}

/// The quantity that counts as 100 percent of a task's usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UtilizationBasis {
    /// Utilization is measured as a percentage of the task's resource limit.
    Limit,
    /// Utilization is measured as a percentage of the task's resource reservation.
    Reservation,
    /// One CPU, for a task without limit and reservation.
    OneCpu,
    /// The autoscaling target is an absolute number, such as connections per second, instead of a percentage of a
    /// resource.
    Number,
}

impl fmt::Display for UtilizationBasis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Limit => "the limit",
            Self::Reservation => "the reservation",
            Self::OneCpu => "one CPU",
            Self::Number => "a hundred",
        })
    }
}

/// The measured usage of one resource, and its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceUtilization {
    /// The resource: `CPU`, `memory` or `requests`.
    pub what: &'static str,
    /// The amount that counts as 100 percent for one task.
    whole: u64,
    /// Whether the amount that counts as 100 percent is the task's limit, its reservation or a default.
    pub basis: UtilizationBasis,
    /// The total usage of all measured tasks.
    used: u64,
    /// Number of tasks that were measured.
    tasks: u64,
    /// The target in percent.
    pub target: u32,
}

impl ResourceUtilization {
    /// The average usage of the tasks, in percent.
    pub fn percent(&self) -> u64 {
        let whole = u128::from(self.whole) * u128::from(self.tasks);
        u64::try_from(u128::from(self.used) * 100 / whole.max(1)).unwrap_or(u64::MAX)
    }

    /// The replica count that this metric recommends, given the current count. Tasks without a measurement count as idle
    /// when scaling up, and as exactly on target when scaling down.
    fn wanted(&self, replicas: u64) -> u64 {
        let target = u128::from(self.whole) * u128::from(self.target);
        let (used, aim) = (u128::from(self.used) * 100, target * u128::from(self.tasks));
        if self.tasks == 0 || used.abs_diff(aim) * 100 <= aim * TOLERANCE_PERCENT {
            return replicas;
        }
        let up = u64::try_from(used.div_ceil(target.max(1))).unwrap_or(u64::MAX);
        let down = up.saturating_add(replicas.saturating_sub(self.tasks));
        if up > replicas { up } else { down.min(replicas) }
    }
}

impl fmt::Display for ResourceUtilization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { what, basis, target, .. } = self;
        match basis {
            UtilizationBasis::Number => {
                write!(f, "{what} at {}/s a task, target {target}/s", self.percent())
            }
            _ => write!(f, "{what} at {}% of {basis}, target {target}%", self.percent()),
        }
    }
}

/// The replica count that an autoscaling policy recommends, with the metrics behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScaleRecommendation {
    /// The recommended replica count.
    pub wanted: u64,
    /// The measured resources, starting with the one that recommends the most replicas.
    pub gauges: Vec<ResourceUtilization>,
}

impl Autoscale {
    /// Default target for CPU time in percent, the same as in Kubernetes.
    pub const CPU: u32 = 80;

    const fn up_cooldown() -> Nanos {
        Nanos::from_secs(30)
    }

    const fn down_cooldown() -> Nanos {
        Nanos::from_secs(300)
    }

    const fn start_period() -> Nanos {
        Nanos::from_secs(30)
    }

    /// Whether a task started at `since` is past its start period, so that its usage reflects load.
    pub fn is_past_start_period(
        &self,
        spec: &ServiceSpec,
        since: Timestamp,
        now: Timestamp,
    ) -> bool {
        // A task with a health check runs only once it is healthy.
        spec.task_template.container_spec.healthcheck.as_ref().is_some_and(Healthcheck::is_on)
            || now.since(since) >= self.start_period.duration()
    }

    /// Creates an autoscaling policy with a maximum number of replicas and defaults for all other settings.
    pub const fn up_to(max: u64) -> Self {
        Self {
            min: 1,
            max,
            cpu: None,
            memory: None,
            requests: None,
            up_cooldown: Self::up_cooldown(),
            down_cooldown: Self::down_cooldown(),
            start_period: Self::start_period(),
            schedules: Vec::new(),
        }
    }

    /// Whether the autoscaling policy has no target for CPU, memory or requests.
    pub const fn has_no_target(&self) -> bool {
        self.cpu.is_none() && self.memory.is_none() && self.requests.is_none()
    }

    /// Returns the autoscaling policy with the minimum and maximum replicas that its schedules set at the given time.
    #[must_use]
    pub fn at(&self, now: Timestamp, zones: &TimeZoneDatabase) -> Self {
        let mut policy = Self { schedules: Vec::new(), ..self.clone() };
        for schedule in self.schedules.iter().filter(|schedule| schedule.is_active(now, zones)) {
            if let Some(min) = schedule.min {
                (policy.min, policy.max) = (min, policy.max.max(min));
            }
            if let Some(max) = schedule.max {
                (policy.min, policy.max) = (policy.min.min(max), max);
            }
        }
        policy
    }

    /// Validates the autoscaling policy for a service.
    pub fn check(&self, spec: &ServiceSpec) -> Result<(), String> {
        let Self { min, max, cpu, memory, requests, .. } = *self;
        let is_share = |share: Option<u32>| share.is_none_or(|it| (1..=MAX).contains(&it.into()));
        if spec.replicas().is_none() {
            let why = if spec.mode.is_job() { "is a job" } else { "is global" };
            return Err(format!("only a replicated service can be autoscaled: this one {why}"));
        }
        if !(1..=MAX).contains(&min) || !(min..=MAX).contains(&max) {
            return Err(format!("min {min}, max {max}: expected 1 <= min <= max <= {MAX}"));
        }
        if !is_share(cpu) || !is_share(memory) {
            return Err("a target must be a percentage of at least 1, such as 70".into());
        }
        if !is_share(requests) {
            return Err(format!("the target for requests per second and task must be 1 to {MAX}"));
        }
        if self.has_no_target() {
            return Err(
                "specify a target: for CPU or memory, such as 70 percent, or for requests per \
                 second"
                    .into(),
            );
        }
        let endpoint = spec.endpoint_spec.as_ref();
        let is_load_balanced = endpoint.is_none_or(|it| {
            let ingress = |port: &PortConfig| port.publish_mode == PublishMode::Ingress;
            it.mode != Some(EndpointMode::Dnsrr) || it.ports.iter().any(ingress)
        });
        if requests.is_some() && !is_load_balanced {
            return Err("requests cannot be counted for a service that uses DNS round robin: use \
                 --endpoint-mode vip, or scale by CPU"
                .into());
        }
        for schedule in &self.schedules {
            schedule.check()?;
            if schedule.min.max(schedule.max).is_some_and(|count| count > MAX) {
                return Err(format!("schedule: the maximum is {MAX} tasks"));
            }
        }
        if memory.is_some() && memory_basis(spec).is_none() {
            let words = "the memory target is a percentage of the limit or reservation, but the service \
                 has neither: set a memory limit, or scale by CPU";
            return Err(words.into());
        }
        Ok(())
    }

    /// The replica counts that the autoscaling policy allows at some time, with or without one of its schedules.
    pub fn replica_range(&self) -> RangeInclusive<u64> {
        let scheduled = self.schedules.iter().flat_map(|it| [it.min, it.max]).flatten();
        scheduled.clone().fold(self.min, u64::min)..=scheduled.fold(self.max, u64::max)
    }

    /// Checks a replica count that a user sets for the autoscaled service `name`.
    pub fn check_manual_count(&self, name: &str, count: u64) -> Result<(), String> {
        let range = self.replica_range();
        if range.contains(&count) {
            return Ok(());
        }
        let (min, max) = range.into_inner();
        Err(format!(
            "autoscaling keeps {min} to {max} replicas: change its limits, or turn it off with \
             `swarm service autoscale {name} --off`"
        ))
    }

    /// Clamps a replica count to the autoscaling policy's minimum and maximum.
    pub fn clamp(&self, replicas: u64) -> u64 {
        replicas.min(self.max).max(self.min)
    }

    /// Recommends a replica count for a load, given the current count.
    pub fn recommend(
        &self,
        spec: &ServiceSpec,
        replicas: u64,
        load: &ServiceUsage,
    ) -> ScaleRecommendation {
        let gauge = |what, used, (whole, basis), target| ResourceUtilization {
            what,
            whole,
            basis,
            used,
            tasks: load.tasks,
            target,
        };
        let cpu = self.cpu.map(|target| gauge("CPU", load.nano_cpus, cpu_basis(spec), target));
        let memory = self.memory.zip(memory_basis(spec));
        let memory = memory.map(|(target, whole)| gauge("memory", load.memory, whole, target));
        let requests = self.requests.zip(load.requests);
        let requests = requests.map(|(target, used)| {
            // With 100 as the whole, the percentage equals the number itself.
            gauge("requests", used, (100, UtilizationBasis::Number), target)
        });
        let mut gauges: Vec<_> = cpu.into_iter().chain(memory).chain(requests).collect();
        gauges.dyn_sort_by_key(|gauge| std::cmp::Reverse(gauge.wanted(replicas)));
        let wanted = gauges.first().map_or(replicas, |gauge| gauge.wanted(replicas));
        ScaleRecommendation { wanted: self.clamp(wanted), gauges }
    }
}

/// The CPU time that counts as 100 percent for one task.
fn cpu_basis(spec: &ServiceSpec) -> (u64, UtilizationBasis) {
    resource_basis(spec, |it| it.nano_cpus, |it| it.nano_cpus)
        .unwrap_or((CPU, UtilizationBasis::OneCpu))
}

/// The memory that counts as 100 percent for one task; `None` without limit and reservation.
pub(crate) fn memory_basis(spec: &ServiceSpec) -> Option<(u64, UtilizationBasis)> {
    resource_basis(spec, |it| it.memory_bytes, |it| it.memory_bytes)
}

fn resource_basis(
    spec: &ServiceSpec,
    limit: fn(&crate::container::resources::Limits) -> i64,
    reserved: fn(&crate::container::resources::Reservations) -> i64,
) -> Option<(u64, UtilizationBasis)> {
    let template = &spec.task_template;
    let there = |value: i64| u64::try_from(value).ok().filter(|value| *value > 0);
    let limit = there(template.together(|it| it.limits.as_ref().map_or(0, limit)));
    let reserved = there(template.together(|it| it.reservations.as_ref().map_or(0, reserved)));
    limit
        .map(|it| (it, UtilizationBasis::Limit))
        .or_else(|| reserved.map(|it| (it, UtilizationBasis::Reservation)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::resources::{Limits, Reservations};
    use crate::service::Mode;

    fn policy() -> Autoscale {
        Autoscale { min: 2, cpu: Some(70), ..Autoscale::up_to(10) }
    }

    fn load(tasks: u64, percent: u64) -> ServiceUsage {
        ServiceUsage {
            tasks,
            nano_cpus: tasks * percent * CPU / 100,
            memory: (tasks * percent) << 20,
            requests: None,
        }
    }

    #[test]
    fn replicas_follow_usage_within_bounds_and_are_stable_near_the_target() {
        let spec = ServiceSpec::default();
        for (replicas, heard, percent, wanted) in [
            (2, 2, 140, 4),
            (4, 4, 70, 4),
            (4, 4, 77, 4),
            (4, 4, 78, 5),
            (4, 4, 63, 4),
            (4, 4, 50, 3),
            (4, 4, 0, 2),
            (4, 4, 900, 10),
            // Two of the four tasks have no measurement: they may be idle or busy.
            (4, 2, 100, 4),
            (4, 2, 210, 6),
            (4, 2, 10, 3),
            (4, 0, 0, 4),
        ] {
            let verdict = policy().recommend(&spec, replicas, &load(heard, percent));
            assert_eq!(verdict.wanted, wanted, "{heard} of {replicas} at {percent}%");
            if heard == replicas {
                // The new number of tasks is stable under the same load.
                let again = policy().recommend(&spec, wanted, &load(heard, percent));
                assert_eq!(again.wanted, wanted, "{heard} of {replicas} at {percent}%, again");
            }
        }
    }

    #[test]
    fn utilization_is_relative_to_limit_or_reservation_or_one_cpu() {
        let mut spec = ServiceSpec::default();
        let both = Autoscale { memory: Some(80), ..policy() };
        let told = |spec: &ServiceSpec| {
            let load = ServiceUsage { tasks: 2, nano_cpus: CPU, memory: 180 << 20, requests: None };
            let verdict = both.recommend(spec, 2, &load);
            let gauges: Vec<_> = verdict.gauges.iter().map(ToString::to_string).collect();
            (verdict.wanted, gauges.join("; "))
        };
        assert_eq!(told(&spec), (2, "CPU at 50% of one CPU, target 70%".to_owned()));
        assert!(both.check(&spec).unwrap_err().contains("memory limit"));
        let resources = spec.task_template.resources.get_or_insert_default();
        let reserved = Reservations {
            memory_bytes: 100 << 20,
            nano_cpus: 250_000_000,
            ..Reservations::default()
        };
        resources.reservations = Some(reserved);
        let (cpu, memory) = (
            "CPU at 200% of the reservation, target 70%",
            "memory at 90% of the reservation, target 80%",
        );
        assert_eq!(told(&spec), (6, format!("{cpu}; {memory}")));
        let resources = spec.task_template.resources.get_or_insert_default();
        resources.limits = Some(Limits { nano_cpus: 2_000_000_000, ..Limits::default() });
        assert_eq!(told(&spec), (3, format!("{memory}; CPU at 25% of the limit, target 70%")));
        assert_eq!(both.check(&spec), Ok(()));
    }

    #[test]
    fn start_period_is_ignored_unless_the_task_has_a_health_check() {
        let mut spec = ServiceSpec::default();
        let second = |it: u64| Timestamp(it * 1_000_000_000);
        let is_past_start_period = |spec: &ServiceSpec| {
            [101, 129, 130].map(|it| policy().is_past_start_period(spec, second(100), second(it)))
        };
        assert_eq!(is_past_start_period(&spec), [false, false, true]);
        let test = vec!["CMD".to_owned(), "true".to_owned()];
        let check = Healthcheck { test, ..Healthcheck::default() };
        spec.task_template.container_spec.healthcheck = Some(check);
        assert_eq!(is_past_start_period(&spec), [true; 3]);
    }

    #[test]
    fn requests_are_counted_for_each_task() {
        let policy = Autoscale { cpu: None, requests: Some(100), ..policy() };
        let load = |requests| ServiceUsage { tasks: 4, requests, ..ServiceUsage::default() };
        let recommend = |requests| policy.recommend(&ServiceSpec::default(), 4, &load(requests));
        for (requests, wanted) in [(Some(400), 4), (Some(700), 7), (Some(150), 2), (None, 4)] {
            assert_eq!(recommend(requests).wanted, wanted, "{requests:?}");
        }
        let told = recommend(Some(700)).gauges[0].to_string();
        assert_eq!(told, "requests at 175/s a task, target 100/s");
    }

    #[test]
    fn bounds_follow_active_schedules() {
        let schedule = |start: &str, end: &str, is_past_start_period: &str| -> ScalingSchedule {
            format!("start={start} * * *,end={end} * * *,{is_past_start_period}").parse().unwrap()
        };
        let policy = Autoscale {
            schedules: vec![
                schedule("0 8", "0 18", "min=20"),
                schedule("0 12", "0 13", "max=30"),
                schedule("0 22", "0 6", "max=1"),
            ],
            ..policy()
        };
        let at = |hour: u64| {
            let policy = policy.at(
                Timestamp((1_000 * 24 + hour) * 3_600_000_000_000),
                &TimeZoneDatabase::default(),
            );
            (policy.min, policy.max)
        };
        assert_eq!(
            [at(7), at(9), at(12), at(20), at(23)],
            [(2, 10), (20, 20), (20, 30), (2, 10), (1, 1)]
        );
        assert_eq!(policy.check(&ServiceSpec::default()), Ok(()));
    }

    #[test]
    fn invalid_policy_is_rejected() {
        let spec = ServiceSpec::default();
        assert_eq!(policy().check(&spec), Ok(()));
        for (wrong, part) in [
            (Autoscale { min: 0, ..policy() }, "1 <= min"),
            (Autoscale { min: 11, ..policy() }, "min <= max"),
            (Autoscale { max: MAX + 1, ..policy() }, "max <= 10000"),
            (Autoscale { cpu: Some(0), ..policy() }, "percent"),
            (Autoscale { cpu: None, ..policy() }, "specify a target"),
        ] {
            assert!(wrong.check(&spec).unwrap_err().contains(part), "{wrong:?}");
        }
        let global = ServiceSpec { mode: Mode::Global {}, ..ServiceSpec::default() };
        assert!(policy().check(&global).unwrap_err().contains("is global"));
    }
}
