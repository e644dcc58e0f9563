//! Converts a `HorizontalPodAutoscaler` to an autoscaling policy.

use swarm_domain::Nanos;
use swarm_domain::container::resources::ResourceRequirements;
use swarm_domain::service::autoscale::Autoscale;

use super::object::KubeObject;
use super::workload::Workload;
use super::{quantity, unused_fields};
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

/// Sets the autoscaling policy of the workload that an autoscaler targets.
pub(super) fn apply(object: &KubeObject<'_>, workloads: &mut [Workload<'_>]) {
    let Some(fields) = object.fields.nested("spec") else { return };
    let target = fields.get("scaleTargetRef");
    if let Some(reference) = fields.nested("scaleTargetRef") {
        // `is_target` compares these fields.
        reference.get("kind");
        reference.get("name");
        reference.report_unread(unconverted::REFERENCE);
    }
    let namespace = object.namespace.as_str();
    let workload = workloads
        .iter_mut()
        .find(|it| target.is_some_and(|target| it.is_target(namespace, target)));
    let Some(workload) = workload else {
        let name = object.display_name();
        let message = format!("{name} is ignored: its target workload is not in these files");
        return object.fields.log.warn(object.fields.position, message);
    };
    let mut policy = Autoscale::up_to(fields.number("maxReplicas").unwrap_or_default());
    policy.min = fields.number("minReplicas").unwrap_or(1);
    let resources = workload.service.spec.task_template.resources.as_ref();
    let (cpus, memory) = baselines(resources);
    policy.cpu = fields.number("targetCPUUtilizationPercentage").map(|share| cpus.percent(share));
    for item in fields.list("metrics") {
        let metric = YamlMappingReader::new(item, fields.path_of("metrics"), fields.log);
        let kind = metric.text("type").unwrap_or_default();
        let resource = metric.nested("resource").or_else(|| metric.nested("containerResource"));
        let Some(resource) = resource else {
            let message = format!(
                "{}: only CPU and memory metrics are supported, not {kind}",
                object.display_name()
            );
            metric.log.warn(metric.position, message);
            continue;
        };
        let name = resource.text("name").unwrap_or_default();
        let whole = if name == "memory" { &memory } else { &cpus };
        let read = if name == "memory" { quantity::bytes } else { quantity::cpus };
        // In `autoscaling/v2beta1`, the target values are fields of the resource itself.
        let target = resource.nested("target");
        let aim = target.as_ref().unwrap_or(&resource);
        let share =
            aim.number("averageUtilization").or_else(|| aim.number("targetAverageUtilization"));
        let amount =
            aim.parsed("averageValue", read).or_else(|| aim.parsed("targetAverageValue", read));
        let of_amount = || amount.map(|it| whole.share_of(it));
        let percent = share.map(|share| whole.percent(share)).or_else(of_amount);
        match name.as_str() {
            "cpu" => policy.cpu = percent,
            "memory" => policy.memory = percent,
            _ => resource.error("name", "only cpu and memory are supported"),
        }
        resource.report_unconverted(unconverted::AUTOSCALER_RESOURCE);
        unused_fields::reject_unknown(&resource);
        if let Some(target) = target {
            target.report_unconverted(unconverted::AUTOSCALER_TARGET);
            unused_fields::reject_unknown(&target);
        }
        unused_fields::reject_unknown(&metric);
    }
    cooldowns(&fields, &mut policy);
    unused_fields::reject_unknown(&fields);
    unused_fields::reject_unknown(&object.fields);
    if policy.has_no_target() {
        policy.cpu = Some(cpus.percent(Autoscale::CPU));
    }
    if let Err(message) = policy.check(&workload.service.spec) {
        let message = format!("{}: {message}", object.display_name());
        object.fields.log.error(object.fields.position, message);
    }
    workload.service.autoscale = Some(policy);
}

/// Returns the amounts of CPU and of memory that count as 100 percent for the utilization targets of a
/// HorizontalPodAutoscaler.
fn baselines(
    resources: Option<&ResourceRequirements>,
) -> (AutoscaleUtilizationBaseline, AutoscaleUtilizationBaseline) {
    (
        AutoscaleUtilizationBaseline::of(resources, |it| it.nano_cpus, |it| it.nano_cpus),
        AutoscaleUtilizationBaseline::of(resources, |it| it.memory_bytes, |it| it.memory_bytes),
    )
}

/// Reads the stabilization windows as the cooldowns between scaling steps.
fn cooldowns(fields: &YamlMappingReader<'_>, policy: &mut Autoscale) {
    let Some(behavior) = fields.nested("behavior") else { return };
    for (member, time) in
        [("scaleUp", &mut policy.up_cooldown), ("scaleDown", &mut policy.down_cooldown)]
    {
        let Some(rules) = behavior.nested(member) else { continue };
        if let Some(seconds) = rules.number("stabilizationWindowSeconds") {
            *time = Nanos::from_secs(seconds);
        }
        rules.report_unconverted(unconverted::AUTOSCALER_RULES);
        unused_fields::reject_unknown(&rules);
    }
    unused_fields::reject_unknown(&behavior);
}

/// The amount of a resource that counts as 100 percent utilization. Kubernetes uses the container's request; the swarm
/// uses its limit if it has one.
struct AutoscaleUtilizationBaseline {
    kubernetes: i64,
    swarm: i64,
}

impl AutoscaleUtilizationBaseline {
    fn of(
        resources: Option<&ResourceRequirements>,
        limit: fn(&swarm_domain::container::resources::Limits) -> i64,
        reserved: fn(&swarm_domain::container::resources::Reservations) -> i64,
    ) -> Self {
        let limit = resources.and_then(|it| it.limits.as_ref()).map_or(0, limit);
        let reserved = resources.and_then(|it| it.reservations.as_ref()).map_or(0, reserved);
        Self { kubernetes: reserved, swarm: if limit > 0 { limit } else { reserved } }
    }

    /// Converts a utilization target from a percentage of the container's resource request, as in Kubernetes, to a
    /// percentage of the amount that the swarm's autoscaler uses: the limit, if there is one.
    fn percent(&self, share: u32) -> u32 {
        if self.kubernetes == 0 || self.swarm == 0 {
            return share;
        }
        let percent = i128::from(share) * i128::from(self.kubernetes) / i128::from(self.swarm);
        u32::try_from(percent).unwrap_or(u32::MAX).max(1)
    }

    /// Converts an absolute resource amount to a percentage of the amount that the swarm's autoscaler counts as full
    /// utilization, or of one CPU if no such amount is set.
    fn share_of(&self, amount: i64) -> u32 {
        let whole = if self.swarm > 0 { self.swarm } else { 1_000_000_000 };
        let percent = i128::from(amount) * 100 / i128::from(whole);
        u32::try_from(percent).unwrap_or(u32::MAX).max(1)
    }
}
