//! The route table: each route's handler, the permission that it requires, and its OpenAPI description.
//!
//! The router, the authorization middleware, the OpenAPI document and the tests are derived from it. A request that
//! matches no route requires an admin.

use axum::routing::{MethodFilter, any, on};
use serde_json::json;
use swarm_api_types::git_sources::MAX_WEBHOOK_BYTES;
use swarm_api_types::stack_jobs::MAX_STACK_CHANGE_BYTES;
use swarm_api_types::stacks::MAX_CHECK_BYTES;
use swarm_app::authorization::PermissionScope::{
    Each, Exec, Filtered, One, OneOffTask, Stack, Swarm, Volume,
};
use swarm_app::authorization::ResourceKind::{Config, Container, Network, Secret, Service, Task};
use swarm_domain::access::Permission::{
    Admin, Anonymous, Authenticated, Deploy, Operate, Read, Root,
};
use swarm_state::VolumeOperation::{BackUp, Create, ListBackups, Remove, Restore, Snapshot};

use super::access::{code_flow, login, providers, users};
use super::route_entry::{ApiRoute, ApiRouteTable, RouteAccessRule};
use crate::dashboard::{
    cluster_stream, files, recent_events, service_detail, task_details, terminal,
};
use crate::docker::{
    attachments, events, networks, nodes, secrets_and_configs, service_logs, services, swarm,
    system, tasks,
};
use crate::extensions::audit::{key_usage, search};
use crate::extensions::cluster_volumes::storage_classes;
use crate::extensions::volumes::{self, backups as volume_backups, downloads, transfers};
use crate::extensions::{
    admission_webhooks, alerts, autoscale, backups, capacity, cluster_images, cluster_volumes,
    deploy_check, explain, git_builds, git_sources, images, local_node, log_stream, network_rules,
    node_engines, one_off, ports, proxy_routes, rebalance, recovery, registry_auth,
    secret_and_config_consumers, service_actions, set_values, stack_changes, stack_history,
    stack_limits, stack_variables, usage,
};
use crate::instances;
use crate::monitoring::{metrics, status};
use crate::rest::{self, containers, document, example, policies};

pub(crate) const fn all() -> ApiRouteTable {
    ApiRouteTable(ROUTES)
}

/// Declares a route by its method, path, handler, required permission and permission scope. `ANY` stands for all methods.
///
/// Handlers have a type each, so a constant can hold only a function that wraps one.
macro_rules! route {
    (ANY, $path:literal, $serve:path, $permission:expr, $scope:expr) => {
        ApiRoute::new(RouteAccessRule::new("ANY", $path, $permission, $scope), || any($serve))
    };
    ($method:ident, $path:literal, $serve:path, $permission:expr, $scope:expr) => {
        ApiRoute::new(RouteAccessRule::new(stringify!($method), $path, $permission, $scope), || {
            on(MethodFilter::$method, $serve)
        })
    };
}

const FILTERS: &[(&str, &str)] =
    &[("filters", "JSON as in Docker's API, such as {\"label\": [\"team=a\"]}")];
const TIMES: &[(&str, &str)] = &[
    (
        "since",
        "Return readings since this Unix time, in seconds; by default only the latest reading",
    ),
    ("step", "The interval between readings, in seconds"),
];

const STOP: &str = "Stops a container until it is started again, or all containers of a service";
const START: &str =
    "Starts a container, or restores the previous replica count of a stopped service";
const RESTART: &str =
    "Replaces a container, or all containers of a service according to its update policy";
const RESUME: &str = "Resumes a paused container, or all containers of a service";

const ROUTES: &[ApiRoute] = &[
    route!(GET, "/_ping", system::ping, Anonymous, Swarm),
    route!(GET, "/healthz", status::healthz, Anonymous, Swarm).monitored(),
    // The dashboard's static files are public; its data requires a login.
    route!(GET, "/", files::redirect_to_ui, Anonymous, Swarm),
    route!(GET, "/ui/", files::page, Anonymous, Swarm),
    route!(GET, "/ui/{*path}", files::file, Anonymous, Swarm),
    route!(GET, "/x/v1/login", code_flow::list_providers, Anonymous, Swarm),
    route!(POST, "/x/v1/login", login::login, Anonymous, Swarm),
    route!(GET, "/x/v1/login/{provider}", code_flow::begin, Anonymous, Swarm),
    route!(GET, "/x/v1/login/{provider}/done", code_flow::callback, Anonymous, Swarm),
    route!(POST, "/x/v1/logout", login::logout, Anonymous, Swarm),
    route!(GET, "/x/v1/me", login::me, Authenticated, Swarm),
    route!(POST, "/x/v1/token", login::exchange, Authenticated, Swarm),
    route!(GET, "/version", system::version, Authenticated, Swarm),
    route!(GET, "/info", system::info, Authenticated, Swarm),
    route!(GET, "/swarm", swarm::inspect, Authenticated, Swarm),
    // Clients need the nodes to show a service's progress, so every account may read them.
    route!(GET, "/nodes", nodes::list, Authenticated, Swarm),
    route!(GET, "/nodes/{id}", nodes::inspect, Authenticated, Swarm),
    route!(GET, "/x/v1/nodes", nodes::overview::list, Read, Filtered),
    route!(GET, "/x/v1/nodes/{id}", nodes::overview::details, Read, Filtered),
    route!(GET, "/x/v1/nodes/{id}/drain", nodes::updates::drain_progress, Read, Filtered),
    route!(GET, "/readyz", status::readyz, Read, Swarm).monitored(),
    route!(GET, "/metrics", metrics::page, Read, Swarm).monitored(),
    route!(GET, "/events", events::stream, Read, Filtered),
    route!(GET, "/x/v1/events", recent_events::stream, Read, Filtered),
    route!(GET, "/x/v1/status", status::status, Read, Filtered),
    route!(GET, "/x/v1/map", cluster_stream::stream, Read, Each(Service)),
    route!(GET, "/x/v1/routes", proxy_routes::list, Read, Filtered),
    route!(GET, "/x/v1/rebalance", rebalance::plan, Read, Swarm),
    route!(GET, "/x/v1/usage", usage::usage, Read, Filtered),
    route!(GET, "/x/v1/usage/bills", usage::bills, Read, Filtered),
    route!(GET, "/x/v1/usage/links", usage::links, Read, Filtered),
    route!(GET, "/x/v1/usage/series", crate::dashboard::usage_series::series, Read, Filtered),
    route!(GET, "/x/v1/network/refused", network_rules::refused, Read, Filtered),
    route!(GET, "/x/v1/network/rules", network_rules::list, Read, Filtered),
    route!(GET, "/x/v1/network/test", network_rules::test, Read, Filtered),
    route!(GET, "/x/v1/images", images::list, Operate, Swarm),
    route!(POST, "/x/v1/images/remove", images::remove, Operate, Swarm),
    // The use cases check the permission for the repository.
    route!(GET, "/x/v1/repositories/images", cluster_images::list, Read, Filtered),
    route!(POST, "/x/v1/repositories/images", cluster_images::commit, Deploy, Filtered),
    route!(DELETE, "/x/v1/repositories/images", cluster_images::remove, Deploy, Filtered),
    route!(POST, "/x/v1/repositories/lookup", cluster_images::lookup, Deploy, Filtered),
    route!(
        GET,
        "/x/v1/repositories/uploads/{digest}",
        cluster_images::upload_status,
        Deploy,
        Filtered
    ),
    route!(PUT, "/x/v1/repositories/uploads/{digest}", cluster_images::upload, Deploy, Filtered),
    route!(GET, "/x/v1/cluster-volumes", cluster_volumes::list, Read, Filtered),
    route!(POST, "/x/v1/cluster-volumes", cluster_volumes::create, Deploy, Filtered),
    route!(GET, "/x/v1/cluster-volumes/{name}", cluster_volumes::inspect, Read, Filtered),
    route!(DELETE, "/x/v1/cluster-volumes/{name}", cluster_volumes::remove, Deploy, Filtered),
    route!(POST, "/x/v1/cluster-volumes/{name}/update", cluster_volumes::update, Deploy, Filtered),
    route!(POST, "/x/v1/cluster-volumes/{name}/adopt", cluster_volumes::adopt, Admin, Swarm),
    route!(POST, "/x/v1/cluster-volumes/{name}/forget", cluster_volumes::forget, Admin, Swarm),
    route!(
        POST,
        "/x/v1/cluster-volumes/{name}/snapshots/{snapshot}",
        cluster_volumes::create_snapshot,
        Deploy,
        Filtered
    ),
    route!(
        DELETE,
        "/x/v1/cluster-volumes/{name}/snapshots/{snapshot}",
        cluster_volumes::remove_snapshot,
        Deploy,
        Filtered
    ),
    route!(GET, "/x/v1/storage-classes", storage_classes::list, Read, Filtered),
    route!(POST, "/x/v1/storage-classes", storage_classes::set, Admin, Swarm),
    route!(DELETE, "/x/v1/storage-classes/{name}", storage_classes::remove, Admin, Swarm),
    route!(GET, "/x/v1/volumes", volumes::list, Read, Filtered),
    route!(GET, "/x/v1/volumes/unused", volumes::unused, Read, Filtered),
    route!(GET, "/x/v1/volumes/{name}/details", volumes::details, Read, Volume(ListBackups)),
    route!(GET, "/services", services::list, Read, Each(Service)),
    route!(GET, "/services/{id}", services::inspect, Read, One(Service)),
    route!(GET, "/services/{id}/logs", service_logs::of_service, Read, One(Service)),
    route!(GET, "/x/v1/services/{id}", service_detail::inspect, Read, One(Service)),
    route!(
        GET,
        "/x/v1/services/{id}/configuration",
        service_detail::configuration,
        Read,
        One(Service)
    ),
    route!(GET, "/x/v1/services/{id}/room", capacity::of_service, Read, One(Service)),
    route!(GET, "/x/v1/services/{id}/explain", explain::of_service, Read, One(Service)),
    route!(GET, "/tasks", tasks::list, Read, Each(Task)),
    route!(GET, "/tasks/{id}", tasks::inspect, Read, One(Task)),
    route!(GET, "/tasks/{id}/logs", service_logs::of_task, Read, One(Task)),
    route!(GET, "/x/v1/logs", log_stream::stream, Read, Filtered),
    route!(GET, "/x/v1/tasks/{id}", task_details::inspect, Read, One(Task)),
    route!(GET, "/x/v1/tasks/{id}/containers", task_details::containers::list, Read, One(Task)),
    route!(GET, "/x/v1/tasks/{id}/terminal", terminal::open, Deploy, Exec),
    route!(GET, "/secrets", secrets_and_configs::list_secrets, Read, Each(Secret)),
    route!(GET, "/secrets/{id}", secrets_and_configs::inspect_secret, Read, One(Secret)),
    route!(GET, "/configs", secrets_and_configs::list_configs, Read, Each(Config)),
    route!(GET, "/configs/{id}", secrets_and_configs::inspect_config, Read, One(Config)),
    route!(GET, "/x/v1/secrets", secret_and_config_consumers::list_secrets, Read, Filtered),
    route!(
        GET,
        "/x/v1/secrets/{id}",
        secret_and_config_consumers::inspect_secret,
        Read,
        One(Secret)
    ),
    route!(GET, "/x/v1/configs", secret_and_config_consumers::list_configs, Read, Filtered),
    route!(
        GET,
        "/x/v1/configs/{id}",
        secret_and_config_consumers::inspect_config,
        Read,
        One(Config)
    ),
    route!(GET, "/networks", networks::list, Read, Each(Network)),
    route!(GET, "/networks/{id}", networks::inspect, Read, One(Network)),
    route!(GET, "/api/openapi.json", document::serve, Authenticated, Swarm)
        .about("Returns this OpenAPI document")
        .response_example(|| json!({ "openapi": document::VERSION })),
    route!(GET, "/api/containers", containers::list, Read, Each(Task))
        .about("Lists containers: the tasks of the swarm")
        .query_params(&[("all", "If true, includes containers that have stopped")])
        .response_example(|| json!([example::task()])),
    route!(GET, "/api/containers/{id}", containers::inspect, Read, One(Container))
        .about("Shows a container")
        .response_example(example::task),
    route!(GET, "/api/services", services::list, Read, Each(Service))
        .about("Lists services, including external services")
        .query_params(FILTERS)
        .response_example(|| json!([example::service()])),
    route!(GET, "/api/services/map", rest::map, Read, Filtered)
        .about("Shows nodes, services and tasks in the dashboard's format")
        .response_example(example::map),
    route!(GET, "/api/services/{id}", instances::inspect, Read, One(Service))
        .about("Shows a service, or the service of the instance with this ID")
        .response_example(example::service),
    route!(GET, "/api/scaling/policies", policies::list, Read, Filtered)
        .about("Lists the autoscaling policies of all services")
        .response_example(|| json!([policies::example()])),
    route!(GET, "/api/scaling/policies/{id}", policies::inspect, Read, One(Service))
        .about("Shows the autoscaling policy of a service")
        .response_example(policies::example),
    route!(GET, "/api/health", status::status, Read, Filtered)
        .about("Shows the health of the swarm and its active alarms")
        .response_example(|| json!({ "Well": true, "Verdict": "", "Ready": true, "Alarms": [] })),
    route!(GET, "/api/health/containers", containers::health, Read, Filtered)
        .about("Shows the health of each container")
        .response_example(|| json!([containers::healthy_example()])),
    route!(GET, "/api/metrics", usage::usage, Read, Filtered)
        .about("Shows the resource usage of nodes and containers")
        .query_params(TIMES)
        .response_example(example::usage),
    route!(GET, "/api/metrics/{id}", rest::metrics, Read, One(Container))
        .about("Shows the resource usage of a container, or of all containers of a service")
        .query_params(TIMES)
        .response_example(example::usage),
    // Clients look up an image's digest when they deploy. The manager then contacts whichever registry is named.
    route!(GET, "/distribution/{*rest}", system::distribution, Deploy, Each(Service)),
    route!(POST, "/services/create", services::create, Deploy, Each(Service)),
    route!(POST, "/x/v1/nodes/{id}/import", swarm::import_node, Admin, Swarm),
    route!(POST, "/x/v1/services/import", services::import, Admin, Swarm),
    route!(POST, "/services/{id}/update", services::update, Deploy, One(Service)),
    route!(DELETE, "/services/{id}", services::remove, Deploy, One(Service)),
    route!(POST, "/x/v1/services/{id}/autoscale", autoscale::set, Deploy, One(Service)),
    route!(DELETE, "/x/v1/services/{id}/autoscale", autoscale::disable, Deploy, One(Service)),
    route!(POST, "/x/v1/services/{id}/rules", network_rules::add, Deploy, One(Service)),
    route!(DELETE, "/x/v1/services/{id}/rules", network_rules::remove, Deploy, One(Service)),
    route!(POST, "/x/v1/services/{id}/rollback", services::roll_back, Deploy, One(Service)),
    route!(POST, "/x/v1/services/{id}/plan", service_actions::plan, Deploy, One(Service)),
    route!(POST, "/x/v1/services/{id}/apply", service_actions::apply, Deploy, One(Service)),
    route!(POST, "/x/v1/services/{id}/run", one_off::run, Deploy, OneOffTask),
    route!(POST, "/x/v1/stacks/check", deploy_check::check, Deploy, Each(Service))
        .body_limit(MAX_CHECK_BYTES),
    route!(GET, "/x/v1/deploys", stack_history::recent, Read, Filtered),
    route!(POST, "/x/v1/stacks/{name}/plan", stack_changes::plan, Deploy, Stack)
        .body_limit(MAX_STACK_CHANGE_BYTES),
    route!(POST, "/x/v1/stacks/{name}/edit", stack_changes::edit, Deploy, Stack)
        .body_limit(MAX_STACK_CHANGE_BYTES),
    route!(POST, "/x/v1/stacks/{name}/apply", stack_changes::apply, Deploy, Stack)
        .body_limit(MAX_STACK_CHANGE_BYTES),
    route!(POST, "/x/v1/stacks/{name}/cancel", stack_changes::cancel, Deploy, Stack),
    route!(GET, "/x/v1/stacks/{name}/current", stack_history::current, Read, Stack),
    route!(GET, "/x/v1/stacks/{name}/history", stack_history::list, Read, Stack),
    route!(GET, "/x/v1/stacks/{name}/history/{number}", stack_history::inspect, Read, Stack),
    route!(
        GET,
        "/x/v1/stacks/{name}/history/{number}/changes",
        stack_changes::of_deploy,
        Read,
        Stack
    ),
    // Stack files hold the values that viewers do not see in specs.
    route!(GET, "/x/v1/stacks/{name}/history/{number}/files", stack_history::files, Deploy, Stack),
    route!(POST, "/x/v1/stacks/{name}/deploy", stack_history::begin, Deploy, Stack),
    route!(POST, "/x/v1/stacks/{name}/history/{number}", stack_history::report, Deploy, Stack),
    route!(DELETE, "/x/v1/stacks/{name}/history", stack_history::remove, Deploy, Stack),
    route!(GET, "/x/v1/stacks/{name}/variables", stack_variables::list, Read, Stack),
    route!(POST, "/x/v1/stacks/{name}/variables", stack_variables::update, Deploy, Stack),
    route!(GET, "/x/v1/stacks/{name}/limits", stack_limits::inspect, Deploy, Stack),
    route!(POST, "/x/v1/stacks/{name}/limits", stack_limits::update, Admin, Swarm),
    route!(POST, "/x/v1/routes/{name}/pause", proxy_routes::pause, Deploy, Filtered),
    route!(POST, "/x/v1/routes/{name}/resume", proxy_routes::resume, Deploy, Filtered),
    route!(GET, "/x/v1/git-sources", git_sources::list, Read, Filtered),
    route!(GET, "/x/v1/git-sources/{name}", git_sources::inspect, Read, Stack),
    route!(POST, "/x/v1/git-sources/{name}", git_sources::follow, Deploy, Stack),
    route!(DELETE, "/x/v1/git-sources/{name}", git_sources::unfollow, Deploy, Stack),
    route!(POST, "/x/v1/git-sources/{name}/pause", git_sources::pause, Deploy, Stack),
    route!(POST, "/x/v1/git-sources/{name}/resume", git_sources::resume, Deploy, Stack),
    route!(POST, "/x/v1/git-sources/{name}/check", git_sources::check, Deploy, Stack),
    route!(POST, "/x/v1/git-sources/{name}/allow", git_sources::allow, Admin, Swarm),
    route!(
        POST,
        "/x/v1/git-sources/{name}/webhook-secret",
        git_sources::enable_webhook,
        Deploy,
        Stack
    ),
    route!(
        DELETE,
        "/x/v1/git-sources/{name}/webhook-secret",
        git_sources::disable_webhook,
        Deploy,
        Stack
    ),
    route!(POST, "/x/v1/git-sources/{name}/build", git_builds::build, Deploy, Stack),
    // The handler checks the request's signature.
    route!(
        POST,
        "/x/v1/git-sources/{name}/webhook",
        git_sources::receive_webhook,
        Anonymous,
        Swarm
    )
    .body_limit(MAX_WEBHOOK_BYTES),
    route!(POST, "/secrets/create", secrets_and_configs::create_secret, Deploy, Each(Secret)),
    route!(POST, "/secrets/{id}/update", secrets_and_configs::update_secret, Deploy, One(Secret)),
    route!(DELETE, "/secrets/{id}", secrets_and_configs::remove_secret, Deploy, One(Secret)),
    route!(POST, "/configs/create", secrets_and_configs::create_config, Deploy, Each(Config)),
    route!(POST, "/configs/{id}/update", secrets_and_configs::update_config, Deploy, One(Config)),
    route!(DELETE, "/configs/{id}", secrets_and_configs::remove_config, Deploy, One(Config)),
    route!(POST, "/x/v1/secrets", secrets_and_configs::create_secret, Deploy, Each(Secret)),
    route!(DELETE, "/x/v1/secrets/{id}", secrets_and_configs::remove_secret, Deploy, One(Secret)),
    route!(POST, "/x/v1/configs", secrets_and_configs::create_config, Deploy, Each(Config)),
    route!(DELETE, "/x/v1/configs/{id}", secrets_and_configs::remove_config, Deploy, One(Config)),
    route!(POST, "/x/v1/secrets/{name}/value", set_values::set_secret, Deploy, Each(Secret)),
    route!(POST, "/x/v1/configs/{name}/value", set_values::set_config, Deploy, Each(Config)),
    route!(POST, "/x/v1/secrets/{name}/plan", set_values::plan_secret, Deploy, Each(Secret)),
    route!(POST, "/x/v1/configs/{name}/plan", set_values::plan_config, Deploy, Each(Config)),
    route!(POST, "/networks/create", networks::create, Deploy, Each(Network)),
    route!(DELETE, "/networks/{id}", networks::remove, Deploy, One(Network)),
    route!(POST, "/api/containers", containers::create, Deploy, Each(Service))
        .about("Creates a service with one container, or with the number given in Replicas")
        .body_example(containers::example)
        .response_example(|| json!({ "ID": example::ID })),
    route!(GET, "/x/v1/ports/{id}/{port}", ports::find, Deploy, One(Container)),
    route!(POST, "/x/v1/ports/{id}/{port}", ports::open, Deploy, One(Container)),
    route!(POST, "/api/containers/{id}/stop", containers::stop, Deploy, One(Container)).about(STOP),
    route!(PUT, "/api/containers/{id}/stop", containers::stop, Deploy, One(Container)).about(STOP),
    route!(POST, "/api/containers/{id}/start", containers::start, Deploy, One(Container))
        .about(START),
    route!(PUT, "/api/containers/{id}/start", containers::start, Deploy, One(Container))
        .about(START),
    route!(POST, "/api/containers/{id}/restart", containers::restart, Deploy, One(Container))
        .about(RESTART),
    route!(PUT, "/api/containers/{id}/restart", containers::restart, Deploy, One(Container))
        .about(RESTART),
    route!(POST, "/api/containers/{id}/pause", containers::pause, Deploy, One(Container))
        .about("Pauses a container, or all containers of a service"),
    route!(POST, "/api/containers/{id}/unpause", containers::resume, Deploy, One(Container))
        .about(RESUME),
    route!(POST, "/api/containers/{id}/resume", containers::resume, Deploy, One(Container))
        .about(RESUME),
    route!(POST, "/api/containers/{id}/scale", containers::scale, Deploy, One(Container))
        .about("Sets the replica count of the container's service")
        .body_example(|| json!({ "Replicas": 3 })),
    route!(DELETE, "/api/containers/{id}", containers::remove, Deploy, One(Container))
        .about("Removes a container from its service, or removes a whole service"),
    route!(DELETE, "/api/services/{id}", instances::deregister, Deploy, One(Service))
        .about("Removes a service, or deregisters an instance by its ID or its address")
        .query_params(&[(
            "address",
            "Deregisters only the instance at this address, such as 192.0.2.5:5432",
        )]),
    route!(POST, "/api/scaling/policies", policies::create, Deploy, Each(Service))
        .about("Enables autoscaling for a service")
        .body_example(policies::example),
    route!(PUT, "/api/scaling/policies/{id}", autoscale::set, Deploy, One(Service))
        .about("Replaces the autoscaling policy of a service")
        .body_example(policies::rule),
    route!(DELETE, "/api/scaling/policies/{id}", autoscale::disable, Deploy, One(Service))
        .about("Disables autoscaling for a service"),
    route!(POST, "/x/v1/rebalance", rebalance::start, Operate, Swarm),
    route!(POST, "/nodes/{id}/update", nodes::update, Operate, Swarm),
    route!(GET, "/x/v1/nodes/{id}/plan", nodes::updates::plan, Operate, Swarm),
    route!(POST, "/x/v1/nodes/{id}/update", nodes::updates::update, Operate, Swarm),
    route!(DELETE, "/nodes/{id}", nodes::remove, Operate, Swarm),
    route!(POST, "/api/services/register", instances::register, Admin, Swarm)
        .about("Registers an instance of an external service, or renews its registration")
        .body_example(example::registration)
        .response_example(
            || json!({ "ID": example::ID, "Name": "db", "Address": "192.0.2.5:5432" }),
        ),
    route!(POST, "/swarm/update", swarm::update, Admin, Swarm),
    route!(POST, "/x/v1/dashboard", proxy_routes::publish_dashboard, Admin, Swarm),
    route!(DELETE, "/x/v1/dashboard", proxy_routes::unpublish_dashboard, Admin, Swarm),
    route!(GET, "/swarm/unlockkey", swarm::unlock_key, Admin, Swarm),
    route!(POST, "/containers/create", attachments::create, Admin, Swarm),
    route!(POST, "/containers/{id}/rename", attachments::rename, Admin, Swarm),
    route!(POST, "/networks/prune", networks::prune, Admin, Swarm),
    route!(POST, "/networks/{id}/connect", attachments::connect, Admin, Swarm),
    route!(POST, "/networks/{id}/disconnect", attachments::disconnect, Admin, Swarm),
    route!(ANY, "/x/v1/nodes/{id}/engine/{*path}", node_engines::engine, Admin, Swarm),
    route!(POST, "/x/v1/registry-auth", registry_auth::renew, Admin, Swarm),
    route!(POST, "/x/v1/backup", recovery::backup, Admin, Swarm),
    route!(GET, "/x/v1/backups", backups::list, Admin, Swarm),
    route!(POST, "/x/v1/volumes/{name}/create", volumes::creation::create, Deploy, Volume(Create)),
    route!(POST, "/x/v1/volumes/remove", volumes::remove, Deploy, Volume(Remove)),
    route!(POST, "/x/v1/volumes/detach", volumes::detach, Admin, Swarm),
    route!(POST, "/x/v1/volumes/use", volumes::adopt, Admin, Swarm),
    route!(POST, "/x/v1/volumes/{name}/copy", transfers::copy, Admin, Swarm),
    route!(POST, "/x/v1/volumes/{name}/move", transfers::relocate, Admin, Swarm),
    route!(POST, "/x/v1/volumes/{name}/backup", volume_backups::back_up, Deploy, Volume(BackUp)),
    route!(POST, "/x/v1/volumes/{name}/restore", volume_backups::restore, Deploy, Volume(Restore)),
    route!(POST, "/x/v1/volumes/{name}/load", volume_backups::load, Deploy, Volume(Restore)),
    route!(POST, "/x/v1/volumes/{name}/download", downloads::start, Deploy, Volume(Restore)),
    route!(GET, "/x/v1/volumes/{name}/download/{ticket}", downloads::file, Deploy, Volume(Restore)),
    route!(GET, "/x/v1/volumes/{name}/restore-plan", volume_backups::plan, Deploy, Volume(Restore)),
    route!(GET, "/x/v1/volumes/{name}/destinations", transfers::destinations, Admin, Swarm),
    route!(GET, "/x/v1/volumes/{name}/operations", volumes::operations, Read, Volume(ListBackups)),
    route!(GET, "/x/v1/volumes/{name}/backups", volume_backups::list, Read, Volume(ListBackups)),
    route!(
        POST,
        "/x/v1/volumes/{name}/snapshot",
        volume_backups::snapshot,
        Deploy,
        Volume(Snapshot)
    ),
    route!(GET, "/x/v1/audit", search::list, Admin, Swarm),
    route!(GET, "/x/v1/audit/verify", search::verify, Admin, Swarm),
    route!(GET, "/x/v1/audit/keys", key_usage::list, Admin, Swarm),
    route!(GET, "/x/v1/audit/limits", search::limits, Admin, Swarm),
    route!(POST, "/x/v1/audit/limits", search::set_limits, Admin, Swarm),
    route!(GET, "/x/v1/users", users::list, Admin, Swarm),
    route!(POST, "/x/v1/users", users::create, Admin, Swarm),
    route!(DELETE, "/x/v1/users/{name}", users::remove, Admin, Swarm),
    route!(POST, "/x/v1/users/{name}/update", users::update, Admin, Swarm),
    route!(POST, "/x/v1/users/{name}/keys", users::create_key, Admin, Swarm),
    route!(DELETE, "/x/v1/users/{name}/keys/{key}", users::remove_key, Admin, Swarm),
    route!(GET, "/x/v1/users/{name}/may", users::check_access, Authenticated, Swarm),
    route!(GET, "/x/v1/alerts", alerts::list, Admin, Swarm),
    route!(POST, "/x/v1/alerts", alerts::set, Admin, Swarm),
    route!(DELETE, "/x/v1/alerts/{name}", alerts::remove, Admin, Swarm),
    route!(POST, "/x/v1/alerts/{name}/test", alerts::test, Admin, Swarm),
    route!(GET, "/x/v1/admission/webhooks", admission_webhooks::list, Read, Filtered),
    route!(POST, "/x/v1/admission/webhooks", admission_webhooks::set, Admin, Swarm),
    route!(DELETE, "/x/v1/admission/webhooks/{name}", admission_webhooks::remove, Admin, Swarm),
    route!(POST, "/x/v1/admission/preview", admission_webhooks::preview, Deploy, Each(Service))
        .body_limit(MAX_CHECK_BYTES),
    route!(GET, "/x/v1/providers", providers::list, Admin, Swarm),
    route!(POST, "/x/v1/providers", providers::create, Admin, Swarm),
    route!(DELETE, "/x/v1/providers/{name}", providers::remove, Admin, Swarm),
    route!(POST, "/x/v1/providers/{name}/update", providers::update, Admin, Swarm),
    // Changes to this node's membership must work without a quorum, when no account can be authorized.
    route!(POST, "/swarm/init", swarm::init, Root, Swarm),
    route!(POST, "/swarm/join", swarm::join, Root, Swarm),
    route!(POST, "/swarm/leave", swarm::leave, Root, Swarm),
    route!(POST, "/swarm/unlock", swarm::unlock, Root, Swarm),
    route!(POST, "/x/v1/restore", recovery::restore, Root, Swarm)
        .body_limit(recovery::MAX_ARCHIVE_BYTES),
    route!(POST, "/x/v1/recover", recovery::recover, Root, Swarm),
    route!(POST, "/x/v1/meet", recovery::set_manager_addresses, Root, Swarm),
    route!(POST, "/x/v1/local/address", local_node::advertise, Root, Swarm),
    route!(POST, "/x/v1/local/probe", local_node::probe, Root, Swarm),
];
