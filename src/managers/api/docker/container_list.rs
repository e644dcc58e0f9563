//! `docker ps --filter is-task=true`: lists the containers of all tasks on all nodes. Without this Docker filter, and for
//! a container that has this API in place of its engine's, the list comes from this host's engine alone.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use http::{Method, Request, StatusCode};
use serde_json::{Value, json};
use swarm_domain::collections::DynSort as _;
use swarm_domain::task::{LABEL_NODE, LABEL_SERVICE_NAME};
use swarm_domain::text::pattern::SearchPattern;
use swarm_domain::text::url;
use swarm_domain::{Labels, NodeId};
use swarm_health::name_of;
use swarm_state::View;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{AtNodeSocket, QueryParams, caller_of};
use crate::protocol::filter::FilterMap;

/// The maximum number of engines that are queried concurrently.
const MAX_CONCURRENT_QUERIES: usize = 32;

/// The parsed query of a request that lists the containers of the cluster's tasks.
pub(crate) struct TaskContainerQuery {
    view: View,
    params: QueryParams,
    filters: FilterMap,
}

impl TaskContainerQuery {
    /// Parses a request for the containers of tasks; `None` for any other request.
    pub(crate) fn from_request(
        ctx: &HandlerContext,
        request: &Request<Body>,
    ) -> Option<Result<Self, Error>> {
        if request.method() != Method::GET || request.uri().path() != "/containers/json" {
            return None;
        }
        if request.extensions().get::<AtNodeSocket>().is_some() {
            return None;
        }
        let params = QueryParams::parse(request.uri().query().unwrap_or_default());
        // The engine itself reports invalid filters.
        let filters = FilterMap::parse(&params).ok()?;
        let is_yes = |value: &String| ["true", "1"].contains(&value.as_str());
        let is_it = filters.values("is-task").iter().any(is_yes);
        let view = ctx.deps.store.borrow().as_ref().filter(|_| is_it)?.view();
        let allowed = caller_of(request.extensions()).authorize_engine_access();
        Some(allowed.map(|()| Self { view, params, filters }).map_err(Error::from))
    }

    /// Lists the containers of the cluster's tasks on all nodes, newest first.
    pub(crate) async fn list(self, ctx: &HandlerContext) -> Result<Response, Error> {
        let Self { view, params, filters } = self;
        gather(ctx, &view, &params, filters).await
    }
}

async fn gather(
    ctx: &HandlerContext,
    view: &View,
    params: &QueryParams,
    filters: FilterMap,
) -> Result<Response, Error> {
    let filters = filters.without("is-task").and("label", LABEL_NODE);
    let mut path =
        format!("/containers/json?filters={}", url::escape(&filters.to_json().to_string()));
    for name in ["all", "size", "limit"] {
        if let Some(value) = params.get(name) {
            path.push_str(&format!("&{name}={}", url::escape(value)));
        }
    }
    let tasks = view.tasks.values().filter(|task| task.status.container.is_some());
    let nodes: BTreeSet<NodeId> = tasks.filter_map(|task| task.node).collect();
    let queries = nodes.into_iter().map(|node| {
        let path = path.as_str();
        async move { (node, ctx.engines.request_json(node, Method::GET, path).await) }
    });
    let mut queries = futures::stream::iter(queries).buffer_unordered(MAX_CONCURRENT_QUERIES);
    let mut all = Vec::new();
    while let Some((node, response)) = queries.next().await {
        match response {
            Ok(Value::Array(list)) => all.extend(list),
            Ok(_) => {}
            // The engine does not know a filter of the user's.
            Err(error) if error.status == StatusCode::BAD_REQUEST => return Err(error),
            Err(error) => all.extend(containers_from_state(view, node, &filters, &error)),
        }
    }
    all.dyn_sort_by_key(|it| (std::cmp::Reverse(it["Created"].as_i64()), it["Id"].to_string()));
    let limit = params.get("limit").and_then(|text| text.parse().ok()).filter(|most| *most > 0);
    all.truncate(limit.unwrap_or(usize::MAX));
    Ok(axum::Json(all).into_response())
}

/// Lists a node's containers from the replicated state, for a node whose engine does not respond.
fn containers_from_state(
    view: &View,
    node: NodeId,
    filters: &FilterMap,
    why: &Error,
) -> Vec<Value> {
    let host = view.node(node).map(|it| name_of(it)).unwrap_or_default();
    tracing::debug!(node.id = %node, error = why.message, "failed to list the containers of an engine");
    let live = view.tasks_on(node).filter(|task| task.is_live());
    let rows = live.filter_map(|task| {
        let container = task.status.container.as_ref()?;
        let service = view.service(task.service)?;
        let spec = view.spec(task.service, task.spec)?;
        let (name, template) = (task.name(&service.name), &spec.spec.task_template.container_spec);
        let mut labels = template.labels.clone();
        let own = [
            (LABEL_NODE, node.to_string()),
            (LABEL_SERVICE_NAME, service.name.clone()),
            ("com.docker.swarm.service.id", service.id.to_string()),
            ("com.docker.swarm.task", String::new()),
            ("com.docker.swarm.task.id", task.id.to_string()),
            ("com.docker.swarm.task.name", name.clone()),
        ];
        labels.extend(own.map(|(key, value)| (key.to_owned(), value)));
        let known = TaskContainerMetadata {
            id: &container.id,
            name: &name,
            image: &template.image,
            labels: &labels,
        };
        known.matches(filters).then(|| {
            json!({
                "Id": container.id,
                "Names": [format!("/{name}")],
                "Image": template.image,
                "Command": "",
                "Created": task.meta.created_at.0 / 1_000_000_000,
                "Ports": [],
                "Labels": labels,
                "State": "unknown",
                "Status": format!("Unknown: node {host} does not respond"),
            })
        })
    });
    rows.collect()
}

/// The properties of a task's container that the replicated state records.
struct TaskContainerMetadata<'a> {
    id: &'a str,
    name: &'a str,
    image: &'a str,
    labels: &'a Labels,
}

impl TaskContainerMetadata<'_> {
    /// Whether a container, as recorded in the cluster state, is known to match the filters of a container list request.
    /// Filters that only the Docker Engine can evaluate, such as `status` and `health`, never match.
    fn matches(&self, filters: &FilterMap) -> bool {
        let others = ["id", "name", "label", "ancestor"]
            .into_iter()
            .fold(filters.clone(), FilterMap::without);
        let has_name = |text: &str| {
            let names = [self.name.to_owned(), format!("/{}", self.name)];
            text.parse::<SearchPattern>()
                .is_ok_and(|it| names.iter().any(|name| it.is_match(name.as_bytes())))
        };
        let tagged = self.image.split_once('@').map_or(self.image, |(tagged, _)| tagged);
        let images = [self.image, tagged, tagged.strip_suffix(":latest").unwrap_or(tagged)];
        others == FilterMap::default()
            && filters.prefix("id", &[self.id])
            && filters.any("name", has_name)
            && filters.labels("label", self.labels)
            && filters.any("ancestor", |image| images.contains(&image))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_of_unreachable_nodes_are_filtered() {
        let labels = Labels::from([("team".to_owned(), "a".to_owned())]);
        let container = TaskContainerMetadata {
            id: "f00d",
            name: "web.1.abc",
            image: "nginx:latest@sha256:1",
            labels: &labels,
        };
        for (key, matching, other) in [
            ("id", "f0", "0d"),
            ("name", "^/web", "db"),
            ("label", "team=a", "team=b"),
            ("ancestor", "nginx", "redis"),
        ] {
            assert!(container.matches(&FilterMap::default().and(key, matching)), "{key}");
            assert!(!container.matches(&FilterMap::default().and(key, other)), "{key}");
        }
        assert!(!container.matches(&FilterMap::default().and("status", "exited")));
    }
}
