//! What a user can do about a reason for which the scheduler rejects a node.

use std::collections::BTreeSet;

use swarm_domain::labels::SPREAD;
use swarm_domain::service::placement::labels::{PlacementLabels, SKEW, TOLERATE};
use swarm_domain::service::placement::{Constraint, SpreadLabelKey, spread_key};
use swarm_domain::text::shell;
use swarm_domain::{Node, NodeId, Service, ServiceSpec};

use super::filter::NodeRejectionReason;
use super::fit::ResourceKind;
use crate::State;

/// A step that removes one reason for which a node is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementRemedy {
    /// An update of the service with these flags.
    UpdateService(String),
    /// An update of the node with these flags.
    UpdateNode(String),
    /// Another step, in words.
    Other(String),
}

/// A node that takes no further task of a service.
#[derive(Clone, Copy, Debug)]
pub struct RejectedNode<'a> {
    pub state: &'a State,
    pub service: &'a Service,
    pub spec: &'a ServiceSpec,
    pub node: &'a Node,
}

impl RejectedNode<'_> {
    /// Suggests how to remove a reason.
    pub fn remedy(&self, reason: &NodeRejectionReason<'_>) -> Option<PlacementRemedy> {
        use NodeRejectionReason as Reason;
        use PlacementRemedy::{Other, UpdateNode, UpdateService};
        let host = self.node.title();
        Some(match reason {
            Reason::Unknown | Reason::Down | Reason::Disconnected => {
                Other(format!("start {host} and its swarm daemon"))
            }
            Reason::Unavailable(_) => UpdateNode("--availability active".to_owned()),
            Reason::Insufficient(lack) => match lack.kind {
                ResourceKind::Cpus => UpdateService("--reserve-cpu CPUS".to_owned()),
                ResourceKind::Memory => UpdateService("--reserve-memory SIZE".to_owned()),
                ResourceKind::Generic(_) => return None,
            },
            Reason::Constraint(constraint) => self.for_constraint(constraint),
            Reason::InvalidConstraint(text) => {
                UpdateService(shell::join(["--constraint-rm", text]))
            }
            Reason::AffinityUnmet(name, _) => Other(self.for_affinity(name)),
            Reason::AntiAffinityUnmet(other) => {
                self.without_constraints(|it| it.service_affinity() == Some((other, false)))
            }
            Reason::Taint(_) => self.for_taints(),
            Reason::Skew(skew) => {
                let unplaced = self.replicas().saturating_sub(self.placements().count() as u64);
                UpdateService(label_flag(SKEW, &(skew + unplaced.max(1)).to_string()))
            }
            Reason::MissingSpreadLabel(constraint) => match spread_key(&constraint.key)? {
                SpreadLabelKey::Node(name) => UpdateNode(label_flag(name, "VALUE")),
                SpreadLabelKey::Engine(name) => {
                    Other(format!("give the engine of {host} the label {name}"))
                }
            },
            Reason::Spread(constraint) => Other(format!(
                "add capacity on nodes with another value of {}, or relax {constraint} in the label {SPREAD}",
                constraint.key
            )),
            Reason::Replicas(most) => {
                let nodes = BTreeSet::from_iter(self.placements()).len().max(1);
                let enough = self.replicas().div_ceil(nodes as u64).max(most + 1);
                UpdateService(format!("--replicas-max-per-node {enough}"))
            }
            Reason::Port(_, port) => Other(format!(
                "publish a port other than {port}, or change the other service's port"
            )),
            Reason::DevicesMissing(_) => Other(MISSING_DEVICES.to_owned()),
            Reason::DevicesInUse(_) => Other(format!(
                "stop a task that holds a device; `swarm node inspect --pretty {}` lists them",
                self.state.node_reference(self.node)
            )),
            Reason::Platform(_) => {
                Other("build the image for these nodes' platform, too".to_owned())
            }
            Reason::Encryption => {
                Other(format!("see why {host} has no key in the log of its daemon"))
            }
            Reason::NetworkTaskLimit | Reason::TaskLimit => Other("add a node".to_owned()),
            Reason::Degraded(_) | Reason::AntiAffinityOfOther(_) => return None,
        })
    }

    /// Returns a remedy as a line of its own.
    pub fn line(&self, remedy: &PlacementRemedy) -> String {
        match remedy {
            PlacementRemedy::UpdateService(flags) => {
                format!("swarm service update {flags} {}", self.service.name)
            }
            PlacementRemedy::UpdateNode(flags) => {
                format!("swarm node update {flags} {}", self.state.node_reference(self.node))
            }
            PlacementRemedy::Other(text) => text.clone(),
        }
    }

    /// Returns remedies as a part of a sentence. The service gets a single update, which comes last: that command waits for
    /// the tasks, and fails while another reason remains.
    pub fn steps(&self, remedies: &[PlacementRemedy]) -> String {
        let (mut steps, mut of_node, mut of_service) = (Vec::new(), Vec::new(), Vec::new());
        for remedy in remedies {
            let (list, text) = match remedy {
                PlacementRemedy::UpdateService(flags) => (&mut of_service, flags),
                PlacementRemedy::UpdateNode(flags) => (&mut of_node, flags),
                PlacementRemedy::Other(text) => (&mut steps, text),
            };
            if !list.contains(text) {
                list.push(text.clone());
            }
        }
        let updates = [
            (!of_node.is_empty()).then(|| PlacementRemedy::UpdateNode(of_node.join(" "))),
            (!of_service.is_empty()).then(|| PlacementRemedy::UpdateService(of_service.join(" "))),
        ];
        steps.extend(updates.iter().flatten().map(|it| format!("`{}`", self.line(it))));
        steps.join(" and ")
    }

    fn for_constraint(&self, constraint: &Constraint) -> PlacementRemedy {
        // A new value for a label that the node has would evict the tasks that need the old one.
        let is_new = |(name, _): &(&str, &str)| !self.node.spec.labels.contains_key(*name);
        match constraint.wanted_label().filter(is_new) {
            Some((name, value)) => PlacementRemedy::UpdateNode(label_flag(name, value)),
            None => self.without_constraints(|it| it == constraint),
        }
    }

    /// `--constraint-rm` compares texts, so the flags repeat the spelling of the spec.
    fn without_constraints(&self, is_meant: impl Fn(&Constraint) -> bool) -> PlacementRemedy {
        let all = self.spec.task_template.placement.iter().flat_map(|it| &it.constraints);
        let meant = all.filter(|text| Constraint::parse(text).is_ok_and(|it| is_meant(&it)));
        PlacementRemedy::UpdateService(shell::join(
            meant.flat_map(|text| ["--constraint-rm", text.as_str()]),
        ))
    }

    fn for_affinity(&self, name: &str) -> String {
        let targets = self.state.affinity_targets(self.spec, name);
        let Some(other) = targets.first().and_then(|id| self.state.service(*id)) else {
            return format!("create the service {name}, or correct its name");
        };
        let name = &other.name;
        match self.state.current_spec(other).and_then(|it| it.replicas()) {
            Some(_) => format!(
                "`swarm service scale {name}=N`, or allow {name} to run on the rejected nodes"
            ),
            None => format!("allow {name} to run on the rejected nodes"),
        }
    }

    /// One label lists all tolerations, so its new value repeats the present ones.
    fn for_taints(&self) -> PlacementRemedy {
        let present = PlacementLabels::of(self.spec).unwrap_or_default().tolerate;
        let all: BTreeSet<_> =
            present.iter().map(String::as_str).chain(self.node.spec.taints()).collect();
        PlacementRemedy::UpdateService(label_flag(TOLERATE, &Vec::from_iter(all).join(",")))
    }

    fn replicas(&self) -> u64 {
        self.service.replicas(self.spec).unwrap_or_default()
    }

    /// The node of each live task of the service that has one.
    fn placements(&self) -> impl Iterator<Item = NodeId> {
        self.state.tasks_of(self.service.id).filter(|it| it.is_live()).filter_map(|it| it.node)
    }
}

const MISSING_DEVICES: &str =
    "describe the device in a CDI spec file, on a node whose Docker Engine has CDI enabled";

fn label_flag(name: &str, value: &str) -> String {
    format!("--label-add {}", shell::quote(&format!("{name}={value}")))
}
