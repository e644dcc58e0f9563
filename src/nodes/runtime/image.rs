//! The engine's images, as the agent sees them.

use std::collections::BTreeMap;

use swarm_domain::TaskId;

/// The image IDs of running tasks and of image names, according to the engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineImageIds {
    /// The ids of the images that the containers of tasks run.
    pub running: BTreeMap<TaskId, String>,
    /// The image ID that each image name currently refers to in the engine. Names for which the engine has no image are
    /// left out.
    pub named: BTreeMap<String, String>,
}
