//! The storage system behind the tests' CSI plugins. It records every call that breaks the order which the CSI
//! specification requires, or that attaches a volume to more nodes than its access mode allows.

use std::collections::{BTreeMap, BTreeSet};

/// A CSI call about a volume on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeCall {
    Attach,
    Stage,
    Publish,
    Unpublish,
    Unstage,
    Detach,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Attached,
    Staged,
    Published,
}

#[derive(Debug, Default)]
pub(crate) struct StoredVolume {
    pub(crate) is_multi_node: bool,
    pub(crate) nodes: BTreeMap<String, Phase>,
}

#[derive(Debug, Default)]
pub(crate) struct CsiStorage {
    pub(crate) volumes: BTreeMap<String, StoredVolume>,
    pub(crate) snapshots: BTreeSet<String>,
    /// The nodes that the cluster cannot reach. A volume may be detached from them while it is mounted.
    pub(crate) lost_nodes: BTreeSet<String>,
    pub(crate) violations: Vec<String>,
}

impl CsiStorage {
    pub(crate) fn delete(&mut self, id: &str) {
        if self.volumes.remove(id).is_some_and(|it| !it.nodes.is_empty()) {
            self.violations.push(format!("{id} is deleted while it is attached"));
        }
    }

    pub(crate) fn call(&mut self, call: NodeCall, id: &str, node: &str) {
        let is_undo = matches!(call, NodeCall::Unpublish | NodeCall::Unstage | NodeCall::Detach);
        let Some(volume) = self.volumes.get_mut(id) else {
            return self
                .violations
                .extend((!is_undo).then(|| format!("{call:?} of the unknown volume {id}")));
        };
        let phase = volume.nodes.get(node).copied();
        let is_alone = volume.nodes.keys().all(|it| it == node);
        let (is_allowed, next) = match call {
            NodeCall::Attach => {
                (is_alone || volume.is_multi_node, phase.max(Some(Phase::Attached)))
            }
            NodeCall::Stage => (phase.is_some(), phase.max(Some(Phase::Staged))),
            NodeCall::Publish => (phase >= Some(Phase::Staged), Some(Phase::Published)),
            NodeCall::Unpublish => (true, phase.min(Some(Phase::Staged))),
            NodeCall::Unstage => (phase < Some(Phase::Published), phase.min(Some(Phase::Attached))),
            NodeCall::Detach => {
                (phase < Some(Phase::Staged) || self.lost_nodes.contains(node), None)
            }
        };
        if !is_allowed {
            self.violations
                .push(format!("{call:?} of {id} on {node}, while it is {:?}", volume.nodes));
        }
        match next {
            Some(next) => volume.nodes.insert(node.to_owned(), next),
            None => volume.nodes.remove(node),
        };
    }
}
