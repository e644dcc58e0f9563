//! What has become of a relative path, as plans and deployments show it.

use serde::Serialize;

/// What a deployment makes of one relative path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RelativePathOutcome {
    /// The path from the directory of the first Compose file, such as `./site`.
    pub(crate) path: String,
    pub(crate) becomes: RelativePathOutcomeKind,
    /// The name of the object, or the path on the nodes. Later versions of a secret or config add a suffix to the name.
    pub(crate) name: String,
    pub(crate) notes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RelativePathOutcomeKind {
    Config,
    Secret,
    Image,
    Volume,
    HostPath,
}

impl RelativePathOutcome {
    /// Returns the path and what it becomes, such as `./data → volume shop_data-1f0e3dad`.
    pub(crate) fn summary(&self) -> String {
        let kind = match self.becomes {
            RelativePathOutcomeKind::Config => "config",
            RelativePathOutcomeKind::Secret => "secret",
            RelativePathOutcomeKind::Image => "image",
            RelativePathOutcomeKind::Volume => "volume",
            RelativePathOutcomeKind::HostPath => "host path",
        };
        let name = self.name.split("@sha256:").next().unwrap_or_default();
        format!("{} → {kind} {name}", self.path)
    }
}
