//! The auxiliary containers of a task: init containers and sidecars.
//!
//! All containers of a task share its network, volumes and lifecycle, as in a Kubernetes pod or a Nomad group.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ContainerSpec;
use super::resources::ResourceRequirements;
use crate::service::{ServiceSpec, TaskTemplate};

/// The container label that holds the name of an init container or sidecar. The task's main container does not have this
/// label.
pub const LABEL_CONTAINER: &str = crate::labels::CONTAINER;

/// An init container or sidecar of a task.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuxiliarySpec {
    /// The container's name within the task, such as `migrate` or `logs`.
    pub name: String,
    /// Whether the container is an init container or a sidecar.
    pub role: AuxiliaryRole,
    /// The container's spec. It shares the task's networks, published ports, host name and name servers.
    pub container_spec: ContainerSpec,
    /// The container's CPU and memory reservations and limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
}

#[doc(hidden)]
#[deprecated(note = "use `AuxiliarySpec`")]
pub type Companion = AuxiliarySpec;

/// Whether an auxiliary container is an init container or a sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuxiliaryRole {
    /// An init container: runs to completion before the next auxiliary container and the main container start.
    Init,
    /// A sidecar: runs alongside the main container for as long as that runs.
    #[default]
    Beside,
}

/// The engine's name for an auxiliary container, derived from the name of the task's container.
pub fn engine_name(task: &str, auxiliary: &str) -> String {
    format!("{task}.{auxiliary}")
}

#[doc(hidden)]
impl TaskTemplate {
    /// The sum of a resource limit or reservation over the main container and its sidecars; 0 if the main container does
    /// not set it.
    pub fn together(&self, of: impl Fn(&ResourceRequirements) -> i64) -> i64 {
        let sidecars = self.companions.iter().filter(|it| it.role == AuxiliaryRole::Beside);
        let sidecars = sidecars.filter_map(|it| it.resources.as_ref()).map(|it| of(it).max(0));
        match self.resources.as_ref().map_or(0, &of).max(0) {
            0 => 0,
            own => sidecars.fold(own, i64::saturating_add),
        }
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// The maximum time to stop a task: the grace period of the main container, then that of the slowest sidecar.
    pub fn stop_time(&self) -> Duration {
        let auxiliaries = &self.task_template.companions;
        let sidecars = auxiliaries.iter().filter(|it| it.role == AuxiliaryRole::Beside);
        let longest = sidecars.map(|it| {
            it.container_spec
                .stop_grace_period
                .unwrap_or(TaskTemplate::DEFAULT_STOP_GRACE_PERIOD)
                .duration()
        });
        self.stop_grace().duration().saturating_add(longest.max().unwrap_or_default())
    }
}

/// An earlier name of [`AuxiliaryRole`].
#[deprecated(note = "use `AuxiliaryRole`")]
pub type CompanionRole = AuxiliaryRole;
