//! Validates the volumes of a service spec when the service is created or updated, and produces warnings about them.

use swarm_domain::ServiceSpec;
use swarm_domain::task::Slot;
use swarm_domain::volume::LABEL_DATA;
use swarm_domain::volume::mount::VolumeAffinity;
use swarm_health::volumes::data::waiting_reasons;
use swarm_state::State;
use swarm_state::volumes::failover::FailoverGroup;
use swarm_state::volumes::placer::VolumePlacementResolver;

use crate::Error;
use crate::error::GrpcStatusCode;

/// The maximum number of a service's replica slots whose volumes are examined for warnings.
const MAX_SLOTS_CHECKED_FOR_WARNINGS: u32 = 16;

/// Validates the volume settings of a service spec. The label `swarm.data` must have a known value. A service must not
/// run at the same time as its canary service in two cases: if two tasks of one of its replicas must never run
/// concurrently (at-most-once semantics), or if both services would write to a volume that allows only one writer.
/// Problems that the service's current spec already has do not block an update.
pub(crate) fn check(
    state: &State,
    spec: &ServiceSpec,
    current: Option<&ServiceSpec>,
) -> Result<(), Error> {
    let known = current.map(ServiceSpec::unknown_data_labels).unwrap_or_default();
    if let Some(value) = spec.unknown_data_labels().difference(&known).next() {
        let text =
            format!("the label {LABEL_DATA} must be bind, shared, prefer or free, not {value:?}");
        return Err(Error::control(GrpcStatusCode::InvalidArgument, text));
    }
    match second_writer(state, spec) {
        Some(text) if current.is_none_or(|it| second_writer(state, it).is_none()) => {
            Err(Error::control(GrpcStatusCode::FailedPrecondition, text))
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns the reason why a service and its canary must not run at the same time, or `None` if they may. `spec` is either
/// the canary or the primary service.
fn second_writer(state: &State, spec: &ServiceSpec) -> Option<String> {
    if let Some(primary) = state.primary_of(spec) {
        return write_conflict(primary.spec, spec).filter(|_| !primary.service.removing);
    }
    if !spec.is_once() && spec.tied_sources(&spec.labels).is_empty() {
        return None;
    }
    // The service may not exist yet, so the canaries are found by their labels.
    let specs = state.user_services().filter_map(|it| state.current_spec(it));
    let mut canaries = specs.filter(|it| it.canary().is_some_and(|canary| canary.of == spec.name));
    let (canary, text) = canaries.find_map(|it| Some((it, write_conflict(spec, it)?)))?;
    let command = match canary.managed_canary_of() {
        Some(primary) => format!("swarm service update --canary back {primary}"),
        None => format!("swarm service rm {}", canary.name),
    };
    Some(format!("{text}; end the canary first: `{command}`"))
}

fn write_conflict(original: &ServiceSpec, canary: &ServiceSpec) -> Option<String> {
    let name = &original.name;
    if original.is_once() || canary.is_once() {
        return Some(format!(
            "{name} runs at most once, so no canary may run beside it: update it without --canary"
        ));
    }
    let own = original.tied_sources(&original.labels);
    let is_exclusive = |source: &str, tie: VolumeAffinity| {
        let other = own.iter().find(|it| it.source == source).map(|it| it.tie);
        other.is_some_and(|other| {
            tie.is_writer() && other.is_writer() && tie.max(other) == VolumeAffinity::Binds
        })
    };
    let sources = canary.tied_sources(&canary.labels);
    let volume = &sources.iter().find(|it| is_exclusive(&it.source, it.tie))?.source;
    Some(format!(
        "a canary of {name} would write to its volume {volume} beside it: update it without --canary; or, if two versions may write at a time, give it the label {LABEL_DATA}=shared"
    ))
}

/// Warnings about the volumes of a spec. `state` must already contain the spec.
pub(crate) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let sources = spec.tied_sources(&spec.labels);
    if sources.is_empty() {
        return Vec::new();
    }
    let (data, placer, service) = (state.data(), VolumePlacementResolver::default(), &spec.name);
    let count = spec.mode.slots().map(|count| u32::try_from(count).unwrap_or(u32::MAX));
    let mut found = Vec::new();
    for source in &sources {
        let volume = source.common_name(service).unwrap_or_else(|| source.source.clone());
        let is_written = data.is_written(&volume);
        let is_shared = || placer.is_shared(state, spec, &volume);
        let has_several = count.is_some_and(|count| count > 1);
        found.extend(match source.tie {
            VolumeAffinity::Guessed if !is_written => Some(format!(
                "volume {volume} is assumed to hold disposable data because of its path, so \
                 {service} may start with an empty one on another node; to keep its data, give \
                 it the label {LABEL_DATA}=bind"
            )),
            VolumeAffinity::Guessed | VolumeAffinity::Reads if count.is_none() && is_written && state.data_nodes(spec).is_some() => Some(format!(
                "{service} runs only on nodes with a current copy of volume {volume}; to run it on all, give it the label {LABEL_DATA}=prefer"
            )),
            VolumeAffinity::Shared | VolumeAffinity::Binds if has_several && !spec.separates_slots() && state.nodes.len() > 1 && is_shared() => Some(format!(
                "new tasks of {service} run on one node, as it shares volume {volume} with other services"
            )),
            _ => None,
        });
    }
    found.extend(failover_warnings(state, spec));
    let slots = (1..=count.unwrap_or(0).min(MAX_SLOTS_CHECKED_FOR_WARNINGS))
        .map(|number| (service.clone(), Slot::Number(number)));
    found.extend(waiting_reasons(state, slots.collect()));
    found
}

/// Warns if the services that share volumes with a spec keep these volumes from failing over.
fn failover_warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let warning = |group: &FailoverGroup<'_>| {
        let is_member = group.members().iter().any(|it| it.service.name == spec.name);
        let obstacle =
            group.check_services().err().filter(|_| is_member && group.policy().is_some())?;
        Some(format!("volume {} cannot fail over: {obstacle}", group.copies()[0].volume()))
    };
    FailoverGroup::all(state).iter().filter_map(warning).collect()
}
