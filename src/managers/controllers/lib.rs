//! The controllers: the managers' background loops that need I/O, and the only place that starts them. What needs only the
//! state is decided by the planner. docs/architecture.md lists each controller with its job.
//!
//! Most run in [`swarm_raft::while_leading`], which cancels them when the leadership ends. These do not:
//! - The planning loop first learns the outcome of its last proposal.
//! - A webhook request runs to its end, so that its outcome is recorded.
//! - Quorum tracking, volume maintenance and the cleanup of one-off tasks have work on every manager.
//!
//! | controller | trigger |
//! |---|---|
//! | `alerts` | rules every 10 s, incidents every 5 s, heartbeats every minute; a stored message that is not sent yet |
//! | `cluster_volumes` | a commit; a retry with backoff |
//! | `deleted_volumes` | every 2 s |
//! | `full_disks` | every 5 min |
//! | `git_polling` | each source's interval; its webhook |
//! | `image_replication` | a change of an image or a node; every minute |
//! | `image_retention` | every minute |
//! | `node_usage` | every 15 s |
//! | `one_off_cleanup` | every 5 s |
//! | `rebalance` | every 30 s, if enabled |
//! | `responses` | every 5 s; every 250 ms while a new version is monitored |
//! | `service_loads`, `stack_history`, `volume_maintenance` | every second |
//! | `standby` | every second; the end of a fencing delay |
//! | the member `acme` | a commit; the next renewal |
//!
//! To add a controller, add a module, start it here, and list it in both tables. Work that needs no I/O is a planner step
//! instead.

mod alerts;
mod cluster_volumes;
mod deleted_volumes;
mod full_disks;
mod git_polling;
mod image_replication;
mod image_retention;
mod node_usage;
mod one_off_cleanup;
mod periodic;
mod rebalance;
mod responses;
mod service_loads;
mod stack_history;
mod standby;
mod volume_maintenance;

pub use alerts::delivery::deliver_alert;
use std::sync::Arc;

use swarm_app::stacks::git_sources::job::GitJobRunner;
use swarm_app::usage::UsageSource;
use swarm_app::{App, UseCases};
use swarm_dispatcher::Dispatcher;
use swarm_domain::cluster::timing::Timing;
use swarm_env::{AsyncTaskScope, Env};
use swarm_leader::{LeaderLoop, LeaseTable, PlannerObservations, ServiceLoadTable};
use swarm_raft::Store;

/// The components of a manager that its controllers use.
#[derive(Debug)]
pub struct ControllerDependencies<'a> {
    /// The clock and the manager's other access to its machine.
    pub env: &'a Env,
    /// The replicated store, which also tells whether this manager is the leader.
    pub store: &'a Store,
    /// The sessions of agents, and the tunnels to nodes.
    pub dispatcher: &'a Dispatcher,
    /// The nodes' leases, which only the leader tracks.
    pub leases: &'a LeaseTable,
    /// The manager's scope, with which the controllers end.
    pub scope: &'a AsyncTaskScope,
}

/// Starts the planning loop, and the measurements that it plans with.
pub fn start_planning(
    manager: &ControllerDependencies<'_>,
    raft: &swarm_raft::RaftMemberHandle,
    timing: Timing,
) {
    let ControllerDependencies { env, store, dispatcher, leases, scope } = *manager;
    let table = ServiceLoadTable::default();
    scope.spawn(
        "hosts",
        node_usage::run(env.clone(), store.clone(), dispatcher.usage(), table.clone()),
    );
    scope.spawn(
        "loads",
        service_loads::run(env.clone(), store.clone(), dispatcher.usage(), table.clone()),
    );
    let reports = PlannerObservations { leases: leases.clone(), loads: table };
    let leader = LeaderLoop::new(env.clone(), timing, raft.clone(), reports, scope.clone());
    scope.spawn("checks", leader.clone().run_health_checks());
    scope.spawn("quorum", leader.clone().track_quorum());
    scope.spawn("leader", leader.run());
}

/// Starts the controllers that call servers outside of the cluster. The simulation runs without them.
pub fn start_alerts_and_certificates(manager: &ControllerDependencies<'_>) {
    let ControllerDependencies { env, store, dispatcher, leases, scope } = *manager;
    scope.spawn("alerts", alerts::evaluate_alerts(env.clone(), store.clone(), dispatcher.clone()));
    scope.spawn(
        "webhooks",
        alerts::send_notifications(env.clone(), store.clone(), Some(dispatcher.logs())),
    );
    scope.spawn("certificates", swarm_acme::run(env.clone(), store.clone(), leases.clone()));
}

/// Starts the controllers of the alerts without a condition, which also need the status of this node.
pub fn start_incidents_and_heartbeats(app: &App) {
    app.scope.spawn("incidents", alerts::track_incidents(app.clone()));
    app.scope.spawn("alert-heartbeats", alerts::send_heartbeats(app.clone()));
}

/// Starts the controllers of the use cases. They last as long as the API, and are idle while the node is not a manager.
pub fn start_use_cases(use_cases: UseCases) {
    let UseCases { app, usage } = use_cases;
    start_volumes(&app);
    start_one_off_cleanup(&app);
    start_stack_history(&app);
    start_responses(&app, Arc::clone(&usage));
    start_cluster_images(&app);
    app.scope.spawn("rebalance", rebalance::run(app.clone()));
    app.scope.spawn("full-disks", full_disks::collect_garbage(app.clone(), usage));
}

/// Starts the controllers that update standby copies, fail volumes over, finish the volume operations of lost managers, forget
/// deleted volumes and call CSI plugins.
pub fn start_volumes(app: &App) {
    app.scope.spawn("standby-copies", standby::run(app.clone()));
    app.scope.spawn("volume-maintenance", volume_maintenance::run(app.clone()));
    app.scope.spawn("deleted-volumes", deleted_volumes::run(app.clone()));
    app.scope.spawn("cluster-volumes", cluster_volumes::run(app.clone()));
}

/// Starts the controller that decides the outcome of stack deployments, and records changes that were made without one.
pub fn start_stack_history(app: &App) {
    app.scope.spawn("stack-history", stack_history::run(app.clone()));
}

/// Starts the controller that judges new versions and sites by the responses that their clients get.
pub fn start_responses(app: &App, usage: Arc<dyn UsageSource>) {
    app.scope.spawn("responses", responses::run(app.clone(), usage));
}

/// Starts the controller that removes one-off tasks whose client or manager is gone.
pub fn start_one_off_cleanup(app: &App) {
    app.scope.spawn("one-off-cleanup", one_off_cleanup::run(app.clone()));
}

/// Starts the controller that polls the git repositories which stacks follow, and deploys their new commits.
pub fn start_git_polling(app: &App, runner: Arc<dyn GitJobRunner>) {
    app.scope.spawn("git-polling", git_polling::run(app.clone(), runner));
}

/// Starts the controllers that keep enough copies of cluster images and remove unused ones.
pub fn start_cluster_images(app: &App) {
    app.scope.spawn("image-replication", image_replication::run(app.clone()));
    app.scope.spawn("image-retention", image_retention::run(app.clone()));
}
