//! The list of the leader's background tasks, and the only place that starts them.
//!
//! Most run in [`raft::while_leading`], which cancels them when the leadership ends. These do not:
//! - The control loop first learns the outcome of its last proposal.
//! - A webhook request and a standby copy run to their end, so that their outcome is recorded.
//! - Quorum tracking, volume maintenance and the cleanup of one-off tasks have work on every manager.

use std::sync::Arc;

use crate::app::cluster_volumes::reconciler;
use crate::app::git_sources::job::GitJobRunner;
use crate::app::git_sources::poller;
use crate::app::volumes::{failover, maintenance, standby};
use crate::app::{App, UseCases, cluster_images, full_disks, one_off, rebalance, stack_history};
use crate::dispatcher::{Dispatcher, hosts, loads};
use crate::domain::cluster::timing::Timing;
use crate::env::{AsyncTaskScope, Env};
use crate::leader::{LeaderLoop, LeaseAndLoadTables, LeaseTable, ServiceLoadTable};
use crate::raft::{self, Store};
use crate::{acme, alerts};

/// The components of a manager that its duties use.
#[derive(Debug)]
pub(crate) struct LeaderTaskDependencies<'a> {
    pub(crate) env: &'a Env,
    pub(crate) store: &'a Store,
    pub(crate) dispatcher: &'a Dispatcher,
    pub(crate) leases: &'a LeaseTable,
    /// The manager's scope, with which the duties end.
    pub(crate) scope: &'a AsyncTaskScope,
}

/// Starts the control loop, and the measurements that it plans with.
pub(crate) fn start_planning(
    manager: &LeaderTaskDependencies<'_>,
    raft: &raft::RaftMemberHandle,
    timing: Timing,
) {
    let LeaderTaskDependencies { env, store, dispatcher, leases, scope } = *manager;
    let table = ServiceLoadTable::default();
    scope.spawn("hosts", hosts::run(env.clone(), store.clone(), dispatcher.usage(), table.clone()));
    scope.spawn("loads", loads::run(env.clone(), store.clone(), dispatcher.usage(), table.clone()));
    let reports = LeaseAndLoadTables { leases: leases.clone(), loads: table };
    let leader = LeaderLoop::new(env.clone(), timing, raft.clone(), reports, scope.clone());
    scope.spawn("checks", leader.clone().run_health_checks());
    scope.spawn("quorum", leader.clone().track_quorum());
    scope.spawn("leader", leader.run());
}

/// Starts the duties that call servers outside of the cluster. The simulation runs without them.
pub(crate) fn start_alerts_and_certificates(manager: &LeaderTaskDependencies<'_>) {
    let LeaderTaskDependencies { env, store, dispatcher, leases, scope } = *manager;
    scope.spawn("alerts", alerts::evaluate_alerts(env.clone(), store.clone(), dispatcher.clone()));
    scope.spawn("webhooks", alerts::send_notifications(env.clone(), store.clone()));
    scope.spawn("certificates", acme::run(env.clone(), store.clone(), leases.clone()));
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

/// Starts the duties that update standby copies, fail volumes over, finish the volume operations of lost managers, and call
/// CSI plugins.
pub(crate) fn start_volumes(app: &App) {
    app.scope.spawn("standby-copies", standby::run(app.clone()));
    app.scope.spawn("volume-failover", failover::run(app.clone()));
    app.scope.spawn("volume-maintenance", maintenance::run(app.clone()));
    app.scope.spawn("cluster-volumes", reconciler::run(app.clone()));
}

/// Starts the duty that decides the outcome of stack deployments, and records changes that were made without one.
pub(crate) fn start_stack_history(app: &App) {
    app.scope.spawn("stack-history", stack_history::duty::run(app.clone()));
}

/// Starts the duty that removes one-off tasks whose client or manager is gone.
pub(crate) fn start_one_off_cleanup(app: &App) {
    app.scope.spawn("one-off-cleanup", one_off::run_cleanup(app.clone()));
}

/// Starts the duty that polls the git repositories which stacks follow, and deploys their new commits.
pub(crate) fn start_git_polling(use_cases: &UseCases, runner: Arc<dyn GitJobRunner>) {
    use_cases.app.scope.spawn("git-polling", poller::run(use_cases.app.clone(), runner));
}

/// Starts the duties that keep enough copies of cluster images and remove unused ones.
pub(crate) fn start_cluster_images(app: &App) {
    app.scope.spawn("image-replication", cluster_images::replication::run(app.clone()));
    app.scope.spawn("image-retention", cluster_images::retention::run(app.clone()));
}
