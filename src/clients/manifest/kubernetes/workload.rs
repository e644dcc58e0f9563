//! Workloads: Deployments and all other objects that have pods.

use std::collections::BTreeMap;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::probe::{MAX_SETTING_DURATION, ProbeKind, ProbeLabelSetting};
use swarm_domain::labels::PROBE_READINESS;
use swarm_domain::service::job::{JobLabelSetting, OverlapPolicy};
use swarm_domain::service::policy::{RestartCondition, RestartPolicy, UpdateOrder, UpdatePolicy};
use swarm_domain::service::{EndpointMode, EndpointSpec, Mode};
use swarm_domain::{Labels, Nanos, ServiceSpec};

use super::object::{KubeObject, ObjectStore, with_hash_suffix};
use super::pod::{self, Pod, WorkloadContext};
use super::statefulset::{self, StatefulSetPodSettings};
use super::topology::TopologyRule;
use super::volume::PodVolume;
use super::{claim, indexed_job, schedule, unused_fields};
use crate::diagnostics::SourcePosition;
use crate::fields::YamlMappingReader;
use crate::tree::YamlNode;
use crate::unconverted::kubernetes as unconverted;
use crate::{IMAGE, NAMESPACE, StackService};

pub(super) const KINDS: [&str; 8] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "Pod",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
];

const MAX_NAME_LENGTH: usize = 63;

/// A Kubernetes workload, such as a Deployment, and the service that it is converted to.
#[derive(Debug)]
pub(super) struct Workload<'a> {
    pub(super) kind: &'a str,
    /// The object's `metadata.name`, by which other objects refer to it.
    object: String,
    /// The service's name within the stack.
    pub(super) name: String,
    pub(super) namespace: String,
    /// The labels of the workload's pods, which selectors match.
    pub(super) labels: Labels,
    pub(super) ports: BTreeMap<String, u16>,
    pub(super) service_account: String,
    /// The pod affinity, pod anti-affinity and topology spread rules of the workload. They are kept here until the
    /// `topology` module converts them.
    pub(super) topology_rules: Vec<TopologyRule>,
    pub(super) position: SourcePosition,
    pub(super) service: StackService,
}

pub(super) fn read<'a>(object: &KubeObject<'a>, store: &ObjectStore<'_>) -> Option<Workload<'a>> {
    let name = store.unique_name(&object.namespace, &object.name);
    let mut spec = ServiceSpec {
        name: service_name(store.stack, &name),
        labels: object.labels.clone(),
        ..ServiceSpec::default()
    };
    let of = WorkloadContext { store, namespace: &object.namespace, name: &name };
    let pod = if object.kind == "Pod" {
        let head = Some((&object.labels, &object.annotations));
        let pod = pod::read(&object.fields, head, of, None);
        if pod.deadline.is_some() {
            store.log.ignored(object.fields.position, "activeDeadlineSeconds outside of a Job");
        }
        pod
    } else {
        let fields = object.fields.nested("spec").or_else(|| {
            object.fields.error("spec", "is missing");
            None
        })?;
        let pod = match object.kind {
            "CronJob" => cron_job(&fields, &mut spec, of),
            "Job" => job(&fields, &mut spec, of),
            _ => long_running(object.kind, &fields, &mut spec, of),
        };
        unused_fields::reject_unknown(&fields);
        pod?
    };
    unused_fields::reject_unknown(&object.fields);
    spec.labels.insert(NAMESPACE.to_owned(), store.stack.to_owned());
    spec.labels.insert(IMAGE.to_owned(), pod.task.container_spec.image.clone());
    spec.labels.extend(pod.service_labels);
    let restart_policy = spec.task_template.restart_policy.take();
    spec.task_template = pod.task;
    spec.task_template.restart_policy = match restart_policy {
        Some(policy) => Some(policy),
        None => convert_restart_policy(pod.restart.as_deref()),
    };
    spec.endpoint_spec = Some(EndpointSpec {
        mode: Some(EndpointMode::Vip),
        ports: pod.host_ports,
        ..EndpointSpec::default()
    });
    Some(Workload {
        kind: object.kind,
        object: object.name.clone(),
        name,
        namespace: object.namespace.clone(),
        labels: pod.labels,
        ports: pod.ports,
        service_account: pod.service_account,
        topology_rules: pod.topology_rules,
        position: object.fields.position,
        service: StackService {
            builds: BTreeMap::new(),
            spec,
            secrets: pod.secrets,
            configs: pod.configs,
            relative_mounts: Vec::new(),
            autoscale: None,
            registry_auth: pod.registry_auth,
            depends_on: BTreeMap::new(),
        },
    })
}

/// Returns the name of the swarm service. Kubernetes names may contain dots and be longer than a service name.
fn service_name(stack: &str, name: &str) -> String {
    let whole = format!("{stack}_{}", name.replace('.', "-"));
    if whole.len() <= MAX_NAME_LENGTH { whole } else { with_hash_suffix(&whole, name) }
}

/// Converts a pod's `restartPolicy` other than `Always` to a restart policy.
fn convert_restart_policy(restart: Option<&str>) -> Option<RestartPolicy> {
    let condition = match restart? {
        "Never" => RestartCondition::None,
        "OnFailure" => RestartCondition::OnFailure,
        _ => return None,
    };
    Some(RestartPolicy { condition: Some(condition), ..RestartPolicy::default() })
}

/// Reads a workload with long-running pods, such as a Deployment, StatefulSet or DaemonSet.
fn long_running(
    kind: &str,
    fields: &YamlMappingReader<'_>,
    spec: &mut ServiceSpec,
    of: WorkloadContext<'_>,
) -> Option<Pod> {
    let replicas = if kind == "DaemonSet" { None } else { fields.number("replicas") };
    spec.mode = match kind {
        "DaemonSet" => Mode::Global {},
        _ => Mode::Replicated { replicas: Some(replicas.unwrap_or(1)) },
    };
    let stateful = (kind == "StatefulSet")
        .then(|| StatefulSetPodSettings { claims: claim_templates(fields, of) });
    let mut pod = template(fields, of, stateful.as_ref())?;
    if pod.labels.is_empty() {
        // Fall back to the selector's labels, which the pods should have had.
        if let Some(selector) = fields.nested("selector") {
            pod.labels = selector.pairs("matchLabels");
            selector.ignore_unknown();
        }
        if !pod.labels.is_empty() {
            let message =
                format!("{}: its pods have no labels: using those of its selector", of.name);
            fields.log.warn(fields.position, message);
        }
    }
    if pod.service_labels.contains_key(PROBE_READINESS)
        && let Some(seconds) = fields.number::<u64>("progressDeadlineSeconds").filter(|it| *it > 0)
    {
        let deadline =
            ProbeLabelSetting::DeadlineSeconds(seconds.min(MAX_SETTING_DURATION.as_secs()));
        ProbeKind::Readiness.write_setting(&mut pod.service_labels, deadline);
    }
    let monitor = fields.number("minReadySeconds").filter(|time| *time > 0).map(Nanos::from_secs);
    let policy = match kind {
        "Deployment" => strategy(fields, replicas.unwrap_or(1), &pod),
        "DaemonSet" | "StatefulSet" => (update_parallelism(fields), UpdateOrder::StopFirst),
        _ => (1, UpdateOrder::StopFirst),
    };
    let (parallelism, order) = policy;
    spec.update_config =
        Some(UpdatePolicy { parallelism, order: Some(order), monitor, ..UpdatePolicy::default() });
    if stateful.is_some() {
        // Kubernetes overrides the template's `hostname`, too.
        pod.task.container_spec.hostname = statefulset::pod_name(of.name);
        statefulset::replica_management(fields).write(&mut spec.labels);
    }
    fields.report_unconverted(unconverted::WORKLOAD);
    Some(pod)
}

/// Reads the `updateStrategy` of a StatefulSet or DaemonSet, and returns how many pods are replaced at a time.
fn update_parallelism(fields: &YamlMappingReader<'_>) -> u64 {
    let Some(update) = fields.nested("updateStrategy") else { return 1 };
    let rolling = update.nested("rollingUpdate");
    if update.text("type").as_deref() == Some("OnDelete") {
        update.log.ignored(update.position_of("type"), "OnDelete");
    }
    unused_fields::reject_unknown(&update);
    let Some(rolling) = rolling else { return 1 };
    let count = rolling.text("maxUnavailable").map(|text| text.parse::<u64>());
    if matches!(count, Some(Err(_))) {
        rolling.log.ignored(rolling.position, "maxUnavailable as a percentage");
    }
    rolling.report_unconverted(unconverted::ROLLING_UPDATE);
    unused_fields::reject_unknown(&rolling);
    count.and_then(Result::ok).unwrap_or(1).max(1)
}

fn template(
    fields: &YamlMappingReader<'_>,
    of: WorkloadContext<'_>,
    stateful: Option<&StatefulSetPodSettings>,
) -> Option<Pod> {
    let Some(template) = fields.nested("template") else {
        fields.error("template", "is missing");
        return None;
    };
    let pod = pod::read(&template, None, of, stateful);
    unused_fields::reject_unknown(&template);
    Some(pod)
}

/// Reads the `volumeClaimTemplates` of a StatefulSet, which give each replica its own volume.
fn claim_templates(
    fields: &YamlMappingReader<'_>,
    WorkloadContext { store, name, .. }: WorkloadContext<'_>,
) -> BTreeMap<String, PodVolume> {
    let claims = fields.list("volumeClaimTemplates").iter().filter_map(|item| {
        let claim =
            YamlMappingReader::new(item, fields.path_of("volumeClaimTemplates"), fields.log);
        let own = super::object::metadata(&claim).name?;
        let cluster_volume =
            claim.nested("spec").and_then(|spec| claim::read_claim(&spec).cluster_volume);
        claim.report_unconverted(unconverted::OBJECT);
        unused_fields::reject_unknown(&claim);
        let volume = format!("{}_{own}-{name}-{{{{.Task.Ordinal}}}}", store.stack);
        if let Some(spec) = cluster_volume {
            store.add_storage_class_claim(volume.clone(), spec);
        }
        Some((own, PodVolume::claim(volume)))
    });
    claims.collect_map()
}

/// Returns how many pods of a Deployment are replaced at a time, and whether the new ones start first.
fn strategy(fields: &YamlMappingReader<'_>, replicas: u64, pod: &Pod) -> (u64, UpdateOrder) {
    let strategy = fields.nested("strategy");
    let rolling = strategy.as_ref().and_then(|strategy| strategy.nested("rollingUpdate"));
    let is_recreated = strategy
        .as_ref()
        .is_some_and(|strategy| strategy.text("type").as_deref() == Some("Recreate"));
    let share = |member, round_up: bool| {
        let text = rolling.as_ref().and_then(|it| it.text(member));
        let text = text.as_deref().unwrap_or("25%");
        match text.strip_suffix('%').map(str::parse::<u64>) {
            Some(percent) => {
                let all = replicas.saturating_mul(percent.unwrap_or(25));
                if round_up { all.div_ceil(100) } else { all / 100 }
            }
            None => text.parse().unwrap_or(1),
        }
    };
    let (more, fewer) = (share("maxSurge", true), share("maxUnavailable", false));
    for inner in rolling.iter().chain(&strategy) {
        unused_fields::reject_unknown(inner);
    }
    if is_recreated {
        return (0, UpdateOrder::StopFirst);
    }
    // With start-first, two tasks would write to the same volume.
    if more == 0 || pod.has_claim {
        return (fewer.max(1), UpdateOrder::StopFirst);
    }
    (more, UpdateOrder::StartFirst)
}

fn job(
    fields: &YamlMappingReader<'_>,
    spec: &mut ServiceSpec,
    of: WorkloadContext<'_>,
) -> Option<Pod> {
    let parallelism: u64 = fields.number("parallelism").unwrap_or(1);
    let completions: u64 = fields.number("completions").unwrap_or(parallelism);
    spec.mode = Mode::ReplicatedJob {
        max_concurrent: Some(parallelism.min(completions)),
        total_completions: Some(completions),
    };
    let attempts: u64 = fields.number("backoffLimit").unwrap_or(6);
    let condition =
        if attempts == 0 { RestartCondition::None } else { RestartCondition::OnFailure };
    spec.task_template.restart_policy = Some(RestartPolicy {
        condition: Some(condition),
        max_attempts: Some(attempts).filter(|attempts| *attempts > 0),
        ..RestartPolicy::default()
    });
    let pod = if indexed_job::is_indexed(fields) {
        indexed_job::read_template(fields, of)?
    } else {
        template(fields, of, None)?
    };
    let limit = fields.number::<u64>("activeDeadlineSeconds").or(pod.deadline);
    if let Some(seconds) = limit.filter(|seconds| *seconds > 0) {
        JobLabelSetting::TimeLimitSeconds(seconds).write(&mut spec.labels);
    }
    fields.report_unconverted(unconverted::JOB);
    Some(pod)
}

fn cron_job(
    fields: &YamlMappingReader<'_>,
    spec: &mut ServiceSpec,
    of: WorkloadContext<'_>,
) -> Option<Pod> {
    let Some(template) = fields.nested("jobTemplate") else {
        fields.error("jobTemplate", "is missing");
        return None;
    };
    super::object::metadata(&template);
    let Some(inner) = template.nested("spec") else {
        template.error("spec", "is missing");
        return None;
    };
    let pod = job(&inner, spec, of);
    unused_fields::reject_unknown(&inner);
    unused_fields::reject_unknown(&template);
    let labels = &mut spec.labels;
    match fields.text("schedule") {
        Some(text) => JobLabelSetting::Schedule(schedule::to_crontab(&text)).write(labels),
        None => fields.error("schedule", "is required, for example 0 3 * * *"),
    }
    if let Some(zone) = fields.text("timeZone") {
        JobLabelSetting::Timezone(zone).write(labels);
    }
    let overlap = fields.parsed("concurrencyPolicy", |text| match text {
        "Allow" => Ok(OverlapPolicy::Allow),
        "Forbid" => Ok(OverlapPolicy::Skip),
        "Replace" => Ok(OverlapPolicy::Queue),
        _ => Err(format!("{text:?} is not one of Allow, Forbid or Replace")),
    });
    if overlap == Some(OverlapPolicy::Queue) {
        let message = format!(
            "{}: Replace is not supported: a new run waits for the previous run to finish",
            of.name
        );
        fields.log.warn(fields.position_of("concurrencyPolicy"), message);
    }
    // Concurrent runs would write to the same volume.
    let is_shared = pod.as_ref().is_some_and(|pod| pod.has_claim);
    let overlap = match overlap.unwrap_or(OverlapPolicy::Allow) {
        OverlapPolicy::Allow if is_shared => OverlapPolicy::Queue,
        overlap => overlap,
    };
    JobLabelSetting::Overlap(overlap).write(labels);
    if let Some(seconds) = fields.number::<u64>("startingDeadlineSeconds") {
        JobLabelSetting::DeadlineSeconds(seconds).write(labels);
    }
    if fields.flag("suspend") == Some(true) {
        JobLabelSetting::Suspended(true).write(labels);
    }
    fields.report_unconverted(unconverted::CRON_JOB);
    pod
}

impl Workload<'_> {
    /// Whether a Service's selector matches the workload's pods. An empty selector matches nothing.
    pub(super) fn matches_service_selector(&self, namespace: &str, selector: &Labels) -> bool {
        let is_equal = |(key, value)| self.labels.get(key) == Some(value);
        self.namespace == namespace && !selector.is_empty() && selector.iter().all(is_equal)
    }

    /// Whether an object reference, such as `scaleTargetRef`, refers to this workload.
    pub(super) fn is_target(&self, namespace: &str, target: &YamlNode) -> bool {
        let part = |name| target.get(name).and_then(YamlNode::text);
        let is_named =
            part("name") == Some(self.object.as_str()) && part("kind") == Some(self.kind);
        self.namespace == namespace && is_named
    }

    /// Adds a label to the service, unless it is already set.
    pub(super) fn label(&mut self, name: &str, value: &str) {
        self.service.spec.labels.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
}
