//! The conditions of `depends_on`, and the label in which a service's spec keeps them.

use std::collections::BTreeMap;

use swarm_domain::ServiceSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::DEPENDS_ON;
use swarm_domain::stack::labels::LABEL_DEPENDENCY_CONDITIONS;

/// The state that a service must reach before the services that depend on it are deployed (`condition` in `depends_on`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DependencyCondition {
    /// The service that is depended on only has to be created.
    #[default]
    Started,
    /// The service's tasks run, and are healthy where they have a health check.
    Healthy,
    /// The service's tasks have completed successfully.
    Completed,
}

impl DependencyCondition {
    /// Returns the condition as a Compose file and the label spell it.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Started => "service_started",
            Self::Healthy => "service_healthy",
            Self::Completed => "service_completed_successfully",
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        [Self::Started, Self::Healthy, Self::Completed].into_iter().find(|it| it.as_str() == text)
    }

    /// Stores in a spec's labels the full names of the services that it depends on, and their conditions.
    pub fn write_labels(spec: &mut ServiceSpec, dependencies: &[(String, Self)]) {
        if dependencies.is_empty() {
            return;
        }
        let names: Vec<_> = dependencies.iter().map(|(name, _)| name.as_str()).collect();
        let conditions: Vec<_> =
            dependencies.iter().map(|(name, it)| format!("{name}={}", it.as_str())).collect();
        spec.labels.insert(DEPENDS_ON.to_owned(), names.join(" "));
        spec.labels.insert(LABEL_DEPENDENCY_CONDITIONS.to_owned(), conditions.join(" "));
    }

    /// Returns the conditions that a spec has stored, by the full name of the service that must meet them.
    pub fn read_label(spec: &ServiceSpec) -> BTreeMap<&str, Self> {
        let label = spec.labels.get(LABEL_DEPENDENCY_CONDITIONS);
        let entries = label.into_iter().flat_map(|it| it.split_whitespace());
        let entries = entries.filter_map(|it| it.split_once('='));
        entries.filter_map(|(name, text)| Some((name, Self::parse(text)?))).collect_map()
    }
}
