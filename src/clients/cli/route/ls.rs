//! `swarm route ls`: lists the reverse proxy's routes with their traffic and certificates.

use clap::Args;
use swarm_api_types::routes::{ListedRoute, RequestMetrics, RouteBackendService, RouteCertificate};
use swarm_domain::route::pause::HostPause;

use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};

const ROUTES: TableLayout = TableLayout {
    template: "{{.Address}}\t{{.Service}}\t{{.Tasks}}\t{{.Requests}}\t{{.Errors}}\t{{.Latency}}\t{{.Certificate}}",
    headings: &[
        ("Address", "ADDRESS"),
        ("Service", "SERVICE"),
        ("Tasks", "TASKS"),
        ("Requests", "REQUESTS/MIN"),
        ("Errors", "ERRORS"),
        ("Latency", "LATENCY"),
        ("Certificate", "CERTIFICATE"),
        ("Name", "NAME"),
        ("Paused", "PAUSED"),
    ],
};

const ROUTE_LIST: ListDefinition = ListDefinition {
    table: ROUTES,
    identifier: "{{.Name}}",
    filters: &[
        ("address", FilterMatch::Substring("Address")),
        ("name", FilterMatch::Prefix("Name")),
        ("service", FilterMatch::Prefix("Service")),
    ],
};

/// The layout of the short table of per-route traffic (requests, errors and latency) that is shown with the resource
/// usage of tasks.
const TRAFFIC: TableLayout = TableLayout {
    template: "{{.Address}}\t{{.Service}}\t{{.Requests}}\t{{.Errors}}\t{{.Latency}}",
    headings: ROUTES.headings,
};

/// The arguments of `swarm route ls`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ListRoutesArgs {
    #[command(flatten)]
    list: ListArgs,
}

impl ListRoutesArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(ROUTE_LIST)?;
        let found = ctx.client.list_routes().await?;
        if query.is_quiet() {
            // A route with several services has several rows, but is named once.
            let first_match = |route| rows(route).find(|row| query.matches(row));
            return query.print(&mut ctx.out, found.routes.iter().filter_map(first_match));
        }
        query.print(&mut ctx.out, found.routes.iter().flat_map(rows))?;
        for route in &found.routes {
            if let Some(reason) = route.certificate.as_ref().and_then(certificate_error) {
                ctx.out.note(format!("{}: {reason}", route.addresses.join(", ")))?;
            }
        }
        for paused in found.paused {
            ctx.out.note(HostPause { allow: paused.allow }.describe(&paused.host))?;
        }
        for note in &found.notes {
            ctx.out.note(format!("service {}: {}: {}", note.service, note.label, note.text))?;
        }
        Ok(())
    }
}

/// Returns one row for each backend service of a route.
fn rows(route: &ListedRoute) -> impl Iterator<Item = OutputRow> {
    // Requests that no task responded to are attributed to the first service.
    let lost =
        std::iter::once(route.unanswered).chain(std::iter::repeat(RequestMetrics::default()));
    route.services.iter().zip(lost).map(|(member, lost)| row(route, member, lost))
}

/// Formats the last minute's traffic on the routes of the given services. The text is empty if they have no routes.
pub(crate) async fn traffic(ctx: &CommandContext, services: &[String]) -> anyhow::Result<String> {
    // An account that is limited to single stacks may not list routes, so an error is ignored.
    let found = ctx.client.list_routes().await.unwrap_or_default();
    let mut shown = Vec::new();
    for route in &found.routes {
        let members = rows(route).zip(&route.services);
        shown.extend(members.filter(|(_, it)| services.contains(&it.name)).map(|(row, _)| row));
    }
    if shown.is_empty() { Ok(String::new()) } else { TRAFFIC.text(None, shown) }
}

fn row(route: &ListedRoute, member: &RouteBackendService, lost: RequestMetrics) -> OutputRow {
    let traffic = &member.last_minute;
    let share = member.share.map(|share| format!(" ({share}%)")).unwrap_or_default();
    let paused = if route.paused_hosts.is_empty() { "" } else { " (paused)" };
    let latency = match traffic.requests {
        0 => String::new(),
        _ => format!(
            "{}.{} ms",
            traffic.mean_microseconds / 1000,
            traffic.mean_microseconds / 100 % 10
        ),
    };
    OutputRow::default()
        .with("Name", route.name.as_str())
        .with("Paused", route.paused_hosts.join(", "))
        .with("Address", route.addresses.join(", "))
        .with("Service", format!("{}{share}{paused}", member.name))
        .with("Tasks", member.tasks.to_string())
        .with("Requests", (traffic.requests + lost.requests).to_string())
        .with("Errors", (traffic.statuses[4] + lost.statuses[4]).to_string())
        .with("Latency", latency)
        .with("Certificate", route.certificate.as_ref().map(certificate).unwrap_or_default())
}

/// Formats the state of a route's TLS certificate for the table of `swarm route ls`.
fn certificate(it: &RouteCertificate) -> String {
    match (&it.until, it.state.as_str()) {
        (Some(until), _) => format!("until {}", until.get(..10).unwrap_or(until)),
        (None, "ordering") => "ordering".to_owned(),
        (None, _) => "none".to_owned(),
    }
}

/// Returns the reason why a certificate could not be issued or renewed, if there is one.
fn certificate_error(it: &RouteCertificate) -> Option<String> {
    let again = it.next_try.as_ref().and_then(|at| at.get(..16));
    let again = again.map(|at| format!("; next attempt at {at} UTC")).unwrap_or_default();
    let what = if it.until.is_some() { "certificate renewal failed" } else { "no certificate" };
    (!it.error.is_empty()).then(|| format!("{what}: {}{again}", it.error))
}
