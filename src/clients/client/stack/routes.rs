//! Warnings about reverse proxy labels of a stack's services that are invalid or unsupported.

use std::collections::BTreeMap;

use swarm_domain::ServiceSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::route::canary::missing_primary;
use swarm_domain::route::{RouteTable, TraefikLabelOwner, has_routing_labels};
use swarm_domain::service::Protocol;

use super::plan::{DesiredStackObject, ObjectKind, PlanStep, StackPlan};
use crate::Client;
use crate::filters::FilterArgs;
use crate::reply::ApiService;

/// Adds warnings about reverse proxy routes to the service steps of a deployment plan. All services of the cluster are
/// read, since the routing labels of one service can refer to definitions, such as middlewares, in the labels of another.
pub(super) async fn add_route_notes(client: &Client, plan: &mut StackPlan) -> anyhow::Result<()> {
    let is_concerned = plan.steps.iter().filter_map(PlanStep::spec).any(|spec| {
        has_routing_labels(&spec.labels)
            || has_routing_labels(&spec.task_template.container_spec.labels)
    });
    if is_concerned {
        let services = client.list_services(&FilterArgs::default()).await?;
        add_route_notes_with_services(&services, plan);
    }
    Ok(())
}

/// Like [`add_route_notes`], but with the existing services already fetched.
pub(super) fn add_route_notes_with_services(present: &[ApiService], plan: &mut StackPlan) {
    let mut specs: BTreeMap<&str, &ServiceSpec> =
        present.iter().map(|service| (&*service.spec.name, &service.spec)).collect_map();
    for step in plan.steps.iter().filter(|step| step.kind == ObjectKind::Service) {
        match step.spec() {
            Some(spec) => specs.insert(&step.name, spec),
            None => specs.remove(&*step.name),
        };
    }
    let has_traefik = specs.values().any(|it| TraefikLabelOwner::runs_traefik(it, it.replicas()));
    let services = specs.iter().map(|(name, spec)| (*name, &spec.labels, tcp_ports(spec)));
    let mut notes = RouteTable::of(services, !has_traefik).notes;
    notes.extend(specs.values().filter_map(|it| missing_primary(it, |of| specs.contains_key(of))));
    for step in plan.steps.iter_mut().filter(|_| !has_traefik) {
        let DesiredStackObject::Service(spec) = &step.wanted else { continue };
        if has_routing_labels(&spec.task_template.container_spec.labels)
            && !has_routing_labels(&spec.labels)
        {
            let text = "container labels do not create routes: move them under `deploy`";
            step.notes.push(text.to_owned());
        }
    }
    for note in notes {
        let mut services = plan.steps.iter_mut().filter(|step| step.kind == ObjectKind::Service);
        if let Some(step) = services.find(|step| step.name == note.service) {
            let effect = if note.drops_route { "disables its route" } else { "has no effect" };
            step.notes.push(format!("{} {effect}: {}", note.label, note.text));
        }
    }
}

fn tcp_ports(spec: &ServiceSpec) -> Vec<u16> {
    let ports = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
    ports.filter(|port| port.protocol == Protocol::Tcp).map(|port| port.target_port).collect()
}
