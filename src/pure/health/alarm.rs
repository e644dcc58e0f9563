//! Alarms: a fixed set of conditions, each with a message that tells users what to do.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::collections::DynSort as _;
use swarm_domain::node::advice::{LEAVE_DOCKER_SWARM, MIGRATE_DOCKER_SWARM};
use swarm_domain::node::connectivity::abbreviated_list;
use swarm_domain::node::{Node, Reachability, Role};
use swarm_domain::text::advice::CommandHost::ThisNode;
use swarm_domain::{NodeId, Timestamp};
use swarm_state::State;
use swarm_state::references::removal_command;

use super::facts::{
    CertificateValidity, HealthInputs, LocalNodeStatus, NodeLifecyclePhase, name_of,
};
use super::nodes::quorum;

/// How far a node's clock may lag behind the latest timestamp in the replicated state. The limit is well below the hour
/// by which certificates are backdated, and more than a machine without time synchronisation drifts in weeks.
const MAX_CLOCK_LAG: Duration = Duration::from_secs(300);

/// The maximum number of nodes that an alarm lists by name; the others are only counted.
pub(super) const MAX_LISTED_NODES: usize = 5;

/// How urgent an alarm is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Requests are failing or data is being lost, or this will happen soon.
    Critical,
    /// The swarm still works, but may not survive the next fault.
    Warning,
}

impl Severity {
    /// Returns the alarm severity as the string that users see.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

macro_rules! names {
    ($($(#[$doc:meta])* $name:ident = $word:literal, $severity:ident, $delay:literal;)+) => {
        /// The condition that an alarm reports. The variants are ordered from most to least urgent.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum AlarmName { $($(#[$doc])* $name),+ }

        impl AlarmName {
            /// All alarm conditions.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// Returns the alarm's name as it appears in events, metrics and documentation.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $word),+ }
            }

            pub const fn severity(self) -> Severity {
                match self { $(Self::$name => Severity::$severity),+ }
            }

            /// Returns how many seconds an alarm's condition must hold before the alarm is raised.
            pub const fn raise_delay_seconds(self) -> u64 {
                match self { $(Self::$name => $delay),+ }
            }
        }
    };
}

names! {
    /// This node cannot work in its role, such as a manager with a damaged log.
    NodeBroken = "node-broken", Critical, 0;
    /// This manager waits for its unlock key.
    ManagerLocked = "manager-locked", Critical, 0;
    /// This manager sees no Raft leader. The alarm is delayed because an election takes a few seconds.
    NoQuorum = "no-quorum", Critical, 8;
    /// A node's disk is full: its Raft log or its containers' volumes cannot be written.
    DiskFull = "disk-full", Critical, 0;
    /// Two agents use the same node identity.
    IdentityTwice = "identity-twice", Critical, 0;
    /// This leader's data is older than what the nodes have seen, as after its machine was put back to a snapshot.
    StateOutdated = "state-outdated", Critical, 0;
    /// Several nodes were lost together, and their tasks are not replaced yet.
    ReplacementsHeld = "replacements-held", Critical, 0;
    /// A service cannot start because the node that holds its volume data is down or was removed.
    DataAway = "data-away", Critical, 0;
    /// A volume that holds a service's data has disappeared from its node.
    DataMissing = "data-missing", Critical, 0;
    /// A service cannot run on the node that has its volume, or could run only on a copy of the volume that is not the
    /// current one. The alarm is delayed because a node takes a moment to report that a volume move has ended.
    DataBlocked = "data-blocked", Critical, 3;
    /// No reachable node has a cluster image that a service runs or that has a tag. The delay lets a daemon restart.
    ImageMissing = "image-missing", Critical, 10;
    /// Nodes that are up get no response from each other through the overlay network. The delay lets a node that has just
    /// returned set up its network.
    OverlayBlocked = "overlay-blocked", Critical, 8;
    /// No node that is up meets the ingress constraints. The delay lets a label move from one node to another.
    IngressDown = "ingress-down", Critical, 5;
    /// A node's reverse proxy process keeps exiting, or does not respond. A single restart takes less than the delay.
    ProxyDown = "proxy-down", Critical, 5;
    /// The reverse proxy cannot deliver the requests of a service's route to any of the service's running tasks.
    RouteUnreachable = "route-unreachable", Critical, 0;
    /// Most requests for a route of a service have failed for a minute.
    RouteFailing = "route-failing", Critical, 0;
    /// A certificate should have been renewed long ago.
    CertificateExpiring = "certificate-expiring", Critical, 0;
    /// This manager is not healthy enough to be the Raft leader, for example because of its disk or load.
    LeaderUnfit = "manager-unfit", Warning, 0;
    ManagerUnreachable = "manager-unreachable", Warning, 0;
    /// A node has the role of a manager, but no vote. The delay lets a new manager receive the log.
    ManagerWithoutVote = "manager-without-vote", Warning, 30;
    NodeDown = "node-down", Warning, 0;
    /// A service cannot start because the node with its data is drained or paused.
    DataDrained = "data-drained", Warning, 0;
    /// An update has taken a service off its data, and nobody has confirmed that.
    DataUnmounted = "data-unmounted", Warning, 0;
    /// A service writes to a `VOLUME` of its image instead of the volume that it mounts.
    ImageVolume = "image-volume", Warning, 0;
    /// Only one reachable node has a cluster image, although the cluster has several nodes.
    ImageSingleCopy = "image-single-copy", Warning, 60;
    /// A CSI call for a cluster volume keeps failing, or the volume cannot leave a node that is down.
    ClusterVolumeStuck = "cluster-volume-stuck", Warning, 10;
    /// A CSI plugin that a node's settings name does not respond. The delay lets a plugin restart.
    CsiPluginDown = "csi-plugin-down", Warning, 15;
    /// A node is connected, but cannot run tasks or is short of a resource.
    NodeDegraded = "node-degraded", Warning, 0;
    /// A node's engine is in Docker's own swarm mode.
    EngineSwarmMode = "engine-swarm-mode", Warning, 0;
    /// Containers mount a socket that was replaced, and cannot be given the new one. The delay lets a container end.
    SocketStale = "socket-stale", Warning, 10;
    /// Other processes on a node listen on ports that services publish.
    PortTaken = "port-taken", Warning, 0;
    /// A reverse proxy route is not served because its host name belongs to another stack, or is outside the domains
    /// allowed for its own stack.
    RouteConflict = "route-conflict", Warning, 0;
    /// A node's firewall drops client connections to published ports.
    VisitorsDropped = "visitors-dropped", Warning, 0;
    /// A node's encrypted networks do not work.
    NetworkClosed = "network-closed", Warning, 0;
    /// This node's agent has no session with any manager.
    NoSession = "no-session", Warning, 10;
    /// A user-defined alert is firing for a node or service.
    Alert = "alert", Warning, 0;
    /// The last message or heartbeat of an alert was not delivered.
    AlertUndelivered = "alert-undelivered", Warning, 0;
    EvenManagers = "even-managers", Warning, 60;
    /// A node's disk is almost full.
    DiskLow = "disk-low", Warning, 60;
    /// A task's log is large, and is not rotated.
    LogLarge = "log-large", Warning, 0;
    /// This machine's clock has jumped, or lags behind the latest timestamp in the replicated state.
    ClockStepped = "clock-stepped", Warning, 0;
    /// Scheduled backups are overdue. The delay allows for the first backup after the machine was suspended.
    BackupOverdue = "backup-overdue", Warning, 60;
    /// A volume's scheduled backups fail or are overdue, or its backup has failed a restore test.
    VolumeBackup = "volume-backup", Warning, 0;
    /// A run of a cron job has failed, hangs or has not started.
    JobFailed = "job-failed", Warning, 0;
    /// The newest commit of a followed git repository has failed to deploy.
    GitDeployFailed = "git-deploy-failed", Warning, 0;
    /// The leader cannot read a followed git repository. The delay allows for a restart of the git server.
    GitUnreachable = "git-unreachable", Warning, 60;
    /// Deployments from a stack's git repository are suspended: the cluster was restored, or the account that set them up
    /// is disabled, removed or no longer permitted to deploy the stack from that repository.
    GitSuspended = "git-suspended", Warning, 0;
    /// The standby copy of a volume (a regularly refreshed copy on another node) is out of date.
    CopyOld = "copy-old", Warning, 0;
    /// A volume has recently failed over to its standby copy, which lacked the last writes.
    FailedOver = "failed-over", Warning, 0;
    /// A volume with failover would not fail over if its node were lost now. The delay allows for the first copy.
    FailoverUnready = "failover-unready", Warning, 30;
    /// A registry rejects the credentials with which nodes pull images.
    RegistryRefuses = "registry-refuses", Warning, 0;
    /// Services use a registry at a loopback address, which the ingress constraints close on some nodes.
    RegistryClosed = "registry-closed", Warning, 0;
    /// The CA does not issue a certificate for a route's host name.
    CertificateMissing = "certificate-missing", Warning, 0;
    /// A restore or recovery has suspended user accounts or identity providers, and no admin has reviewed them yet.
    AccessSuspended = "access-suspended", Warning, 0;
    /// A node came back with an expired certificate.
    NodeReturned = "node-returned", Warning, 0;
    /// A rotation of the root CA certificate is stuck waiting for some nodes. When all nodes are connected, a rotation
    /// takes seconds.
    RotationStuck = "rotation-stuck", Warning, 600;
}

pub const REMOVED: &str = "this node was removed from the swarm but its containers are still running: run `swarm \
     leave --force` here to stop them; then it can join again";

/// An active alarm: its condition, the affected object, and a message for users.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The condition that the alarm reports.
    pub name: AlarmName,
    /// The name of the object that the alarm is about, such as a node, registry or alert rule; empty if the alarm is
    /// about the whole swarm.
    pub subject: String,
    /// The alarm's message for users: what is wrong, and what to do.
    pub text: String,
}

/// Returns all active alarms, sorted by condition.
pub fn alarms(facts: &HealthInputs<'_>) -> Vec<Alarm> {
    let mut found = local_alarms(facts);
    if let Some(state) = facts.state {
        found.extend(state.nodes.values().flat_map(|node| super::nodes::alarms(node, facts.now)));
        found.extend(
            state.nodes.values().filter_map(|node| super::nodes::votes::alarm(state, node)),
        );
        found.extend(super::nodes::holds::alarm(state, facts.now));
        found.extend(super::volumes::data::alarms(state));
        found.extend(super::volumes::copies::alarms(state, facts.now, &facts.local.time_zones));
        found.extend(super::volumes::failover::alarms(state, facts.now));
        found.extend(super::services::jobs::alarms(state, facts.now, &facts.local.time_zones));
        found.extend(super::git_sources::alarms(state));
        found.extend(even_managers(state));
        found.extend(super::images::registries::alarms(state));
        found.extend(super::routes::alarms(state, facts.now));
        found.extend(super::routes::backends::alarms(state));
        found.extend(super::responses::outage::alarms(state));
        found.extend(super::nodes::overlay::alarms(state));
        found.extend(super::routes::ingress::alarms(state));
        found.extend(super::routes::web_ports::alarms(state));
        found.extend(super::routes::route_conflicts::alarms(state));
        found.extend(rotation(state));
        found.extend(super::accounts::suspension_alarm(state));
        found.extend(state.cluster.iter().flat_map(|cluster| super::alerts::alarms(cluster)));
        found.extend(state.cluster.iter().flat_map(|it| super::notifications::alarms(it)));
        found.extend(super::volumes::image_volumes::alarms(state));
        found.extend(super::volumes::unmounted_data::alarms(state));
        found.extend(super::images::cluster_images::alarms(state));
        found.extend(super::volumes::cluster_volumes::alarms(state));
        let others = state.nodes.values().filter(|node| Some(node.id) != facts.local.node);
        others.for_each(|node| found.extend(super::nodes::reported::of_node(node)));
    }
    found.dyn_sort();
    found.dedup_by(|a, b| (a.name, &a.subject) == (b.name, &b.subject));
    found
}

fn outdated_state_text(facts: &HealthInputs<'_>) -> String {
    let names = facts.local.nodes_ahead.iter().map(|id| {
        facts.state.and_then(|it| it.node(*id)).map_or_else(|| id.to_string(), |it| name_of(it))
    });
    format!(
        "{} had a later state than this manager, whose disk must have been put back to a snapshot. \
         Containers keep running, but changes are refused and failed tasks are not replaced. Bring \
         the newer disk back, or restore a newer backup; to go on with this state, and stop what was \
         deployed since, run `swarm recover --force` here",
        abbreviated_list(&names.collect::<Vec<_>>())
    )
}

fn engine_swarm_mode_text(local: &LocalNodeStatus) -> String {
    let alternative = match local.phase {
        NodeLifecyclePhase::Outside => &format!("; or {MIGRATE_DOCKER_SWARM}"),
        _ => "",
    };
    format!(
        "this node's engine is in Docker's own swarm mode, whose services swarm does not manage. To end that mode and its \
         tasks, run {LEAVE_DOCKER_SWARM} on the node{alternative}"
    )
}

pub(super) fn local_alarms(facts: &HealthInputs<'_>) -> Vec<Alarm> {
    let HealthInputs { local, now, .. } = facts;
    let mut found = Vec::new();
    // Use the node's name from the cluster state, so that an alarm found both locally and in the state appears only once.
    let known = local.node.and_then(|id| facts.state?.node(id));
    let subject = known.map_or_else(|| local.name.clone(), |node| name_of(node));
    let mut alarm = |name, text: String| {
        found.push(Alarm { name, subject: subject.clone(), text });
    };
    match local.phase {
        NodeLifecyclePhase::Broken => alarm(AlarmName::NodeBroken, local.error.clone()),
        NodeLifecyclePhase::Locked => {
            let text = format!("run `swarm unlock` {ThisNode} with the unlock key");
            alarm(AlarmName::ManagerLocked, text);
        }
        NodeLifecyclePhase::Outside
        | NodeLifecyclePhase::Starting
        | NodeLifecyclePhase::Joining
        | NodeLifecyclePhase::Worker
        | NodeLifecyclePhase::Manager => {}
    }
    if local.has_leader == Some(false) {
        let text = if local.is_removed { REMOVED.to_owned() } else { quorum::alarm_text(facts) };
        alarm(AlarmName::NoQuorum, text);
    }
    if let Some(text) = session_problem(local) {
        alarm(AlarmName::NoSession, text);
    }
    if !local.nodes_ahead.is_empty() {
        alarm(AlarmName::StateOutdated, outdated_state_text(facts));
    }
    if !local.degraded.is_empty() {
        alarm(AlarmName::NodeDegraded, format!("this node {}", local.degraded));
    }
    if let Some(error) = &local.proxy_error {
        let text =
            format!("this node's reverse proxy serves no routes: {error}; see the daemon's log");
        alarm(AlarmName::ProxyDown, text);
    }
    if !local.unfit_reasons.is_empty() {
        let text = format!(
            "this manager gives up leadership and does not stand for election: {}; check the \
             disk and the load of this machine",
            local.unfit_reasons.join("; ")
        );
        alarm(AlarmName::LeaderUnfit, text);
    }
    if let Some(text) = clock_problem(facts) {
        alarm(AlarmName::ClockStepped, text);
    }
    if let Some(text) = local.certificate.and_then(|valid| certificate_problem(valid, *now)) {
        alarm(AlarmName::CertificateExpiring, text);
    }
    let conditions = [
        super::nodes::disks::condition,
        super::nodes::votes::old_disk,
        super::services::socket_mounts::stale,
    ];
    for (name, text) in conditions.into_iter().filter_map(|condition| condition(local)) {
        alarm(name, text);
    }
    if let Some(text) = super::nodes::disks::large_logs(local) {
        alarm(AlarmName::LogLarge, text);
    }
    if local.is_engine_in_swarm_mode {
        alarm(AlarmName::EngineSwarmMode, engine_swarm_mode_text(local));
    }
    if let Some(text) = &local.backup_overdue {
        alarm(AlarmName::BackupOverdue, text.clone());
    }
    found.extend(local.duplicate_identities.iter().map(|id| duplicate_identity(facts.state, *id)));
    found
}

/// Returns the message for a node that has no session with a manager. A clone has its own alarm.
fn session_problem(local: &LocalNodeStatus) -> Option<String> {
    let has_none = local.is_connected == Some(false)
        && local.node.is_none_or(|own| !local.duplicate_identities.contains(&own))
        && matches!(local.phase, NodeLifecyclePhase::Worker | NodeLifecyclePhase::Manager);
    has_none.then(|| match local.is_removed {
        true => REMOVED.to_owned(),
        false => format!(
            "this node cannot reach any manager, so no new tasks start; {}; check `session` in the \
             daemon's log, TCP port 2377 and the managers; if their addresses have changed, run \
             `swarm recover --manager ADDRESS` here",
            local.self_fencing.outlook()
        ),
    })
}

/// Returns the alarm for a node whose identity two agents use.
fn duplicate_identity(state: Option<&State>, id: NodeId) -> Alarm {
    let node = state.and_then(|state| state.node(id));
    let subject = node.map_or_else(|| id.to_string(), |node| name_of(node));
    let text = format!(
        "two agents claim to be node {id}: a disk or virtual machine was cloned; on the clone, \
         run `swarm leave --force` and join again; to use the clone instead, shut the original \
         down and restart the clone's daemon"
    );
    Alarm { name: AlarmName::IdentityTwice, subject, text }
}

/// Returns the message for a clock that has jumped or that lags behind the time in the state. (A clock that is ahead
/// cannot be distinguished from an idle swarm.)
fn clock_problem(facts: &HealthInputs<'_>) -> Option<String> {
    const REPAIR: &str = "repair its time synchronisation (chrony, systemd-timesyncd)";
    let newest = facts.state.map(|state| state.clock).unwrap_or_default();
    if newest.since(facts.now) > MAX_CLOCK_LAG {
        return Some(format!(
            "the clock of this machine shows {}, but the swarm's time has already reached {}: \
             compare `date` with another machine's. If it is wrong, {REPAIR}. If it is right, the \
             swarm's time is set back once the leader and most nodes have agreed for a minute",
            facts.now.brief(),
            newest.brief()
        ));
    }
    facts.local.has_clock_stepped.then(|| {
        format!(
            "the clock of this machine has jumped, and shows {}: if that is wrong, {REPAIR}. If it \
             is right, the swarm's time follows by itself",
            facts.now.brief()
        )
    })
}

/// Returns the message for a certificate that should have been renewed or is not valid now. In the latter case it advises
/// checking the clock first.
fn certificate_problem(valid: CertificateValidity, now: Timestamp) -> Option<String> {
    let (from, until, now_text) = (valid.from.brief(), valid.until.brief(), now.brief());
    let compare = format!(
        "and the clock of this machine shows {now_text}: compare `date` with another machine's \
         and set the clock if it is wrong; if it is right, `swarm info` here says what to do"
    );
    if now < valid.from {
        return Some(format!("the certificate of this node is not valid before {from}, {compare}"));
    }
    if now > valid.until {
        return Some(format!("the certificate of this node expired at {until}, {compare}"));
    }
    valid.is_renewal_overdue(now).then(|| {
        format!(
            "the certificate of this node expires at {until} and could not be renewed: restore \
             its connection to a manager before then (`certificate not renewed` in the daemon's \
             log gives the reason; run `swarm unlock` on a locked manager), or it must join \
             again"
        )
    })
}

/// Returns the alarm for an even number of managers, which tolerates no more failures than one manager fewer, but needs
/// one more for a quorum.
fn even_managers(state: &State) -> Option<Alarm> {
    let wanted = state.nodes.values().filter(|node| node.spec.role == Role::Manager).count();
    let is_even = wanted > 0 && wanted.is_multiple_of(2);
    is_even.then(|| Alarm {
        name: AlarmName::EvenManagers,
        subject: String::new(),
        text: format!(
            "{wanted} managers tolerate the loss of {}, the same fault tolerance as with {}; \
             promote one more or demote one",
            (wanted - 1) / 2,
            wanted - 1
        ),
    })
}

/// The alarm for a rotation of the root certificate that waits for nodes which do not trust the new root yet.
fn rotation(state: &State) -> Option<Alarm> {
    let trust = &state.cluster.as_ref()?.trust;
    trust.rotation.as_ref()?;
    let waits: Vec<&Node> =
        state.nodes.values().map(Arc::as_ref).filter(|it| it.trust < trust.generation).collect();
    waits.first()?;
    let lost = waits.iter().find(|it| it.status.reachability != Reachability::Reachable);
    let removal = lost.map(|it| {
        let command = removal_command(it, &it.id.to_string());
        format!("; if {} is permanently lost, run `{command}`", name_of(it))
    });
    let name = |node: &&Node| match node.status.reachability {
        Reachability::Reachable => format!("{} (ready)", name_of(node)),
        Reachability::Unreachable | Reachability::Unknown => format!("{} (down)", name_of(node)),
    };
    let mut names: Vec<String> = waits.iter().take(MAX_LISTED_NODES).map(name).collect();
    if let Some(more) = waits.len().checked_sub(MAX_LISTED_NODES).filter(|more| *more > 0) {
        names.push(format!("{more} more"));
    }
    let text = format!(
        "the root certificate rotation waits until these nodes trust the new root: {}; start \
         the nodes that are down; on a node that is ready, look for `certificate not renewed` in \
         the daemon's log, or upgrade its release{}",
        names.join(", "),
        removal.unwrap_or_default()
    );
    Some(Alarm { name: AlarmName::RotationStuck, subject: String::new(), text })
}
