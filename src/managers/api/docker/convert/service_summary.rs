//! The members of a service's JSON that `swarm service ls` shows. They cost a fraction of the whole.

use serde::Serialize;
use serde_json::{Map, Value};
use swarm_domain::service::placement::Placement;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::service::{Mode, PortConfig};
use swarm_domain::{Labels, Service, ServiceId};
use swarm_health::services::progress::progress;
use swarm_state::State;

use super::job;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceSummary<'a> {
    #[serde(rename = "ID")]
    id: ServiceId,
    created_at: String,
    spec: Spec<'a>,
    endpoint: Endpoint,
    progress: String,
    #[serde(flatten)]
    job: Map<String, Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Spec<'a> {
    name: &'a str,
    labels: &'a Labels,
    mode: &'a Mode,
    task_template: TaskTemplate<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaskTemplate<'a> {
    container_spec: ContainerSpec<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: Option<&'a Placement>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerSpec<'a> {
    image: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Endpoint {
    /// The spec's ports, until they are published.
    ports: Vec<PortConfig>,
}

impl<'a> ServiceSummary<'a> {
    pub(crate) fn of(
        state: &'a State,
        service: &Service,
        zones: &TimeZoneDatabase,
    ) -> Option<Self> {
        let spec = state.current_spec(service)?;
        let (mut job, mut ports) = (Map::new(), service.published(spec));
        job::put_job_status(&mut job, state, service, zones);
        if ports.is_empty() {
            ports.extend(spec.endpoint_spec.iter().flat_map(|it| it.ports.clone()));
        }
        let task_template = TaskTemplate {
            container_spec: ContainerSpec { image: &spec.task_template.container_spec.image },
            placement: spec.task_template.placement.as_ref(),
        };
        Some(Self {
            id: service.id,
            created_at: service.meta.created_at.to_string(),
            spec: Spec { name: &spec.name, labels: &spec.labels, mode: &spec.mode, task_template },
            endpoint: Endpoint { ports },
            progress: progress(state, service).to_string(),
            job,
        })
    }
}
