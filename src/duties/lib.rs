//! The list of the leader's background tasks, and the only place that starts them.
//!
//! Most run in [`swarm_raft::while_leading`], which cancels them when the leadership ends. These do not:
//! - The control loop first learns the outcome of its last proposal.
//! - A webhook request runs to its end, so that its outcome is recorded.
//! - Quorum tracking, volume maintenance and the cleanup of one-off tasks have work on every manager.

use std::sync::Arc;

use swarm_app::cluster_volumes::reconciler;
use swarm_app::git_sources::job::GitJobRunner;
use swarm_app::git_sources::poller;
use swarm_app::volumes::{deleted, failover, maintenance, standby};
use swarm_app::{App, UseCases, cluster_images, full_disks, one_off, rebalance, stack_history};
use swarm_dispatcher::{Dispatcher, hosts, loads};
use swarm_domain::cluster::timing::Timing;
use swarm_env::{AsyncTaskScope, Env};
use swarm_leader::{LeaderLoop, LeaseTable, PlannerObservations, ServiceLoadTable};
use swarm_raft::Store;

/// The components of a manager that its duties use.
#[derive(Debug)]
pub struct LeaderTaskDependencies<'a> {
    /// The clock and the manager's other access to its machine.
    pub env: &'a Env,
    /// The replicated store, which also tells whether this manager is the leader.
    pub store: &'a Store,
    /// The sessions of agents, and the tunnels to nodes.
    pub dispatcher: &'a Dispatcher,
    /// The nodes' leases, which only the leader tracks.
    pub leases: &'a LeaseTable,
    /// The manager's scope, with which the duties end.
    pub scope: &'a AsyncTaskScope,
}

/// Starts the control loop, and the measurements that it plans with.
pub fn start_planning(
    manager: &LeaderTaskDependencies<'_>,
    raft: &swarm_raft::RaftMemberHandle,
    timing: Timing,
) {
    let LeaderTaskDependencies { env, store, dispatcher, leases, scope } = *manager;
    let table = ServiceLoadTable::default();
    scope.spawn("hosts", hosts::run(env.clone(), store.clone(), dispatcher.usage(), table.clone()));
    scope.spawn("loads", loads::run(env.clone(), store.clone(), dispatcher.usage(), table.clone()));
    let reports = PlannerObservations { leases: leases.clone(), loads: table };
    let leader = LeaderLoop::new(env.clone(), timing, raft.clone(), reports, scope.clone());
    scope.spawn("checks", leader.clone().run_health_checks());
    scope.spawn("quorum", leader.clone().track_quorum());
    scope.spawn("leader", leader.run());
}

/// Starts the duties that call servers outside of the cluster. The simulation runs without them.
pub fn start_alerts_and_certificates(manager: &LeaderTaskDependencies<'_>) {
    let LeaderTaskDependencies { env, store, dispatcher, leases, scope } = *manager;
    scope.spawn(
        "alerts",
        swarm_alerts::evaluate_alerts(env.clone(), store.clone(), dispatcher.clone()),
    );
    scope.spawn("webhooks", swarm_alerts::send_notifications(env.clone(), store.clone()));
    scope.spawn("certificates", swarm_acme::run(env.clone(), store.clone(), leases.clone()));
}

/// Starts the duties of the use cases. They last as long as the API, and are idle while the node is not a manager.
pub fn start_use_cases(use_cases: UseCases) {
    let UseCases { app, usage } = use_cases;
    start_volumes(&app);
    start_one_off_cleanup(&app);
    start_stack_history(&app);
    start_cluster_images(&app);
    app.scope.spawn("rebalance", rebalance::run(app.clone()));
    app.scope.spawn("full-disks", full_disks::collect_garbage(app.clone(), usage));
}

/// Starts the duties that update standby copies, fail volumes over, finish the volume operations of lost managers, forget
/// deleted volumes and call CSI plugins.
pub fn start_volumes(app: &App) {
    app.scope.spawn("standby-copies", standby::run(app.clone()));
    app.scope.spawn("volume-failover", failover::run(app.clone()));
    app.scope.spawn("volume-maintenance", maintenance::run(app.clone()));
    app.scope.spawn("deleted-volumes", deleted::run(app.clone()));
    app.scope.spawn("cluster-volumes", reconciler::run(app.clone()));
}

/// Starts the duty that decides the outcome of stack deployments, and records changes that were made without one.
pub fn start_stack_history(app: &App) {
    app.scope.spawn("stack-history", stack_history::duty::run(app.clone()));
}

/// Starts the duty that removes one-off tasks whose client or manager is gone.
pub fn start_one_off_cleanup(app: &App) {
    app.scope.spawn("one-off-cleanup", one_off::run_cleanup(app.clone()));
}

/// Starts the duty that polls the git repositories which stacks follow, and deploys their new commits.
pub fn start_git_polling(use_cases: &UseCases, runner: Arc<dyn GitJobRunner>) {
    use_cases.app.scope.spawn("git-polling", poller::run(use_cases.app.clone(), runner));
}

/// Starts the duties that keep enough copies of cluster images and remove unused ones.
pub fn start_cluster_images(app: &App) {
    app.scope.spawn("image-replication", cluster_images::replication::run(app.clone()));
    app.scope.spawn("image-retention", cluster_images::retention::run(app.clone()));
}
