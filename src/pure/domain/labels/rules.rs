//! The rules of each label family. No `match` here has a wildcard arm, so a new family must be added to every rule.

use super::{LabelFamily, LabelTarget};
use crate::ServiceSpec;
use crate::access::swarm_api;
use crate::cluster::ClusterSpec;
use crate::container::hook::Hooks;
use crate::container::probe::Probes;
use crate::network::endpoint::{BalanceAlgorithm, vip_port_mappings};
use crate::network::not_ready_names;
use crate::network::rule::rules_from_labels;
use crate::network::traffic::TrafficSettings;
use crate::service::disruption::DisruptionBudget;
use crate::service::job::JobSchedule;
use crate::service::placement::labels::{PlacementLabels, PlacementStrategy};
use crate::service::placement::spread::SpreadConstraint;
use crate::service::stateful::ReplicaOrderingPolicy;
use crate::volume::failover::FailoverPolicy;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelPermission {
    /// Every account that may deploy the object may set the label. Only admins can change the cluster's labels.
    Deployer,
    Operator,
    Admin,
    /// The cluster sets the label itself.
    System,
}

#[derive(Clone, Copy, Debug)]
pub enum TaskReplacementOnLabelChange {
    /// Changing the label does not replace running tasks.
    Never,
    /// A task is replaced if the function reports a difference between the task's spec and the service's current spec.
    IfDifferent(fn(&ServiceSpec, &ServiceSpec) -> bool),
    /// Changing the label replaces tasks by incrementing the service's `ForceUpdate` counter, if the function reports a
    /// difference between the old and the new spec.
    ///
    /// This is for labels that earlier releases changed without replacing tasks: with `IfDifferent`, upgrading the
    /// managers would restart those tasks.
    ForcedOnUpdate(fn(&ServiceSpec, &ServiceSpec) -> bool),
}

impl LabelFamily {
    /// The kinds of objects on which the labels have an effect.
    pub const fn targets(self) -> &'static [LabelTarget] {
        match self {
            Self::Api | Self::Placement => &[LabelTarget::Service, LabelTarget::Cluster],
            Self::Data => &[LabelTarget::Service, LabelTarget::Volume],
            Self::Backup | Self::SnapshotOf | Self::Writable => &[LabelTarget::Volume],
            Self::Container | Self::NonRoot | Self::Devices | Self::SecretVariables => {
                &[LabelTarget::Container]
            }
            Self::Builder | Self::ImageStore | Self::Relay | Self::Ssh | Self::Taint => {
                &[LabelTarget::Node]
            }
            Self::Rebalance => &[LabelTarget::Cluster],
            Self::Acme | Self::Certificate => &[LabelTarget::Secret],
            Self::Shared => &[
                LabelTarget::Service,
                LabelTarget::Network,
                LabelTarget::Secret,
                LabelTarget::Config,
            ],
            Self::Balance
            | Self::DataGroup
            | Self::DataUnmounted
            | Self::Disruption
            | Self::Dns
            | Self::Failover
            | Self::Front
            | Self::Hook
            | Self::NetworkRules
            | Self::Once
            | Self::OneOff
            | Self::PlacementPrefer
            | Self::PlacementSkew
            | Self::Ports
            | Self::Priority
            | Self::Probe
            | Self::Route
            | Self::Schedule
            | Self::Spread
            | Self::Stateful
            | Self::Stopped
            | Self::Timeout
            | Self::Tolerate
            | Self::Traffic => &[LabelTarget::Service],
        }
    }

    /// The role that is required to set the labels of this label family (the labels with a common prefix).
    /// `access::deploy` also restricts some values.
    pub const fn permission(self) -> LabelPermission {
        match self {
            Self::ImageStore | Self::Relay | Self::Taint => LabelPermission::Operator,
            Self::Api
            | Self::Builder
            | Self::Backup
            | Self::Certificate
            | Self::Priority
            | Self::Rebalance
            | Self::Shared
            | Self::Ssh
            | Self::Tolerate => LabelPermission::Admin,
            Self::Acme
            | Self::Container
            | Self::Front
            | Self::OneOff
            | Self::Devices
            | Self::SecretVariables
            | Self::SnapshotOf => LabelPermission::System,
            Self::Balance
            | Self::Data
            | Self::DataGroup
            | Self::DataUnmounted
            | Self::Disruption
            | Self::Dns
            | Self::Failover
            | Self::Hook
            | Self::NetworkRules
            | Self::NonRoot
            | Self::Once
            | Self::Placement
            | Self::PlacementPrefer
            | Self::PlacementSkew
            | Self::Ports
            | Self::Probe
            | Self::Route
            | Self::Schedule
            | Self::Spread
            | Self::Stateful
            | Self::Stopped
            | Self::Timeout
            | Self::Traffic
            | Self::Writable => LabelPermission::Deployer,
        }
    }

    /// Validates a service's labels that belong to this label family (the labels with a common prefix).
    pub fn validate_service(self, spec: &ServiceSpec) -> Result<(), String> {
        match self {
            Self::Api => spec.check_api(),
            Self::Balance => BalanceAlgorithm::validate(&spec.labels),
            Self::Disruption => DisruptionBudget::of(spec).map(drop),
            Self::Dns => not_ready_names::validate(spec),
            Self::Failover => FailoverPolicy::of(spec).map(drop),
            Self::Hook => Hooks::of(spec).map(drop),
            Self::NetworkRules => rules_from_labels(&spec.labels).map(drop),
            Self::Once => spec.check_once(),
            Self::OneOff => spec.check_no_one_off_labels(),
            Self::Placement | Self::PlacementPrefer | Self::PlacementSkew | Self::Priority => {
                PlacementLabels::of(spec).map(drop)
            }
            Self::Ports => vip_port_mappings(&spec.labels).map(drop),
            Self::Probe => Probes::of(spec).map(drop),
            Self::Schedule => JobSchedule::validate(spec),
            Self::Spread => SpreadConstraint::all_of(spec).map(drop),
            Self::Stateful => ReplicaOrderingPolicy::of(spec).map(drop),
            Self::Timeout => spec.time_limit().map(drop),
            Self::Traffic => TrafficSettings::validate(spec),
            // `app::admit` validates these labels, because it must accept invalid values that the service already has.
            Self::Data | Self::DataUnmounted | Self::Route => Ok(()),
            // Every value is accepted.
            Self::DataGroup | Self::Shared | Self::Stopped | Self::Tolerate => Ok(()),
            // These are not for users to set on a service.
            Self::Acme
            | Self::Backup
            | Self::Certificate
            | Self::Container
            | Self::Front
            | Self::ImageStore
            | Self::NonRoot
            | Self::Rebalance
            | Self::Builder
            | Self::Relay
            | Self::Devices
            | Self::SecretVariables
            | Self::SnapshotOf
            | Self::Ssh
            | Self::Taint
            | Self::Writable => Ok(()),
        }
    }

    /// Validates the cluster's labels that belong to this label family (the labels with a common prefix).
    pub fn validate_cluster(self, spec: &ClusterSpec) -> Result<(), String> {
        match self {
            Self::Api => swarm_api::check_label(&spec.labels),
            Self::Placement | Self::Rebalance => PlacementStrategy::check_cluster(spec),
            Self::Acme
            | Self::Backup
            | Self::Balance
            | Self::Certificate
            | Self::Container
            | Self::Data
            | Self::DataGroup
            | Self::DataUnmounted
            | Self::Disruption
            | Self::Dns
            | Self::Failover
            | Self::Front
            | Self::Hook
            | Self::ImageStore
            | Self::NetworkRules
            | Self::NonRoot
            | Self::Once
            | Self::OneOff
            | Self::PlacementPrefer
            | Self::PlacementSkew
            | Self::Ports
            | Self::Priority
            | Self::Probe
            | Self::Builder
            | Self::Relay
            | Self::Route
            | Self::Schedule
            | Self::Devices
            | Self::SecretVariables
            | Self::Shared
            | Self::SnapshotOf
            | Self::Spread
            | Self::Ssh
            | Self::Stateful
            | Self::Stopped
            | Self::Taint
            | Self::Timeout
            | Self::Tolerate
            | Self::Traffic
            | Self::Writable => Ok(()),
        }
    }

    /// Whether changing a service's labels in this label family (the labels with a common prefix) replaces the service's
    /// tasks. Replacement is needed for labels that nodes read from the version of the spec with which the task was
    /// created.
    pub const fn task_replacement(self) -> TaskReplacementOnLabelChange {
        match self {
            Self::Api => TaskReplacementOnLabelChange::ForcedOnUpdate(|one, other| {
                one.api_role() != other.api_role()
                    || one.accepts_node_socket() != other.accepts_node_socket()
                        && one.task_template == other.task_template
            }),
            Self::Hook => {
                TaskReplacementOnLabelChange::IfDifferent(|one, other| !Hooks::are_same(one, other))
            }
            Self::Once => TaskReplacementOnLabelChange::IfDifferent(|one, other| {
                one.is_once() != other.is_once()
            }),
            Self::Probe => TaskReplacementOnLabelChange::IfDifferent(|one, other| {
                !Probes::are_same(one, other)
            }),
            Self::Acme
            | Self::Backup
            | Self::Balance
            | Self::Certificate
            | Self::Container
            | Self::Data
            | Self::DataGroup
            | Self::DataUnmounted
            | Self::Disruption
            | Self::Dns
            | Self::Failover
            | Self::Front
            | Self::ImageStore
            | Self::NetworkRules
            | Self::NonRoot
            | Self::OneOff
            | Self::Placement
            | Self::PlacementPrefer
            | Self::PlacementSkew
            | Self::Ports
            | Self::Priority
            | Self::Rebalance
            | Self::Builder
            | Self::Relay
            | Self::Route
            | Self::Schedule
            | Self::Devices
            | Self::SecretVariables
            | Self::Shared
            | Self::SnapshotOf
            | Self::Spread
            | Self::Ssh
            | Self::Stateful
            | Self::Stopped
            | Self::Taint
            | Self::Timeout
            | Self::Tolerate
            | Self::Traffic
            | Self::Writable => TaskReplacementOnLabelChange::Never,
        }
    }
}
