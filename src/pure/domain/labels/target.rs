//! The kinds of objects that have labels.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelTarget {
    Service,
    Container,
    /// A volume, or the volume options of a mount.
    Volume,
    Node,
    Cluster,
    Network,
    Secret,
    Config,
}

impl LabelTarget {
    /// The name of the kind of labelled object, such as service or node, for use in messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Container => "container",
            Self::Volume => "volume",
            Self::Node => "node",
            Self::Cluster => "cluster",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}
