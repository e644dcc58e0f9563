//! `GET /x/v1/services/{id}` and `/configuration`: everything that the dashboard shows about one service.

mod relations;
mod task_rows;

use std::collections::BTreeSet;

use axum::extract::{Path, State};
use axum::response::Response;
use swarm_api_types::services::service_detail::{
    CronJobDetail, CronJobRunRow, ServiceAutoscaling, ServiceCondition,
    ServiceConfigurationResponse, ServiceDetailResponse, ServiceRollout,
};
use swarm_app::services::current_version;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::changes::{changes, spec_fields};
use swarm_domain::service::job::JobSchedule;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::{Service, ServiceSpec, Timestamp};
use swarm_health::services::task_failures::current_failures;
use swarm_state::State as Replicated;

use super::cluster_stream as map;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::lookup;
use crate::monitoring::{alarms, status};
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;
use crate::server::access::redacted;

/// `GET /x/v1/services/{id}`: returns a service's condition, its tasks, and the objects that it uses.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let (state, caller) = (&*read.view, &req.by.caller);
    let service = lookup::service(state, &text)?;
    let spec = &*current_version(&read, service)?.spec;
    let containers = || spec.task_template.containers();
    let secrets = containers().flat_map(|it| &it.secrets).map(|it| it.secret_name.clone());
    let configs = containers().flat_map(|it| &it.configs).map(|it| it.config_name.clone());
    let dependents = state.dependents_of(&service.name);
    let dependents = dependents.filter(|it| caller.sees_service(state, it.id));
    let zones = ctx.deps.env.time_zones.database();
    Ok(read.json(&ServiceDetailResponse {
        id: service.id.to_string(),
        name: service.name.clone(),
        version: service.meta.spec_revision.0,
        created_at: service.meta.created_at.to_string(),
        actions: applicable_actions(state, service, spec),
        replicas: service.replicas(spec).or_else(|| spec.mode.slots()),
        condition: condition(&ctx, state, service),
        rollout: rollout(service),
        tasks: task_rows::of_service(state, service),
        images: task_rows::images(state, service),
        current_spec: service.current,
        ports: service.published(spec),
        mounts: relations::mounts(state, spec),
        secrets: secrets.collect::<BTreeSet<_>>().into_iter().collect(),
        configs: configs.collect::<BTreeSet<_>>().into_iter().collect(),
        dependents: dependents.map(|it| it.name.clone()).collect(),
        network_rules: relations::network_rules(state, caller, service),
        autoscaling: autoscaling(state, service),
        canaries: relations::canaries(state, caller, spec),
        cron: service.is_cron_job(spec).then(|| cron(service, spec, &zones)),
        instances: service.instances.iter().map(map::instance).collect(),
    }))
}

/// `GET /x/v1/services/{id}/configuration`: returns the fields of a service's spec, and how they differ from the spec that
/// a rollback would restore.
pub(crate) async fn configuration(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let service = lookup::service(&read.view, &text)?;
    let is_redacted = req.by.caller.authorize_deploy(&read.view, service.id).is_err();
    let visible = |spec: &ServiceSpec| if is_redacted { redacted(spec) } else { Ok(spec.clone()) };
    let current = visible(&current_version(&read, service)?.spec)?;
    let previous = service.previous.and_then(|number| read.view.spec(service.id, number));
    let previous = previous.map(|version| visible(&version.spec)).transpose()?;
    let names = read.view.network_names();
    let networks = names.iter().map(|(id, name)| (id.as_str(), *name)).collect_map();
    Ok(read.json(&ServiceConfigurationResponse {
        version: service.meta.spec_revision.0,
        fields: spec_fields(&current, &networks),
        changes: previous.map(|previous| changes(&previous, &current, &networks)),
        redacted: is_redacted,
    }))
}

/// Returns the kinds of action that make sense for a service in its current state.
fn applicable_actions(state: &Replicated, service: &Service, spec: &ServiceSpec) -> Vec<String> {
    let has_tasks = !service.is_external();
    let is_job = spec.mode.is_job();
    let is_stopped = service.replicas(spec) == Some(0);
    let has_fixed_replicas = spec.replicas().is_some() && service.autoscale.is_none();
    let has_canary = state.managed_canary(&service.name).is_some();
    let actions = [
        ("run", is_job),
        ("start", has_tasks && has_fixed_replicas && is_stopped),
        ("scale", has_tasks && spec.mode.slots().is_some()),
        ("restart", has_tasks && !is_job && !is_stopped),
        ("update", has_tasks),
        ("rollback", has_tasks && service.previous.is_some()),
        ("stop", has_tasks && has_fixed_replicas && !is_stopped),
        ("set-canary-share", has_canary),
        ("promote-canary", has_canary),
        ("abort-canary", has_canary),
        ("remove", true),
    ];
    actions.into_iter().filter(|(_, applies)| *applies).map(|(kind, _)| kind.to_owned()).collect()
}

fn condition(ctx: &HandlerContext, state: &Replicated, service: &Service) -> ServiceCondition {
    let mut check = alarms::check(ctx);
    let summary = check.restrict_to_service(service.id).cluster.unwrap_or_default();
    let problem = summary.behind.into_iter().find(|it| it.is_failing).map(|it| it.reason);
    let failures = current_failures(state, service, ctx.deps.env.clock.now());
    let mut hints: Vec<String> = summary.hints.into_iter().map(|hint| hint.text).collect();
    hints.extend(state.current_spec(service).iter().flat_map(|spec| spec.label_warnings()));
    // The alarm about a cron job repeats its problem.
    let raised = check.raised.iter().filter(|it| Some(&it.alarm.text) != problem.as_ref());
    let alarms = raised.map(|it| status::alarm(it, check.view.as_ref())).collect();
    let failed_tasks = failures.iter().map(|task| task.id.to_string()).collect();
    ServiceCondition { problem, alarms, hints, failed_tasks }
}

fn rollout(service: &Service) -> Option<ServiceRollout> {
    let update = service.update.as_ref()?;
    Some(ServiceRollout {
        state: update.state.as_str().to_owned(),
        message: update.message.clone(),
        started_at: time(update.started_at),
        completed_at: update.completed_at.and_then(time),
    })
}

fn autoscaling(state: &Replicated, service: &Service) -> Option<ServiceAutoscaling> {
    let decision = service.scaled.as_ref().filter(|it| !it.message.is_empty());
    Some(ServiceAutoscaling {
        policy: state.autoscaling_policy(service)?,
        message: decision.map(|it| it.message.clone()),
        changed_at: decision.and_then(|it| time(it.at)),
    })
}

fn cron(service: &Service, spec: &ServiceSpec, zones: &TimeZoneDatabase) -> CronJobDetail {
    let schedule = JobSchedule::of(spec).ok().flatten();
    let runs = service.cron_history.runs.iter().rev().map(|run| CronJobRunRow {
        number: run.number,
        due: time(run.due),
        began: time(run.began),
        ended: time(run.ended),
        error: run.error.clone(),
        skipped: run.skipped,
    });
    CronJobDetail {
        suspended: schedule.as_ref().is_some_and(|it| it.suspended),
        schedule: schedule.map(|it| it.text),
        next: service.next_cron_run(spec, zones).and_then(time),
        runs: runs.collect(),
    }
}

/// Formats a time in RFC 3339; zero stands for no time.
fn time(at: Timestamp) -> Option<String> {
    (at.0 > 0).then(|| at.to_string())
}
