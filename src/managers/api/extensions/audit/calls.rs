//! Audit events for requests that do not change the state: exec, attach and cp, port-forwards, operations on the data
//! of volumes, requests to engines, and reads of logs, join tokens and the unlock key.
//!
//! If an account reads the same object from the same address again, at most one record is written in ten minutes. A volume
//! operation has a record `begun` and a second one with its outcome, which is missing if the manager stops in between. Docker's
//! `GET /swarm` returns the join tokens to admins, so it counts as a read of them, unless it has `?omit-join-tokens=true`.

use http::{Method, Uri};
use swarm_api_types::membership::OMIT_JOIN_TOKENS;
use swarm_app::lookup;
use swarm_app::services::slots;
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::text::url;
use swarm_state::View;

use crate::docker::task_containers;
use crate::protocol::extract::QueryParams;

/// The path suffixes of requests that read or write inside a container, each with its audit action.
const CONTAINER_ACCESS_ACTIONS: [(&str, &str); 5] = [
    ("exec", "exec"),
    ("attach", "attach"),
    ("attach/ws", "attach"),
    ("archive", "copy"),
    ("export", "copy"),
];
/// The first path segments of Docker Engine requests that need no audit record, because they are only steps of another
/// audited action. `AUXILIARY_CONTAINER_ACTIONS` lists the last path segments of such requests for a container.
const AUXILIARY_ENGINE_RESOURCES: [&str; 3] = ["exec", "auth", "session"];
const AUXILIARY_CONTAINER_ACTIONS: [&str; 2] = ["resize", "wait"];
/// The changes of a container that are recorded under their own names.
const CONTAINER_CHANGES: [&str; 8] =
    ["start", "stop", "restart", "kill", "pause", "unpause", "update", "remove"];
const PORT_FORWARD_ROUTE: &str = "/x/v1/ports/{id}/{port}";
const TERMINAL_ROUTE: &str = "/x/v1/tasks/{id}/terminal";
const ONE_OFF_ROUTE: &str = "/x/v1/services/{id}/run";
/// The common prefix of the routes that copy, move, back up, restore or export the data of a volume.
const VOLUME_DATA_ROUTES: &str = "/x/v1/volumes/{name}/";
const MAX_BACKUP_PATH_CHARS: usize = 300;

/// The parts of an API request from which its audit event is derived.
#[derive(Clone, Debug)]
pub(crate) struct AuditedRequest {
    method: Method,
    /// The API route pattern that the audited request matched; "" for requests that are forwarded to the Docker Engine.
    route: &'static str,
    uri: Uri,
    /// Whether the caller gets a redacted response, in which the join tokens are masked.
    pub(crate) is_redacted: bool,
}

fn new_event(action: &str, what: &str, name: &str) -> AuditEvent {
    let [action, what] = [action, what].map(str::to_owned);
    AuditEvent { action, what, name: plain(name).take(120).collect(), ..AuditEvent::default() }
}

/// Returns the characters of a name or path that a record may have. A request may contain any others.
fn plain(text: &str) -> impl DoubleEndedIterator<Item = char> {
    text.chars().filter(|it| it.is_ascii_alphanumeric() || "-_./:@".contains(*it))
}

/// Returns the audit event for an action on a container. If the container belongs to a task or service, the event has the
/// name and stack of that task or service.
fn container_event(view: Option<&View>, action: &str, name: &str) -> AuditEvent {
    let of_service = |view: &View| {
        let service = slots::find(view, &url::unescape(name)).ok()?.service;
        Some((service.name.clone(), view.stack_of_service(service.id).to_owned()))
    };
    let known = view.and_then(|view| {
        task_containers::task_name_and_stack(view, name).or_else(|| of_service(view))
    });
    let (name, stack) = known.unwrap_or_else(|| (name.to_owned(), String::new()));
    AuditEvent { stack, ..new_event(action, "container", &name) }
}

impl AuditedRequest {
    pub(crate) const fn new(method: Method, route: &'static str, uri: Uri) -> Self {
        Self { method, route, uri, is_redacted: false }
    }

    fn query(&self) -> QueryParams {
        QueryParams::parse(self.uri.query().unwrap_or_default())
    }

    fn is_read(&self) -> bool {
        matches!(self.method, Method::GET | Method::HEAD | Method::OPTIONS)
    }

    fn is_dry_run_of_move(&self) -> bool {
        self.route == "/x/v1/volumes/{name}/move" && self.query().flag("dry-run")
    }

    pub(super) fn is_volume_operation(&self) -> bool {
        self.method == Method::POST
            && self.route.starts_with(VOLUME_DATA_ROUTES)
            && !self.is_dry_run_of_move()
    }

    /// Whether the request may have changed something other than the replicated cluster state.
    pub(super) fn has_side_effects(&self) -> bool {
        // Clients renew registrations constantly; the first registration and the removal are audited as state changes.
        // Plans and checks are dry runs, and a deployment is audited when it begins, not for its progress.
        // A stack job makes requests of its own, which are audited under its caller's name.
        let is_exempt = matches!(
            self.route,
            "/api/services/register"
                | "/x/v1/admission/preview"
                | "/x/v1/configs/{name}/plan"
                | "/x/v1/secrets/{name}/plan"
                | "/x/v1/services/{id}/plan"
                | "/x/v1/stacks/check"
                | "/x/v1/stacks/{name}/plan"
                | "/x/v1/stacks/{name}/edit"
                | "/x/v1/stacks/{name}/apply"
                | "/x/v1/stacks/{name}/history/{number}"
        );
        // A push is audited once, as the state change that records its image.
        let is_push = self.route.starts_with("/x/v1/repositories/");
        !self.is_read()
            && !self.is_engine_request()
            && !is_exempt
            && !is_push
            && !self.is_dry_run_of_move()
    }

    /// Returns the segment of the path that stands for a parameter of the route, such as `{id}`.
    fn parameter(&self, name: &str) -> &str {
        let mut segments = self.route.split('/').zip(self.uri.path().split('/'));
        segments.find(|(pattern, _)| *pattern == name).map_or("", |(_, segment)| segment)
    }

    /// Returns the path of a request as the engine reads it: decoded, without a leading slash and an API version.
    fn engine_path(&self) -> String {
        let mut path = self.uri.path().trim_start_matches('/');
        if !self.route.is_empty() {
            // The path is x/v1/nodes/{id}/engine/….
            path = path.splitn(6, '/').nth(5).unwrap_or_default();
        }
        let path = url::unescape(path);
        let is_number = |it: char| it.is_ascii_digit() || it == '.';
        let rest = path
            .strip_prefix('v')
            .and_then(|it| it.trim_start_matches(is_number).strip_prefix('/'));
        rest.unwrap_or(&path).to_owned()
    }

    /// Returns the audit event for a request that reads credentials or logs. Such requests are often repeated, so their
    /// audit records are deduplicated.
    pub(super) fn sensitive_read_event(&self, view: Option<&View>) -> Option<AuditEvent> {
        if self.method != Method::GET {
            return None;
        }
        match self.route {
            "/swarm" if !self.is_redacted && !self.query().flag(OMIT_JOIN_TOKENS) => {
                Some(new_event("see", "join token", ""))
            }
            "/swarm/unlockkey" => Some(new_event("see", "unlock key", "")),
            "/x/v1/audit" => Some(new_event("see", "audit", "")),
            "/services/{id}/logs" | "/tasks/{id}/logs" => {
                let service =
                    slots::find(view?, &url::unescape(self.parameter("{id}"))).ok()?.service;
                Some(new_event("logs", "service", &service.name))
            }
            "/x/v1/logs" => {
                let params = self.query();
                if let Some(stack) = params.non_empty("stack") {
                    let event = new_event("logs", "stack", stack);
                    return Some(AuditEvent { stack: event.name.clone(), ..event });
                }
                let view = view?;
                let service = match params.non_empty("task") {
                    Some(task) => view.service(lookup::task(view, task).ok()?.service)?,
                    None => lookup::service(view, params.get("service")?).ok()?,
                };
                Some(new_event("logs", "service", &service.name))
            }
            _ if self.is_engine_request() => {
                let path = self.engine_path();
                let name = path.strip_prefix("containers/")?.strip_suffix("/logs")?;
                Some(container_event(view, "logs", name))
            }
            _ => None,
        }
    }

    fn is_engine_request(&self) -> bool {
        self.route.is_empty() || self.route.contains("/engine/")
    }

    /// Returns the request's audit event: the last segment of its route as the action, the kind of object, and its name.
    pub(crate) fn to_event(&self) -> AuditEvent {
        if self.is_engine_request() {
            let path = self.uri.path();
            let word = path.trim_start_matches('/').split('/').next().unwrap_or_default();
            return new_event("ask", "engine", word);
        }
        if self.route == PORT_FORWARD_ROUTE {
            return new_event("port-forward", "container", self.parameter("{id}"));
        }
        if self.route == TERMINAL_ROUTE {
            return new_event("exec", "container", self.parameter("{id}"));
        }
        if self.route == "/containers/create" {
            let params = self.query();
            return new_event("create", "container", params.get("name").unwrap_or_default());
        }
        let route: Vec<_> =
            self.route.split('/').filter(|it| !matches!(*it, "" | "x" | "v1" | "api")).collect();
        let is_name = |it: &&str| it.starts_with('{');
        let name = route.iter().copied().find(is_name).map_or("", |name| self.parameter(name));
        let kind = route.first().copied().unwrap_or_default();
        let kind = match kind {
            "status" => kind,
            "repositories" => "image",
            _ => kind.trim_end_matches('s'),
        };
        let last = route.iter().copied().skip(1).rfind(|it| !is_name(it));
        let action = match (&self.method, last) {
            (&Method::DELETE, _) => "remove",
            (&Method::GET, _) => "see",
            _ if self.route.starts_with("/x/v1/repositories/") => "push",
            (_, Some(word)) => word,
            (_, None) => "change",
        };
        let event = new_event(action, kind, name);
        let stack = if kind == "stack" { event.name.clone() } else { String::new() };
        let values =
            self.requested_backup().map(|it| ("Backup".to_owned(), it)).into_iter().collect();
        AuditEvent { stack, values, ..event }
    }

    /// Returns the backup that an operation on a volume asks for. Of a long path, the end names the volume.
    fn requested_backup(&self) -> Option<String> {
        let query = self.is_volume_operation().then(|| self.query())?;
        let end: Vec<char> =
            plain(query.non_empty("file")?).rev().take(MAX_BACKUP_PATH_CHARS).collect();
        Some(end.into_iter().rev().collect())
    }

    /// Returns the audit event to record before the request is handled, if any.
    pub(super) fn event_before_handling(&self, view: Option<&View>) -> Option<AuditEvent> {
        if self.route == "/x/v1/backup" {
            return Some(new_event("backup", "swarm", ""));
        }
        if self.method == Method::POST && self.route == PORT_FORWARD_ROUTE {
            let port: u16 = self.parameter("{port}").parse().ok()?;
            let values = [("Port".to_owned(), port.to_string())].into();
            return Some(AuditEvent {
                values,
                ..container_event(view, "port-forward", self.parameter("{id}"))
            });
        }
        if self.route == TERMINAL_ROUTE {
            return Some(container_event(view, "exec", self.parameter("{id}")));
        }
        if self.route == ONE_OFF_ROUTE {
            let event = container_event(view, "run", self.parameter("{id}"));
            return Some(AuditEvent { what: "service".to_owned(), ..event });
        }
        // These operations outlast their requests, and get a second record when they end.
        if self.is_volume_operation() {
            return Some(self.to_event());
        }
        if !self.is_engine_request() {
            return None;
        }
        let (node, path) = (self.parameter("{id}"), self.engine_path());
        let mut parts = path.splitn(3, '/');
        let [kind, name, act] = [(); 3].map(|()| parts.next().unwrap_or_default());
        // The name of a sidecar may precede the action, as in `web.1/logs/exec`.
        let is_action =
            |word: &str| act == word || act.split_once('/').is_some_and(|it| it.1 == word);
        let shell = CONTAINER_ACCESS_ACTIONS
            .iter()
            .find(|(word, _)| kind == "containers" && is_action(word));
        if let Some((_, action)) = shell {
            return Some(container_event(view, action, name));
        }
        let saves = kind == "images" && path.ends_with("/get");
        let is_step = AUXILIARY_ENGINE_RESOURCES.contains(&kind)
            || kind == "containers" && AUXILIARY_CONTAINER_ACTIONS.contains(&act);
        if is_step || self.is_read() && !saves {
            return None;
        }
        let action = if self.method == Method::DELETE {
            "remove"
        } else {
            act.rsplit('/').next().unwrap_or_default()
        };
        if kind == "containers" && CONTAINER_CHANGES.contains(&action) {
            return Some(container_event(view, action, name));
        }
        let operation = format!("{}:{kind}/{name}", self.method);
        let name = if node.is_empty() { operation } else { format!("{node}:{operation}") };
        Some(new_event("ask", "engine", &name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn audited(method: Method, route: &'static str, path: &str) -> String {
        let call = AuditedRequest::new(method, route, path.parse().unwrap());
        let of =
            |it: AuditEvent| format!("{} {} {}", it.action, it.what, it.name).trim_end().to_owned();
        let event = call.event_before_handling(None);
        event.or_else(|| call.sensitive_read_event(None)).map(of).unwrap_or_default()
    }

    #[test]
    fn exec_and_engine_requests_are_audited_without_their_content() {
        let engine = |method, path| audited(method, "", path);
        assert_eq!(engine(Method::POST, "/containers/web.1/exec"), "exec container web.1");
        assert_eq!(engine(Method::GET, "/containers/ab/archive?path=/k"), "copy container ab");
        assert_eq!(engine(Method::GET, "/containers/ab/attach/ws"), "attach container ab");
        assert_eq!(engine(Method::POST, "/containers/web.1/logs/exec"), "exec container web.1");
        assert_eq!(engine(Method::POST, "/exec/12/start"), "");
        assert_eq!(engine(Method::GET, "/containers/json"), "");
        assert_eq!(engine(Method::GET, "/containers/ab/logs"), "logs container ab");
        assert_eq!(engine(Method::GET, "/images/a/b/get"), "ask engine GET:images/a");
        assert_eq!(engine(Method::DELETE, "/images/a/wait"), "ask engine DELETE:images/a");
        assert_eq!(engine(Method::DELETE, "/images/a"), "ask engine DELETE:images/a");
        assert_eq!(engine(Method::POST, "/containers/ab/kill?signal=9"), "kill container ab");
        assert_eq!(engine(Method::DELETE, "/containers/ab"), "remove container ab");
        assert_eq!(engine(Method::GET, "/v1.41.0/containers/ab/%61rchive"), "copy container ab");
        let route = "/x/v1/nodes/{id}/engine/{*path}";
        let path = "/x/v1/nodes/host-2/engine/v1.41/containers/ab/exec";
        assert_eq!(audited(Method::POST, route, path), "exec container ab");
        let path = "/x/v1/nodes/host-2/engine/images/prune";
        assert_eq!(audited(Method::POST, route, path), "ask engine host-2:POST:images/prune");
        assert_eq!(audited(Method::GET, "/swarm/unlockkey", "/swarm/unlockkey"), "see unlock key");
    }

    #[test]
    fn other_requests_are_audited_by_route() {
        let of = |method, route, path: &str| {
            let event = AuditedRequest::new(method, route, path.parse().unwrap()).to_event();
            [event.action, event.what, event.name].join(" ")
        };
        let (route, path) = ("/x/v1/volumes/{name}/backup", "/x/v1/volumes/data/backup");
        assert_eq!(of(Method::POST, route, path), "backup volume data");
        assert_eq!(of(Method::DELETE, "/nodes/{id}", "/nodes/host-3"), "remove node host-3");
        assert_eq!(of(Method::POST, "/swarm/leave", "/swarm/leave"), "leave swarm ");
        assert_eq!(of(Method::DELETE, "/services/{id}", "/services/api"), "remove service api");
    }

    #[test]
    fn port_forwards_and_volume_data_are_audited_before_they_start() {
        let port = |method| audited(method, PORT_FORWARD_ROUTE, "/x/v1/ports/db.1/5432");
        assert_eq!([port(Method::POST), port(Method::GET)], ["port-forward container db.1", ""]);
        let (route, path) = ("/x/v1/volumes/{name}/download", "/x/v1/volumes/data/download");
        assert_eq!(audited(Method::POST, route, path), "download volume data");
    }
}
