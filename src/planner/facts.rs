//! Facts about a version of a spec that the planner needs, computed once per pass.

use std::sync::Arc;

use crate::domain::service::VersionNumber;
use crate::domain::versions::Likeness;
use crate::domain::volume_mount::TiedSource;
use crate::domain::{ServiceSpec, SpecVersion};
use crate::state::View;
use crate::state::filter::Demand;

/// The facts about a version of a spec that the planner needs.
#[derive(Debug)]
pub(super) struct VersionFacts {
    pub(super) number: VersionNumber,
    /// How the version differs from the current one.
    pub(super) likeness: Likeness,
    /// What the version asks of its nodes.
    pub(super) demand: Demand,
    /// How its named volumes tie a task to a node, without those that do not.
    pub(super) ties: Vec<TiedSource>,
}

impl VersionFacts {
    pub(super) fn new(view: &View, version: &SpecVersion, current: &Arc<ServiceSpec>) -> Self {
        let spec = &version.spec;
        Self {
            number: version.number,
            likeness: Likeness::between(spec, current),
            demand: Demand::new(view, spec, current),
            ties: spec.tied_sources(&current.labels),
        }
    }
}
