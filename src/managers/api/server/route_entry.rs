//! The types of the route table and of its entries. The routes themselves are in `table`.

use axum::extract::DefaultBodyLimit;
use axum::routing::MethodRouter;
use serde_json::Value;
use swarm_app::access::authorization::{self, PermissionScope};
use swarm_domain::access::{Account, Permission};
use swarm_state::State;

use crate::context::HandlerContext;
use crate::error::Error;

/// The API's routes. The router passes them to the middleware, and to handlers as a request extension.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ApiRouteTable(pub(crate) &'static [ApiRoute]);

impl ApiRouteTable {
    pub(crate) fn iter(self) -> impl Iterator<Item = &'static ApiRoute> {
        self.0.iter()
    }

    /// Returns the access rule of a route. `path` is the route pattern, or "" for a request that matches no route.
    pub(crate) fn access_rule(self, method: &str, path: &str) -> RouteAccessRule {
        let method = if method == "HEAD" { "GET" } else { method };
        let is_it = |rule: &&RouteAccessRule| {
            rule.path == path && (rule.method == method || rule.method == "ANY")
        };
        let found = self
            .iter()
            .map(|route| &route.access)
            .chain(&RouteAccessRule::WITHOUT_ROUTE)
            .find(is_it);
        // A request that matches no route goes to this node's engine.
        let node_socket =
            if path.is_empty() { NodeSocketAccess::Open } else { NodeSocketAccess::Closed };
        found.copied().unwrap_or_else(|| {
            RouteAccessRule::new("ANY", "", Permission::Admin, PermissionScope::Swarm, node_socket)
        })
    }
}

/// An API route: its access rule, its handler and its OpenAPI description.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ApiRoute {
    pub(crate) access: RouteAccessRule,
    serve: fn() -> MethodRouter<HandlerContext>,
    /// The maximum body size in bytes, if it differs from the default.
    body_bytes_max: Option<usize>,
    /// Whether the route is also served on the monitoring address, which has no authentication.
    pub(crate) is_monitored: bool,
    /// The API route's description in the OpenAPI document; empty if that document leaves the route out.
    pub(crate) about: &'static str,
    /// The API route's query parameters, with their descriptions for the OpenAPI document.
    pub(crate) query: &'static [(&'static str, &'static str)],
    /// Returns an example request body for the OpenAPI document; `null` if the API route takes no body.
    pub(crate) body: fn() -> Value,
    /// Returns an example response for the OpenAPI document; `null` if the API route's response is empty.
    pub(crate) response: fn() -> Value,
}

impl ApiRoute {
    pub(crate) const fn new(
        access: RouteAccessRule,
        serve: fn() -> MethodRouter<HandlerContext>,
    ) -> Self {
        Self {
            access,
            serve,
            body_bytes_max: None,
            is_monitored: false,
            about: "",
            query: &[],
            body: Value::default,
            response: Value::default,
        }
    }

    pub(crate) const fn body_limit(self, bytes: usize) -> Self {
        Self { body_bytes_max: Some(bytes), ..self }
    }

    pub(crate) const fn monitored(self) -> Self {
        Self { is_monitored: true, ..self }
    }

    pub(crate) const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    pub(crate) const fn query_params(self, query: &'static [(&'static str, &'static str)]) -> Self {
        Self { query, ..self }
    }

    pub(crate) const fn body_example(self, body: fn() -> Value) -> Self {
        Self { body, ..self }
    }

    pub(crate) const fn response_example(self, response: fn() -> Value) -> Self {
        Self { response, ..self }
    }

    pub(crate) const fn method(&self) -> &'static str {
        self.access.method
    }

    pub(crate) const fn path(&self) -> &'static str {
        self.access.path
    }

    /// Returns the route's handler, without the authentication middleware.
    pub(crate) fn handler(&self) -> MethodRouter<HandlerContext> {
        let serve = (self.serve)();
        match self.body_bytes_max {
            Some(bytes) => serve.layer(DefaultBodyLimit::max(bytes)),
            None => serve,
        }
    }
}

/// Whether a container that mounts the node's socket, and is an admin there, may call a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeSocketAccess {
    /// The route concerns the cluster's objects or this node's engine, as the routes of Docker Swarm do.
    Open,
    /// The route can reach the containers, volumes or images of another node.
    Closed,
}

/// The permission that a route requires.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteAccessRule {
    /// The HTTP method, or `ANY`.
    pub(crate) method: &'static str,
    /// The path pattern, such as `/services/{id}`.
    pub(crate) path: &'static str,
    pub(crate) permission: Permission,
    pub(crate) scope: PermissionScope,
    pub(crate) node_socket: NodeSocketAccess,
}

impl RouteAccessRule {
    /// The access rule for the requests of an exec session. These requests are not in the route table, because an admin's
    /// exec requests are forwarded directly to an engine.
    pub(crate) const EXEC: Self = Self::new(
        "POST",
        "/containers/{id}/exec",
        Permission::Deploy,
        PermissionScope::Exec,
        NodeSocketAccess::Open,
    );

    /// The access rules that belong to no single API route, but that users can query with `swarm can`.
    const WITHOUT_ROUTE: [Self; 3] = [
        Self::EXEC,
        Self::new(
            "GET",
            "/stacks/{id}",
            Permission::Read,
            PermissionScope::Stack,
            NodeSocketAccess::Closed,
        ),
        Self::new(
            "POST",
            "/stacks/{id}",
            Permission::Deploy,
            PermissionScope::Stack,
            NodeSocketAccess::Closed,
        ),
    ];

    pub(crate) const fn new(
        method: &'static str,
        path: &'static str,
        permission: Permission,
        scope: PermissionScope,
        node_socket: NodeSocketAccess,
    ) -> Self {
        Self { method, path, permission, scope, node_socket }
    }

    /// Checks that this access rule allows an account to make the request. `id` is the object name or ID in the request's
    /// path. Fails with 403 with the missing permission, or the lookup error if the object does not exist.
    pub(crate) fn authorize(
        &self,
        state: &State,
        account: &Account,
        id: &str,
    ) -> Result<(), Error> {
        Ok(authorization::authorize(state, account, self.permission, self.scope, id)?)
    }
}
