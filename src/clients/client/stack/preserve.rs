//! Preserves the service settings that were changed outside of the stack's files.

use swarm_domain::ServiceSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::labels::STOPPED;
use swarm_domain::service::Mode;

use super::plan::LABEL_FILE_REPLICAS;
use super::scaling::AutoscalePolicyChange;
use crate::observer::ClientWithOutputObserver;
use crate::reply;

/// Copies settings that the stack file does not change from a service's current spec into its new spec. These are a
/// replica count set outside the file, such as by `swarm service scale`, as long as the file's count is unchanged; the
/// digest of an image that was not resolved again; and the `ForceUpdate` counter. Returns notes for the user.
pub(super) fn preserve_external_changes(
    spec: &mut ServiceSpec,
    service: &reply::ApiService,
    scaling: Option<&AutoscalePolicyChange>,
) -> Vec<String> {
    let (present, mut notes) = (&service.spec, Vec::new());
    spec.task_template.force_update = present.task_template.force_update;
    let there = &present.task_template.container_spec.image;
    if there.split('@').next() == Some(&*spec.task_template.container_spec.image) {
        // Forcing the update of a cron job would start a run. Its next run uses the rebuilt image anyway.
        let is_cron_job = service.schedule.is_some() || spec.has_schedule();
        if service.newer_image && !is_cron_job && !there.contains('@') {
            spec.task_template.force_update += 1;
            notes.push("its image was rebuilt".to_owned());
        }
        // The registry was not queried or was unreachable, so the previous digest is kept.
        spec.task_template.container_spec.image.clone_from(there);
        keep_image_details(spec, present);
    } else if *there == spec.task_template.container_spec.image {
        keep_image_details(spec, present);
    }
    for auxiliary in &mut spec.task_template.companions {
        let image = &mut auxiliary.container_spec.image;
        let there = present.task_template.companions.iter().find(|it| it.name == auxiliary.name);
        let there = there.map(|it| &it.container_spec.image);
        if let Some(there) = there.filter(|it| it.split('@').next() == Some(&**image)) {
            image.clone_from(there);
        }
    }
    // When autoscaling is disabled, the file's replica count applies again.
    let is_fixed_again = scaling.is_some_and(|change| change.to.is_none());
    let same = present.labels.get(LABEL_FILE_REPLICAS) == spec.labels.get(LABEL_FILE_REPLICAS)
        && !is_fixed_again;
    if let (Mode::Replicated { replicas: wanted }, Some(there), true) =
        (&mut spec.mode, present.replicas(), same)
        && wanted.unwrap_or(1) != there
    {
        let file = wanted.unwrap_or(1);
        let who = if service.autoscale.is_some() { "by autoscaling" } else { "manually" };
        notes.push(format!(
            "keeping {there} replicas: they were set {who}, and the file still says {file}"
        ));
        *wanted = Some(there);
        let stopped = present.labels.get(STOPPED).filter(|_| there == 0);
        spec.labels.extend(stopped.map(|count| (STOPPED.to_owned(), count.clone())));
    }
    notes
}

/// Copies what the registry has reported about a service's image, such as its platforms, into a spec that keeps the image.
pub(super) fn keep_image_details(spec: &mut ServiceSpec, present: &ServiceSpec) {
    spec.extra.clone_from(&present.extra);
    if let Some(placement) = &present.task_template.placement {
        let ours = spec.task_template.placement.get_or_insert_default();
        ours.platforms.clone_from(&placement.platforms);
    }
}

/// Copies the labels and network policy rules that an admin has set on the stack's services into the specs from the stack
/// files. The daemon preserves these settings when a non-admin updates a service, so without the copy every deployment
/// plan would show a difference. Nothing is copied if the caller is an admin, since an admin may remove them.
pub(super) async fn keep_admin_labels(
    session: &mut ClientWithOutputObserver<'_>,
    specs: Vec<&mut ServiceSpec>,
    present: &[reply::ApiService],
) -> anyhow::Result<()> {
    let current = present.iter().map(|it| (&it.spec.name, it)).collect_map();
    let cluster = session.client.inspect_swarm().await?.spec;
    for spec in specs {
        let Some(current) = current.get(&spec.name) else { continue };
        let rules: Vec<_> = current.admin_rules.iter().filter_map(|it| it.parse().ok()).collect();
        let mut kept = spec.clone();
        let limits = cluster.limits_or_default(swarm_domain::access::stack_of(&spec.labels));
        let notes = [
            kept.keep_admin_labels(&current.spec, &limits),
            kept.keep_admin_rules(&current.spec, &rules),
        ];
        if kept != *spec && !session.client.is_admin().await? {
            *spec = kept;
            for note in notes.into_iter().flatten() {
                session.out.note(format_args!("{note}"))?;
            }
        }
    }
    Ok(())
}
