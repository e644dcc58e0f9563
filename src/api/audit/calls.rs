//! Audit events for requests that do not change the state: exec, attach and cp, requests to engines, and reads of join
//! tokens and the unlock key.

use http::{Method, Uri};

use super::super::task_containers;
use crate::app::audit::Actor;
use crate::domain::access::audit::AuditEvent;
use crate::state::View;

/// The path suffixes of requests that read or write inside a container, each with its audit action.
const CONTAINER_ACCESS_ACTIONS: [(&str, &str); 5] = [
    ("exec", "exec"),
    ("attach", "attach"),
    ("attach/ws", "attach"),
    ("archive", "copy"),
    ("export", "copy"),
];
/// Engine requests that are only steps of another action, which has its own audit record.
const AUXILIARY_ENGINE_REQUESTS: [&str; 6] = ["exec", "resize", "wait", "auth", "session", "grpc"];
/// The routes that reveal a credential, each with the name of that credential.
const SENSITIVE_READS: [(&str, &str); 2] =
    [("/swarm", "join token"), ("/swarm/unlockkey", "unlock key")];

/// The parts of an API request from which its audit event is derived.
#[derive(Clone, Debug)]
pub(in crate::api) struct AuditedRequest {
    method: Method,
    /// The route pattern; "" for requests that are passed to the engine.
    route: &'static str,
    uri: Uri,
}

fn new_event(action: &str, what: &str, name: &str) -> AuditEvent {
    let [action, what] = [action, what].map(str::to_owned);
    // A path may contain arbitrary characters.
    let fits = |it: &char| it.is_ascii_alphanumeric() || "-_./:@".contains(*it);
    let name = name.chars().filter(fits).take(120).collect();
    AuditEvent { action, what, name, ..AuditEvent::default() }
}

impl AuditedRequest {
    pub(in crate::api) const fn new(method: Method, route: &'static str, uri: Uri) -> Self {
        Self { method, route, uri }
    }

    fn is_read(&self) -> bool {
        matches!(self.method, Method::GET | Method::HEAD | Method::OPTIONS)
    }

    /// Whether the request may have changed something outside of the state.
    pub(super) fn has_side_effects(&self) -> bool {
        // Clients renew registrations constantly; the first registration and the removal are audited as state changes.
        // The check of a deployment is a dry run.
        let is_exempt = matches!(self.route, "/api/services/register" | "/x/v1/stacks/check");
        !self.is_read() && !self.is_engine_request() && !is_exempt
    }

    /// Whether the request reads a credential. Such requests are often repeated, so their records are deduplicated.
    pub(super) fn is_sensitive_read(&self) -> bool {
        self.method == Method::GET && SENSITIVE_READS.iter().any(|(route, _)| *route == self.route)
    }

    fn is_engine_request(&self) -> bool {
        self.route.is_empty() || self.route.contains("/engine/")
    }

    /// Returns the request's audit event: the last segment of its route as the action, the kind of object, and its name.
    pub(in crate::api) fn to_event(&self) -> AuditEvent {
        if self.is_engine_request() {
            let path = self.uri.path();
            let word = path.trim_start_matches('/').split('/').next().unwrap_or_default();
            return new_event("ask", "engine", word);
        }
        let words = |text: &str| -> Vec<String> {
            let all = text.split('/').filter(|it| !matches!(*it, "" | "x" | "v1" | "api"));
            all.map(str::to_owned).collect()
        };
        let (route, path) = (words(self.route), words(self.uri.path()));
        let is_name = |it: &&String| it.starts_with('{');
        let name = route.iter().position(|it| is_name(&it)).and_then(|index| path.get(index));
        let kind = route.first().map(String::as_str).unwrap_or_default();
        let kind = if kind == "status" { kind } else { kind.trim_end_matches('s') };
        let last = route.iter().skip(1).rfind(|it| !is_name(it)).map(String::as_str);
        let action = match (&self.method, last) {
            (&Method::DELETE, _) => "remove",
            (&Method::GET, _) => "see",
            (_, Some(word)) => word,
            (_, None) => "change",
        };
        new_event(action, kind, name.map(String::as_str).unwrap_or_default())
    }

    /// Returns the event to record before the request is handled, if any. A local user could send engine requests
    /// directly to the engine's socket, so only exec, attach and cp are recorded for them.
    pub(super) fn event_before_handling(
        &self,
        view: Option<&View>,
        actor: &Actor,
    ) -> Option<AuditEvent> {
        if self.method == Method::GET
            && let Some((_, what)) = SENSITIVE_READS.iter().find(|(route, _)| *route == self.route)
        {
            return Some(new_event("see", what, ""));
        }
        if self.route == "/x/v1/backup" {
            return Some(new_event("backup", "swarm", ""));
        }
        if !self.is_engine_request() {
            return None;
        }
        let mut path = self.uri.path().trim_start_matches('/');
        let mut node = "";
        if !self.route.is_empty() {
            // /x/v1/nodes/{id}/engine/…, with a version before the rest.
            let mut parts = path.splitn(6, '/');
            node = parts.nth(3).unwrap_or_default();
            path = parts.nth(1).unwrap_or_default();
            if let Some((version, rest)) = path.split_once('/')
                && version.starts_with("v1.")
            {
                path = rest;
            }
        }
        let mut parts = path.splitn(3, '/');
        let [kind, name, act] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let shell =
            CONTAINER_ACCESS_ACTIONS.iter().find(|(word, _)| kind == "containers" && *word == act);
        if let Some((_, action)) = shell {
            let known = view.and_then(|view| task_containers::task_name_and_stack(view, name));
            let (name, stack) = known.unwrap_or_else(|| (name.to_owned(), String::new()));
            return Some(AuditEvent { stack, ..new_event(action, "container", &name) });
        }
        let saves = kind == "images" && (name == "get" || act == "get");
        let is_step =
            AUXILIARY_ENGINE_REQUESTS.contains(&kind) || AUXILIARY_ENGINE_REQUESTS.contains(&act);
        let is_silent = actor.is_at_socket() && self.route.is_empty();
        if is_silent || is_step || self.is_read() && !saves {
            return None;
        }
        let operation = format!("{}:{kind}/{name}", self.method);
        let name = if node.is_empty() { operation } else { format!("{node}:{operation}") };
        Some(new_event("ask", "engine", &name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn audited(method: Method, route: &'static str, path: &str, from: &str) -> String {
        let call = AuditedRequest::new(method, route, path.parse().unwrap());
        let actor = Actor::new(String::new(), String::new(), from.to_owned());
        let of =
            |it: AuditEvent| format!("{} {} {}", it.action, it.what, it.name).trim_end().to_owned();
        call.event_before_handling(None, &actor).map(of).unwrap_or_default()
    }

    #[test]
    fn exec_and_engine_requests_are_audited_without_their_content() {
        let engine = |method, path| audited(method, "", path, "10.0.0.9");
        assert_eq!(engine(Method::POST, "/containers/web.1/exec"), "exec container web.1");
        assert_eq!(engine(Method::GET, "/containers/ab/archive?path=/k"), "copy container ab");
        assert_eq!(engine(Method::GET, "/containers/ab/attach/ws"), "attach container ab");
        assert_eq!(engine(Method::POST, "/exec/12/start"), "");
        assert_eq!(engine(Method::GET, "/containers/json"), "");
        assert_eq!(engine(Method::DELETE, "/images/a"), "ask engine DELETE:images/a");
        assert_eq!(audited(Method::DELETE, "", "/images/a", "socket"), "");
        assert_eq!(audited(Method::POST, "", "/containers/ab/exec", "socket"), "exec container ab");
        let route = "/x/v1/nodes/{id}/engine/{*path}";
        let path = "/x/v1/nodes/host-2/engine/v1.41/containers/ab/exec";
        assert_eq!(audited(Method::POST, route, path, "socket"), "exec container ab");
        let path = "/x/v1/nodes/host-2/engine/images/prune";
        assert_eq!(
            audited(Method::POST, route, path, "socket"),
            "ask engine host-2:POST:images/prune"
        );
        assert_eq!(
            audited(Method::GET, "/swarm/unlockkey", "/swarm/unlockkey", "socket"),
            "see unlock key"
        );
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
    }
}
