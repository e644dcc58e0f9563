//! The YAML tree of a stack file. An item of a Compose service's `volumes` is annotated with its source, if the file gave that
//! as a relative path.

use super::RelativePath;
pub(crate) use swarm_yaml::YamlMergeMode;

pub(crate) type YamlNode = swarm_yaml::YamlNode<RelativePath>;
pub(crate) type YamlValue = swarm_yaml::YamlValue<RelativePath>;
pub(crate) type Map = swarm_yaml::Map<RelativePath>;
pub(crate) type MappingEntry = swarm_yaml::MappingEntry<RelativePath>;
