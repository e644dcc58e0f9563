//! The metrics of this process, carried in `Env` and not global. Counting costs one atomic
//! addition.
//!
//! This module counts and times events. Current values, such as the members of the Raft group or
//! the states of tasks, are read from their owners when a page is written (`api/monitoring/metrics`). Names
//! follow Prometheus: base units, `_total` for counters, labels with a fixed set of values.

mod kinds;
mod page;

pub use kinds::{Counter, Gauge, Histogram, MetricFamily, MetricLabel};
pub use page::MetricsPage;

use kinds::label;

label! {
    ProposalOutcome "outcome" {
        /// The proposal was committed and applied.
        Applied = "taken",
        /// The Raft proposal was committed, but the state machine rejected it because a precondition or a validation
        /// failed.
        Rejected = "rejected",
        /// The Raft proposal was not written to the log, because this manager is not the leader or has no space left.
        Refused = "refused",
        /// The outcome is unknown: the proposal may or may not take effect.
        Unknown = "unknown",
    }
}

label! {
    /// How a leadership term of this manager began or ended.
    LeadershipChange "turn" {
        /// This manager began to lead.
        Won = "won",
        Lost = "lost",
        /// This manager stepped down because it was too impaired to lead.
        Resigned = "resigned",
    }
}

label! {
    /// Whether an operation succeeded.
    Outcome "outcome" {
        /// The operation succeeded.
        Success = "ok",
        /// The operation failed.
        Failure = "error",
    }
}

label! {
    /// The kind of a request to the container engine.
    EngineOperation "act" {
        /// A read-only request, such as inspecting or listing.
        Query = "ask",
        /// The creation of a container.
        Create = "create",
        Start = "start",
        /// The stop or removal of a container; a stop may take the whole grace period.
        Stop = "end",
        Network = "network",
    }
}

label! {
    DnsResponseSource "answer" {
        /// The response came from the cluster's own DNS records in this node's assignments.
        Local = "own",
        /// The response came from an upstream DNS server of the host.
        Upstream = "upstream",
        /// No upstream DNS server responded, or too many queries were waiting.
        Failed = "failed",
        /// The packet was not a DNS query and got no response.
        Ignored = "ignored",
    }
}

label! {
    /// The kind of a request to the API.
    ApiRequestClass "class" {
        Read = "read",
        /// A request that changes something.
        Write = "write",
        /// A request for a stream, such as events or logs.
        Stream = "stream",
        /// An API request that is served by the node's local container engine.
        Engine = "engine",
    }
}

label! {
    StatusClass "code" {
        /// Status 1xx to 3xx.
        Success = "2xx",
        /// Status 4xx: an error of the client.
        ClientError = "4xx",
        /// Status 5xx: an error of the server.
        ServerError = "5xx",
    }
}

/// All counters, gauges and histograms of this process.
#[derive(Debug, Default)]
pub struct Metrics {
    /// The time to write entries to the Raft log, without the disk sync that makes them durable.
    pub raft_append: Histogram,
    /// Time to make the Raft log durable: syncing the log, and storing its last entry and vote in a separate file
    /// (`raft/log/floor`).
    pub raft_sync: Histogram,
    /// Time from the proposal of an entry to its outcome, on the leader.
    pub raft_commit: Histogram,
    /// Time to apply a group of Raft log entries to the cluster state.
    pub raft_apply: Histogram,
    /// The number of Raft proposals made on this manager, by outcome.
    pub raft_proposals: MetricFamily<ProposalOutcome, Counter>,
    /// The number of times that this manager won, lost or resigned the Raft leadership.
    pub raft_leadership_terms: MetricFamily<LeadershipChange, Counter>,
    /// Changes of the leader or the term that this manager has seen.
    pub raft_leader_changes: Counter,
    /// Duration of each run of the planner, the leader's orchestration and scheduling loop.
    pub plan_pass: Histogram,
    /// The number of cluster state changes that the planner (the leader's orchestrator and scheduler) has proposed.
    pub plan_changes: Counter,
    /// Sets of changes from the leader's planner (orchestrator and scheduler) that were rejected because the cluster
    /// state had changed meanwhile.
    pub plan_overtaken: Counter,
    /// Agent sessions that were opened on this manager.
    pub sessions_opened: Counter,
    /// Agent sessions that are open on this manager.
    pub sessions: Gauge,
    /// The number of incremental updates of task assignments that this manager has sent to agents.
    pub assignments_sent: Counter,
    /// The encoded size of those updates.
    pub assignment_bytes: Counter,
    /// Reports (task statuses, node descriptions) received from agents.
    pub reports: Counter,
    /// The number of batches of node lease renewals (agent heartbeats) that were sent to the leader, by outcome.
    pub lease_batches: MetricFamily<Outcome, Counter>,
    /// The number of times that this node's agent lost its session with a manager.
    pub agent_sessions_lost: Counter,
    /// Time of requests to the container engine.
    pub engine: MetricFamily<EngineOperation, Histogram>,
    /// Requests to the container engine that failed.
    pub engine_errors: MetricFamily<EngineOperation, Counter>,
    /// Time of DNS queries.
    pub dns: MetricFamily<DnsResponseSource, Histogram>,
    /// DNS queries to which an upstream server of the host did not respond.
    pub dns_upstream_failures: Counter,
    /// Duration of each reconciliation of the overlay network, by outcome.
    pub overlay: MetricFamily<Outcome, Histogram>,
    /// Number of changes that reconciliations of the overlay network have made in the kernel.
    pub overlay_operations: Counter,
    /// Cluster networks that this node takes part in.
    pub overlay_networks: Gauge,
    /// Number of addresses of other nodes and their tasks that the overlay network has configured in this node's kernel.
    pub overlay_neighbours: Gauge,
    /// Time of requests to the API.
    pub api: MetricFamily<ApiRequestClass, Histogram>,
    pub api_responses: MetricFamily<StatusClass, Counter>,
}

impl Metrics {
    pub fn write_manager(&self, page: &mut MetricsPage) {
        page.write_histogram(
            "swarm_raft_append_duration_seconds",
            "Time to write Raft log entries, excluding the sync to disk.",
            &self.raft_append,
        );
        page.write_histogram(
            "swarm_raft_sync_duration_seconds",
            "Time to make the log durable (fdatasync of the log and of the file that records \
             its last entry).",
            &self.raft_sync,
        );
        page.write_histogram(
            "swarm_raft_commit_duration_seconds",
            "Time from the proposal of an entry to its outcome, on the leader.",
            &self.raft_commit,
        );
        page.write_histogram(
            "swarm_raft_apply_duration_seconds",
            "Time to apply a group of entries.",
            &self.raft_apply,
        );
        page.write_counter_family(
            "swarm_raft_proposals_total",
            "Proposals to this manager as the leader, by outcome.",
            &self.raft_proposals,
        );
        page.write_counter_family(
            "swarm_raft_tenures_total",
            "Leadership terms of this manager that were won, lost, or given up because the \
             manager was impaired.",
            &self.raft_leadership_terms,
        );
        page.write_counter(
            "swarm_raft_leader_changes_total",
            "Changes of the leader or its term that this manager has seen.",
            &self.raft_leader_changes,
        );
        page.write_histogram(
            "swarm_plan_pass_duration_seconds",
            "Time of a planning pass.",
            &self.plan_pass,
        );
        page.write_counter(
            "swarm_plan_changes_total",
            "Changes that planning passes proposed.",
            &self.plan_changes,
        );
        page.write_counter(
            "swarm_plan_overtaken_total",
            "Orchestrator and scheduler plans that were rejected because the cluster state \
             changed concurrently.",
            &self.plan_overtaken,
        );
        self.write_dispatcher(page);
    }

    fn write_dispatcher(&self, page: &mut MetricsPage) {
        page.write_gauge(
            "swarm_dispatcher_sessions",
            "Agents that have a session with this manager.",
            &self.sessions,
        );
        page.write_counter(
            "swarm_dispatcher_sessions_opened_total",
            "Sessions of agents that were opened.",
            &self.sessions_opened,
        );
        page.write_counter(
            "swarm_dispatcher_assignments_sent_total",
            "Assignment diffs sent to agents.",
            &self.assignments_sent,
        );
        page.write_counter(
            "swarm_dispatcher_assignment_bytes_total",
            "Bytes of the assignment diffs sent to agents.",
            &self.assignment_bytes,
        );
        page.write_counter(
            "swarm_dispatcher_reports_total",
            "Reports received from agents.",
            &self.reports,
        );
        page.write_counter_family(
            "swarm_dispatcher_lease_batches_total",
            "Batches of lease renewals sent to the leader, by outcome.",
            &self.lease_batches,
        );
    }

    pub fn write_node(&self, page: &mut MetricsPage) {
        page.write_counter(
            "swarm_agent_sessions_lost_total",
            "Sessions of this node's agent that ended.",
            &self.agent_sessions_lost,
        );
        page.write_histogram_family(
            "swarm_engine_request_duration_seconds",
            "Time of requests to the container engine, by operation.",
            &self.engine,
        );
        page.write_counter_family(
            "swarm_engine_request_errors_total",
            "Failed requests to the container engine, by operation.",
            &self.engine_errors,
        );
        page.write_histogram_family(
            "swarm_dns_query_duration_seconds",
            "Time of DNS queries, by the source of the response.",
            &self.dns,
        );
        page.write_counter(
            "swarm_dns_upstream_failures_total",
            "Queries to which an upstream DNS server did not respond.",
            &self.dns_upstream_failures,
        );
        page.write_histogram_family(
            "swarm_overlay_reconcile_duration_seconds",
            "Time of reconciliations of the overlay network, by outcome.",
            &self.overlay,
        );
        page.write_counter(
            "swarm_overlay_operations_total",
            "Changes made to links, entries and rules of the kernel.",
            &self.overlay_operations,
        );
        page.write_gauge(
            "swarm_overlay_networks",
            "Cluster networks that this node takes part in.",
            &self.overlay_networks,
        );
        page.write_gauge(
            "swarm_overlay_neighbours",
            "Addresses of other nodes and their tasks in this node's kernel.",
            &self.overlay_neighbours,
        );
        page.write_histogram_family(
            "swarm_api_request_duration_seconds",
            "Time to respond to requests to the API (streams: until they begin), by class.",
            &self.api,
        );
        page.write_counter_family(
            "swarm_api_responses_total",
            "Responses of the API, by status class.",
            &self.api_responses,
        );
    }
}
