//! The ingress nodes: those that serve published ports and the reverse proxy's routes.

use super::ClusterSpec;
use crate::Node;
use crate::service::placement::Constraint;

/// The nodes that meet the cluster's ingress constraints; all nodes if there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngressNodes(Vec<Constraint>);

impl IngressNodes {
    /// Whether an admin has chosen the ingress nodes.
    pub const fn is_restricted(&self) -> bool {
        !self.0.is_empty()
    }

    /// Whether a node serves published ports and routes.
    pub fn contains(&self, node: &Node) -> bool {
        self.0.iter().all(|constraint| constraint.matches(node))
    }
}

impl ClusterSpec {
    /// The nodes that serve published ports and routes.
    pub fn ingress_nodes(&self) -> IngressNodes {
        let texts = self.ingress_constraints.iter().flatten();
        IngressNodes(texts.filter_map(|text| Constraint::parse(text).ok()).collect())
    }

    pub(crate) fn check_ingress_constraints(&self) -> Result<(), String> {
        for text in self.ingress_constraints.iter().flatten() {
            let constraint = Constraint::parse_satisfiable(text).map_err(|it| it.to_string())?;
            if constraint.service_affinity().is_some() {
                return Err(format!(
                    "{text:?}: ingress nodes cannot depend on services; use a label, such as node.labels.ingress==true"
                ));
            }
        }
        Ok(())
    }
}
