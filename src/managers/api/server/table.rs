//! The route table: each route's handler, the permission that it requires, whether a mounted socket reaches it, and its
//! OpenAPI description.
//!
//! The router, the authorization middleware, the OpenAPI document and the tests are derived from it. A request that
//! matches no route requires an admin.

use axum::routing::{MethodFilter, any, on};
use serde_json::json;
use swarm_api_types::stacks::MAX_CHECK_BYTES;
use swarm_api_types::stacks::git_sources::MAX_WEBHOOK_BYTES;
use swarm_api_types::stacks::stack_jobs::MAX_STACK_CHANGE_BYTES;
use swarm_app::access::authorization::PermissionScope::{
    Each, Exec, Filtered, One, OneOffTask, Stack, Swarm, Volume,
};
use swarm_app::access::authorization::ResourceKind::{
    Config, Container, Network, Secret, Service, Task,
};
use swarm_domain::access::Permission::{
    Admin, Anonymous, Authenticated, Deploy, Operate, Read, Root,
};
use swarm_state::VolumeOperation::{BackUp, Create, ListBackups, Remove, Restore, Snapshot};

use super::access::{code_flow, login, providers, users};
use super::route_entry::NodeSocketAccess::{Closed, Open};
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

/// Declares a route by its method, path, handler, required permission, permission scope, and whether it is open to containers
/// that mount the node's socket. `ANY` stands for all methods.
///
/// Handlers have a type each, so a constant can hold only a function that wraps one.
macro_rules! route {
    (ANY, $path:literal, $serve:path, $permission:expr, $scope:expr, $socket:expr) => {
        ApiRoute::new(RouteAccessRule::new("ANY", $path, $permission, $scope, $socket), || {
            any($serve)
        })
    };
    ($method:ident, $path:literal, $serve:path, $permission:expr, $scope:expr, $socket:expr) => {
        ApiRoute::new(
            RouteAccessRule::new(stringify!($method), $path, $permission, $scope, $socket),
            || on(MethodFilter::$method, $serve),
        )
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

#[rustfmt::skip]
const ROUTES: &[ApiRoute] = &[
    route!(GET, "/_ping", system::ping, Anonymous, Swarm, Open),
    route!(GET, "/healthz", status::healthz, Anonymous, Swarm, Open).monitored(),
    // The dashboard's static files are public; its data requires a login.
    route!(GET, "/", files::redirect_to_ui, Anonymous, Swarm, Open),
    route!(GET, "/ui/", files::page, Anonymous, Swarm, Open),
    route!(GET, "/ui/{*path}", files::file, Anonymous, Swarm, Open),
    route!(GET, "/x/v1/login", code_flow::list_providers, Anonymous, Swarm, Open),
    route!(POST, "/x/v1/login", login::login, Anonymous, Swarm, Open),
    route!(GET, "/x/v1/login/{provider}", code_flow::begin, Anonymous, Swarm, Open),
    route!(GET, "/x/v1/login/{provider}/done", code_flow::callback, Anonymous, Swarm, Open),
    route!(POST, "/x/v1/logout", login::logout, Anonymous, Swarm, Open),
    route!(GET, "/x/v1/me", login::me, Authenticated, Swarm, Open),
    route!(POST, "/x/v1/token", login::exchange, Authenticated, Swarm, Open),
    route!(GET, "/version", system::version, Authenticated, Swarm, Open),
    route!(GET, "/info", system::info, Authenticated, Swarm, Open),
    route!(GET, "/swarm", swarm::inspect, Authenticated, Swarm, Open),
    // Clients need the nodes to show a service's progress, so every account may read them.
    route!(GET, "/nodes", nodes::list, Authenticated, Swarm, Open),
    route!(GET, "/nodes/{id}", nodes::inspect, Authenticated, Swarm, Open),
    route!(GET, "/x/v1/nodes", nodes::overview::list, Read, Filtered, Open),
    route!(GET, "/x/v1/nodes/{id}", nodes::overview::details, Read, Filtered, Open),
    route!(GET, "/x/v1/nodes/{id}/drain", nodes::updates::drain_progress, Read, Filtered, Open),
    route!(GET, "/readyz", status::readyz, Read, Swarm, Open).monitored(),
    route!(GET, "/metrics", metrics::page, Read, Swarm, Open).monitored(),
    route!(GET, "/events", events::stream, Read, Filtered, Open),
    route!(GET, "/x/v1/events", recent_events::stream, Read, Filtered, Open),
    route!(GET, "/x/v1/status", status::status, Read, Filtered, Open),
    route!(GET, "/x/v1/map", cluster_stream::stream, Read, Each(Service), Open),
    route!(GET, "/x/v1/routes", proxy_routes::list, Read, Filtered, Open),
    route!(GET, "/x/v1/rebalance", rebalance::plan, Read, Swarm, Open),
    route!(GET, "/x/v1/usage", usage::usage, Read, Filtered, Open),
    route!(GET, "/x/v1/usage/bills", usage::bills, Read, Filtered, Open),
    route!(GET, "/x/v1/usage/links", usage::links, Read, Filtered, Open),
    route!(GET, "/x/v1/usage/series", crate::dashboard::usage_series::series, Read, Filtered, Open),
    route!(GET, "/x/v1/network/refused", network_rules::refused, Read, Filtered, Open),
    route!(GET, "/x/v1/network/rules", network_rules::list, Read, Filtered, Open),
    route!(GET, "/x/v1/network/test", network_rules::test, Read, Filtered, Open),
    route!(GET, "/x/v1/images", images::list, Operate, Swarm, Closed),
    route!(POST, "/x/v1/images/remove", images::remove, Operate, Swarm, Closed),
    // The use cases check the permission for the repository.
    route!(GET, "/x/v1/repositories/images", cluster_images::list, Read, Filtered, Open),
    route!(POST, "/x/v1/repositories/images", cluster_images::commit, Deploy, Filtered, Open),
    route!(DELETE, "/x/v1/repositories/images", cluster_images::remove, Deploy, Filtered, Open),
    route!(POST, "/x/v1/repositories/lookup", cluster_images::lookup, Deploy, Filtered, Open),
    route!(GET, "/x/v1/repositories/uploads/{digest}", cluster_images::upload_status, Deploy, Filtered, Open),
    route!(PUT, "/x/v1/repositories/uploads/{digest}", cluster_images::upload, Deploy, Filtered, Open),
    route!(GET, "/x/v1/cluster-volumes", cluster_volumes::list, Read, Filtered, Open),
    route!(POST, "/x/v1/cluster-volumes", cluster_volumes::create, Deploy, Filtered, Open),
    route!(GET, "/x/v1/cluster-volumes/{name}", cluster_volumes::inspect, Read, Filtered, Open),
    route!(DELETE, "/x/v1/cluster-volumes/{name}", cluster_volumes::remove, Deploy, Filtered, Open),
    route!(POST, "/x/v1/cluster-volumes/{name}/update", cluster_volumes::update, Deploy, Filtered, Open),
    route!(POST, "/x/v1/cluster-volumes/{name}/adopt", cluster_volumes::adopt, Admin, Swarm, Open),
    route!(POST, "/x/v1/cluster-volumes/{name}/forget", cluster_volumes::forget, Admin, Swarm, Open),
    route!(POST, "/x/v1/cluster-volumes/{name}/snapshots/{snapshot}", cluster_volumes::create_snapshot, Deploy, Filtered, Open),
    route!(DELETE, "/x/v1/cluster-volumes/{name}/snapshots/{snapshot}", cluster_volumes::remove_snapshot, Deploy, Filtered, Open),
    route!(GET, "/x/v1/storage-classes", storage_classes::list, Read, Filtered, Open),
    route!(POST, "/x/v1/storage-classes", storage_classes::set, Admin, Swarm, Open),
    route!(DELETE, "/x/v1/storage-classes/{name}", storage_classes::remove, Admin, Swarm, Open),
    route!(GET, "/x/v1/volumes", volumes::list, Read, Filtered, Open),
    route!(GET, "/x/v1/volumes/unused", volumes::unused, Read, Filtered, Closed),
    route!(GET, "/x/v1/volumes/{name}/details", volumes::details, Read, Volume(ListBackups), Closed),
    route!(GET, "/services", services::list, Read, Each(Service), Open),
    route!(GET, "/services/{id}", services::inspect, Read, One(Service), Open),
    route!(GET, "/services/{id}/logs", service_logs::of_service, Read, One(Service), Open),
    route!(GET, "/x/v1/services/{id}", service_detail::inspect, Read, One(Service), Open),
    route!(GET, "/x/v1/services/{id}/configuration", service_detail::configuration, Read, One(Service), Open),
    route!(GET, "/x/v1/services/{id}/room", capacity::of_service, Read, One(Service), Open),
    route!(GET, "/x/v1/services/{id}/explain", explain::of_service, Read, One(Service), Open),
    route!(GET, "/tasks", tasks::list, Read, Each(Task), Open),
    route!(GET, "/tasks/{id}", tasks::inspect, Read, One(Task), Open),
    route!(GET, "/tasks/{id}/logs", service_logs::of_task, Read, One(Task), Open),
    route!(GET, "/x/v1/logs", log_stream::stream, Read, Filtered, Open),
    route!(GET, "/x/v1/tasks/{id}", task_details::inspect, Read, One(Task), Open),
    route!(GET, "/x/v1/tasks/{id}/containers", task_details::containers::list, Read, One(Task), Closed),
    route!(GET, "/x/v1/tasks/{id}/terminal", terminal::open, Deploy, Exec, Closed),
    route!(GET, "/secrets", secrets_and_configs::list_secrets, Read, Each(Secret), Open),
    route!(GET, "/secrets/{id}", secrets_and_configs::inspect_secret, Read, One(Secret), Open),
    route!(GET, "/configs", secrets_and_configs::list_configs, Read, Each(Config), Open),
    route!(GET, "/configs/{id}", secrets_and_configs::inspect_config, Read, One(Config), Open),
    route!(GET, "/x/v1/secrets", secret_and_config_consumers::list_secrets, Read, Filtered, Open),
    route!(GET, "/x/v1/secrets/{id}", secret_and_config_consumers::inspect_secret, Read, One(Secret), Open),
    route!(GET, "/x/v1/configs", secret_and_config_consumers::list_configs, Read, Filtered, Open),
    route!(GET, "/x/v1/configs/{id}", secret_and_config_consumers::inspect_config, Read, One(Config), Open),
    route!(GET, "/networks", networks::list, Read, Each(Network), Open),
    route!(GET, "/networks/{id}", networks::inspect, Read, One(Network), Open),
    route!(GET, "/api/openapi.json", document::serve, Authenticated, Swarm, Open)
        .about("Returns this OpenAPI document")
        .response_example(|| json!({ "openapi": document::VERSION })),
    route!(GET, "/api/containers", containers::list, Read, Each(Task), Closed)
        .about("Lists containers: the tasks of the swarm")
        .query_params(&[("all", "If true, includes containers that have stopped")])
        .response_example(|| json!([example::task()])),
    route!(GET, "/api/containers/{id}", containers::inspect, Read, One(Container), Closed)
        .about("Shows a container")
        .response_example(example::task),
    route!(GET, "/api/services", services::list, Read, Each(Service), Open)
        .about("Lists services, including external services")
        .query_params(FILTERS)
        .response_example(|| json!([example::service()])),
    route!(GET, "/api/services/map", rest::map, Read, Filtered, Open)
        .about("Shows nodes, services and tasks in the dashboard's format")
        .response_example(example::map),
    route!(GET, "/api/services/{id}", instances::inspect, Read, One(Service), Open)
        .about("Shows a service, or the service of the instance with this ID")
        .response_example(example::service),
    route!(GET, "/api/scaling/policies", policies::list, Read, Filtered, Open)
        .about("Lists the autoscaling policies of all services")
        .response_example(|| json!([policies::example()])),
    route!(GET, "/api/scaling/policies/{id}", policies::inspect, Read, One(Service), Open)
        .about("Shows the autoscaling policy of a service")
        .response_example(policies::example),
    route!(GET, "/api/health", status::status, Read, Filtered, Open)
        .about("Shows the health of the swarm and its active alarms")
        .response_example(|| json!({ "Well": true, "Verdict": "", "Ready": true, "Alarms": [] })),
    route!(GET, "/api/health/containers", containers::health, Read, Filtered, Open)
        .about("Shows the health of each container")
        .response_example(|| json!([containers::healthy_example()])),
    route!(GET, "/api/metrics", usage::usage, Read, Filtered, Open)
        .about("Shows the resource usage of nodes and containers")
        .query_params(TIMES)
        .response_example(example::usage),
    route!(GET, "/api/metrics/{id}", rest::metrics, Read, One(Container), Open)
        .about("Shows the resource usage of a container, or of all containers of a service")
        .query_params(TIMES)
        .response_example(example::usage),
    // Clients look up an image's digest when they deploy. The manager then contacts whichever registry is named.
    route!(GET, "/distribution/{*rest}", system::distribution, Deploy, Each(Service), Open),
    route!(POST, "/services/create", services::create, Deploy, Each(Service), Open),
    route!(POST, "/x/v1/nodes/{id}/import", swarm::import_node, Admin, Swarm, Open),
    route!(POST, "/x/v1/services/import", services::import, Admin, Swarm, Open),
    route!(POST, "/services/{id}/update", services::update, Deploy, One(Service), Open),
    route!(DELETE, "/services/{id}", services::remove, Deploy, One(Service), Open),
    route!(POST, "/x/v1/services/{id}/autoscale", autoscale::set, Deploy, One(Service), Open),
    route!(DELETE, "/x/v1/services/{id}/autoscale", autoscale::disable, Deploy, One(Service), Open),
    route!(POST, "/x/v1/services/{id}/rules", network_rules::add, Deploy, One(Service), Open),
    route!(DELETE, "/x/v1/services/{id}/rules", network_rules::remove, Deploy, One(Service), Open),
    route!(POST, "/x/v1/services/{id}/rollback", services::roll_back, Deploy, One(Service), Open),
    route!(POST, "/x/v1/services/{id}/plan", service_actions::plan, Deploy, One(Service), Open),
    route!(POST, "/x/v1/services/{id}/apply", service_actions::apply, Deploy, One(Service), Open),
    route!(POST, "/x/v1/services/{id}/run", one_off::run, Deploy, OneOffTask, Closed),
    route!(POST, "/x/v1/stacks/check", deploy_check::check, Deploy, Each(Service), Open)
        .body_limit(MAX_CHECK_BYTES),
    route!(GET, "/x/v1/deploys", stack_history::recent, Read, Filtered, Open),
    route!(POST, "/x/v1/stacks/{name}/plan", stack_changes::plan, Deploy, Stack, Open)
        .body_limit(MAX_STACK_CHANGE_BYTES),
    route!(POST, "/x/v1/stacks/{name}/edit", stack_changes::edit, Deploy, Stack, Open)
        .body_limit(MAX_STACK_CHANGE_BYTES),
    route!(POST, "/x/v1/stacks/{name}/apply", stack_changes::apply, Deploy, Stack, Open)
        .body_limit(MAX_STACK_CHANGE_BYTES),
    route!(POST, "/x/v1/stacks/{name}/cancel", stack_changes::cancel, Deploy, Stack, Open),
    route!(GET, "/x/v1/stacks/{name}/current", stack_history::current, Read, Stack, Open),
    route!(GET, "/x/v1/stacks/{name}/history", stack_history::list, Read, Stack, Open),
    route!(GET, "/x/v1/stacks/{name}/history/{number}", stack_history::inspect, Read, Stack, Open),
    route!(GET, "/x/v1/stacks/{name}/history/{number}/changes", stack_changes::of_deploy, Read, Stack, Open),
    // Stack files hold the values that viewers do not see in specs.
    route!(GET, "/x/v1/stacks/{name}/history/{number}/files", stack_history::files, Deploy, Stack, Open),
    route!(POST, "/x/v1/stacks/{name}/deploy", stack_history::begin, Deploy, Stack, Open),
    route!(POST, "/x/v1/stacks/{name}/history/{number}", stack_history::report, Deploy, Stack, Open),
    route!(DELETE, "/x/v1/stacks/{name}/history", stack_history::remove, Deploy, Stack, Open),
    route!(GET, "/x/v1/stacks/{name}/variables", stack_variables::list, Read, Stack, Open),
    route!(POST, "/x/v1/stacks/{name}/variables", stack_variables::update, Deploy, Stack, Open),
    route!(GET, "/x/v1/stacks/{name}/limits", stack_limits::inspect, Deploy, Stack, Open),
    route!(POST, "/x/v1/stacks/{name}/limits", stack_limits::update, Admin, Swarm, Open),
    route!(POST, "/x/v1/routes/{name}/pause", proxy_routes::pause, Deploy, Filtered, Open),
    route!(POST, "/x/v1/routes/{name}/resume", proxy_routes::resume, Deploy, Filtered, Open),
    route!(GET, "/x/v1/git-sources", git_sources::list, Read, Filtered, Open),
    route!(GET, "/x/v1/git-sources/{name}", git_sources::inspect, Read, Stack, Open),
    route!(POST, "/x/v1/git-sources/{name}", git_sources::follow, Deploy, Stack, Open),
    route!(DELETE, "/x/v1/git-sources/{name}", git_sources::unfollow, Deploy, Stack, Open),
    route!(POST, "/x/v1/git-sources/{name}/pause", git_sources::pause, Deploy, Stack, Open),
    route!(POST, "/x/v1/git-sources/{name}/resume", git_sources::resume, Deploy, Stack, Open),
    route!(POST, "/x/v1/git-sources/{name}/check", git_sources::check, Deploy, Stack, Open),
    route!(POST, "/x/v1/git-sources/{name}/allow", git_sources::allow, Admin, Swarm, Open),
    route!(POST, "/x/v1/git-sources/{name}/webhook-secret", git_sources::enable_webhook, Deploy, Stack, Open),
    route!(DELETE, "/x/v1/git-sources/{name}/webhook-secret", git_sources::disable_webhook, Deploy, Stack, Open),
    route!(POST, "/x/v1/git-sources/{name}/build", git_builds::build, Deploy, Stack, Closed),
    // The handler checks the request's signature.
    route!(POST, "/x/v1/git-sources/{name}/webhook", git_sources::receive_webhook, Anonymous, Swarm, Open)
        .body_limit(MAX_WEBHOOK_BYTES),
    route!(POST, "/secrets/create", secrets_and_configs::create_secret, Deploy, Each(Secret), Open),
    route!(POST, "/secrets/{id}/update", secrets_and_configs::update_secret, Deploy, One(Secret), Open),
    route!(DELETE, "/secrets/{id}", secrets_and_configs::remove_secret, Deploy, One(Secret), Open),
    route!(POST, "/configs/create", secrets_and_configs::create_config, Deploy, Each(Config), Open),
    route!(POST, "/configs/{id}/update", secrets_and_configs::update_config, Deploy, One(Config), Open),
    route!(DELETE, "/configs/{id}", secrets_and_configs::remove_config, Deploy, One(Config), Open),
    route!(POST, "/x/v1/secrets", secrets_and_configs::create_secret, Deploy, Each(Secret), Open),
    route!(DELETE, "/x/v1/secrets/{id}", secrets_and_configs::remove_secret, Deploy, One(Secret), Open),
    route!(POST, "/x/v1/configs", secrets_and_configs::create_config, Deploy, Each(Config), Open),
    route!(DELETE, "/x/v1/configs/{id}", secrets_and_configs::remove_config, Deploy, One(Config), Open),
    route!(POST, "/x/v1/secrets/{name}/value", set_values::set_secret, Deploy, Each(Secret), Open),
    route!(POST, "/x/v1/configs/{name}/value", set_values::set_config, Deploy, Each(Config), Open),
    route!(POST, "/x/v1/secrets/{name}/plan", set_values::plan_secret, Deploy, Each(Secret), Open),
    route!(POST, "/x/v1/configs/{name}/plan", set_values::plan_config, Deploy, Each(Config), Open),
    route!(POST, "/networks/create", networks::create, Deploy, Each(Network), Open),
    route!(DELETE, "/networks/{id}", networks::remove, Deploy, One(Network), Open),
    route!(POST, "/api/containers", containers::create, Deploy, Each(Service), Closed)
        .about("Creates a service with one container, or with the number given in Replicas")
        .body_example(containers::example)
        .response_example(|| json!({ "ID": example::ID })),
    route!(GET, "/x/v1/ports/{id}/{port}", ports::find, Deploy, One(Container), Closed),
    route!(POST, "/x/v1/ports/{id}/{port}", ports::open, Deploy, One(Container), Closed),
    route!(POST, "/api/containers/{id}/stop", containers::stop, Deploy, One(Container), Closed).about(STOP),
    route!(PUT, "/api/containers/{id}/stop", containers::stop, Deploy, One(Container), Closed).about(STOP),
    route!(POST, "/api/containers/{id}/start", containers::start, Deploy, One(Container), Closed).about(START),
    route!(PUT, "/api/containers/{id}/start", containers::start, Deploy, One(Container), Closed).about(START),
    route!(POST, "/api/containers/{id}/restart", containers::restart, Deploy, One(Container), Closed).about(RESTART),
    route!(PUT, "/api/containers/{id}/restart", containers::restart, Deploy, One(Container), Closed).about(RESTART),
    route!(POST, "/api/containers/{id}/pause", containers::pause, Deploy, One(Container), Closed)
        .about("Pauses a container, or all containers of a service"),
    route!(POST, "/api/containers/{id}/unpause", containers::resume, Deploy, One(Container), Closed).about(RESUME),
    route!(POST, "/api/containers/{id}/resume", containers::resume, Deploy, One(Container), Closed).about(RESUME),
    route!(POST, "/api/containers/{id}/scale", containers::scale, Deploy, One(Container), Closed)
        .about("Sets the replica count of the container's service")
        .body_example(|| json!({ "Replicas": 3 })),
    route!(DELETE, "/api/containers/{id}", containers::remove, Deploy, One(Container), Closed)
        .about("Removes a container from its service, or removes a whole service"),
    route!(DELETE, "/api/services/{id}", instances::deregister, Deploy, One(Service), Open)
        .about("Removes a service, or deregisters an instance by its ID or its address")
        .query_params(&[(
            "address",
            "Deregisters only the instance at this address, such as 192.0.2.5:5432",
        )]),
    route!(POST, "/api/scaling/policies", policies::create, Deploy, Each(Service), Open)
        .about("Enables autoscaling for a service")
        .body_example(policies::example),
    route!(PUT, "/api/scaling/policies/{id}", autoscale::set, Deploy, One(Service), Open)
        .about("Replaces the autoscaling policy of a service")
        .body_example(policies::rule),
    route!(DELETE, "/api/scaling/policies/{id}", autoscale::disable, Deploy, One(Service), Open)
        .about("Disables autoscaling for a service"),
    route!(POST, "/x/v1/rebalance", rebalance::start, Operate, Swarm, Open),
    route!(POST, "/nodes/{id}/update", nodes::update, Operate, Swarm, Open),
    route!(GET, "/x/v1/nodes/{id}/plan", nodes::updates::plan, Operate, Swarm, Open),
    route!(POST, "/x/v1/nodes/{id}/update", nodes::updates::update, Operate, Swarm, Open),
    route!(DELETE, "/nodes/{id}", nodes::remove, Operate, Swarm, Open),
    route!(POST, "/api/services/register", instances::register, Admin, Swarm, Open)
        .about("Registers an instance of an external service, or renews its registration")
        .body_example(example::registration)
        .response_example(
            || json!({ "ID": example::ID, "Name": "db", "Address": "192.0.2.5:5432" }),
        ),
    route!(POST, "/swarm/update", swarm::update, Admin, Swarm, Open),
    route!(POST, "/x/v1/dashboard", proxy_routes::publish_dashboard, Admin, Swarm, Open),
    route!(DELETE, "/x/v1/dashboard", proxy_routes::unpublish_dashboard, Admin, Swarm, Open),
    route!(GET, "/swarm/unlockkey", swarm::unlock_key, Admin, Swarm, Open),
    route!(POST, "/containers/create", attachments::create, Admin, Swarm, Open),
    route!(POST, "/containers/{id}/rename", attachments::rename, Admin, Swarm, Open),
    route!(POST, "/networks/prune", networks::prune, Admin, Swarm, Open),
    route!(POST, "/networks/{id}/connect", attachments::connect, Admin, Swarm, Open),
    route!(POST, "/networks/{id}/disconnect", attachments::disconnect, Admin, Swarm, Open),
    route!(ANY, "/x/v1/nodes/{id}/engine/{*path}", node_engines::engine, Admin, Swarm, Closed),
    route!(POST, "/x/v1/registry-auth", registry_auth::renew, Admin, Swarm, Open),
    route!(POST, "/x/v1/backup", recovery::backup, Admin, Swarm, Open),
    route!(GET, "/x/v1/backups", backups::list, Admin, Swarm, Open),
    route!(POST, "/x/v1/volumes/{name}/create", volumes::creation::create, Deploy, Volume(Create), Closed),
    route!(POST, "/x/v1/volumes/remove", volumes::remove, Deploy, Volume(Remove), Closed),
    route!(POST, "/x/v1/volumes/detach", volumes::detach, Admin, Swarm, Closed),
    route!(POST, "/x/v1/volumes/use", volumes::adopt, Admin, Swarm, Closed),
    route!(POST, "/x/v1/volumes/{name}/copy", transfers::copy, Admin, Swarm, Closed),
    route!(POST, "/x/v1/volumes/{name}/move", transfers::relocate, Admin, Swarm, Closed),
    route!(POST, "/x/v1/volumes/{name}/backup", volume_backups::back_up, Deploy, Volume(BackUp), Closed),
    route!(POST, "/x/v1/volumes/{name}/verify", volume_backups::verify, Deploy, Volume(Restore), Closed),
    route!(POST, "/x/v1/volumes/{name}/restore", volume_backups::restore, Deploy, Volume(Restore), Closed),
    route!(POST, "/x/v1/volumes/{name}/load", volume_backups::load, Deploy, Volume(Restore), Closed),
    route!(POST, "/x/v1/volumes/{name}/download", downloads::start, Deploy, Volume(Restore), Closed),
    route!(GET, "/x/v1/volumes/{name}/download/{ticket}", downloads::file, Deploy, Volume(Restore), Closed),
    route!(GET, "/x/v1/volumes/{name}/restore-plan", volume_backups::plan, Deploy, Volume(Restore), Closed),
    route!(GET, "/x/v1/volumes/{name}/destinations", transfers::destinations, Admin, Swarm, Closed),
    route!(GET, "/x/v1/volumes/{name}/operations", volumes::operations, Read, Volume(ListBackups), Closed),
    route!(GET, "/x/v1/volumes/{name}/backups", volume_backups::list, Read, Volume(ListBackups), Closed),
    route!(POST, "/x/v1/volumes/{name}/snapshot", volume_backups::snapshot, Deploy, Volume(Snapshot), Closed),
    route!(GET, "/x/v1/audit", search::list, Admin, Swarm, Open),
    route!(GET, "/x/v1/audit/verify", search::verify, Admin, Swarm, Open),
    route!(GET, "/x/v1/audit/keys", key_usage::list, Admin, Swarm, Open),
    route!(GET, "/x/v1/audit/limits", search::limits, Admin, Swarm, Open),
    route!(POST, "/x/v1/audit/limits", search::set_limits, Admin, Swarm, Open),
    route!(GET, "/x/v1/users", users::list, Admin, Swarm, Open),
    route!(POST, "/x/v1/users", users::create, Admin, Swarm, Open),
    route!(DELETE, "/x/v1/users/{name}", users::remove, Admin, Swarm, Open),
    route!(POST, "/x/v1/users/{name}/update", users::update, Admin, Swarm, Open),
    route!(POST, "/x/v1/users/{name}/keys", users::create_key, Admin, Swarm, Open),
    route!(DELETE, "/x/v1/users/{name}/keys/{key}", users::remove_key, Admin, Swarm, Open),
    route!(GET, "/x/v1/users/{name}/may", users::check_access, Authenticated, Swarm, Open),
    route!(GET, "/x/v1/alerts", alerts::list, Admin, Swarm, Open),
    route!(POST, "/x/v1/alerts", alerts::set, Admin, Swarm, Open),
    route!(DELETE, "/x/v1/alerts/{name}", alerts::remove, Admin, Swarm, Open),
    route!(POST, "/x/v1/alerts/{name}/test", alerts::test, Admin, Swarm, Open),
    route!(GET, "/x/v1/admission/webhooks", admission_webhooks::list, Read, Filtered, Open),
    route!(POST, "/x/v1/admission/webhooks", admission_webhooks::set, Admin, Swarm, Open),
    route!(DELETE, "/x/v1/admission/webhooks/{name}", admission_webhooks::remove, Admin, Swarm, Open),
    route!(POST, "/x/v1/admission/preview", admission_webhooks::preview, Deploy, Each(Service), Open)
        .body_limit(MAX_CHECK_BYTES),
    route!(GET, "/x/v1/providers", providers::list, Admin, Swarm, Open),
    route!(POST, "/x/v1/providers", providers::create, Admin, Swarm, Open),
    route!(DELETE, "/x/v1/providers/{name}", providers::remove, Admin, Swarm, Open),
    route!(POST, "/x/v1/providers/{name}/update", providers::update, Admin, Swarm, Open),
    // Changes to this node's membership must work without a quorum, when no account can be authorized.
    route!(POST, "/swarm/init", swarm::init, Root, Swarm, Open),
    route!(POST, "/swarm/join", swarm::join, Root, Swarm, Open),
    route!(POST, "/swarm/leave", swarm::leave, Root, Swarm, Open),
    route!(POST, "/swarm/unlock", swarm::unlock, Root, Swarm, Open),
    route!(POST, "/x/v1/restore", recovery::restore, Root, Swarm, Open)
        .body_limit(recovery::MAX_ARCHIVE_BYTES),
    route!(POST, "/x/v1/recover", recovery::recover, Root, Swarm, Open),
    route!(POST, "/x/v1/meet", recovery::set_manager_addresses, Root, Swarm, Open),
    route!(POST, "/x/v1/local/address", local_node::advertise, Root, Swarm, Open),
    route!(POST, "/x/v1/local/probe", local_node::probe, Root, Swarm, Open),
];
