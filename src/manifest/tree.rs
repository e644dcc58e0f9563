//! The YAML tree of a stack file. An item of a Compose service's `volumes` is annotated with its source, if the file gave that
//! as a relative path.

use super::RelativePath;
use crate::yaml;
pub(crate) use crate::yaml::YamlMergeMode;

pub(crate) type YamlNode = yaml::YamlNode<RelativePath>;
pub(crate) type YamlValue = yaml::YamlValue<RelativePath>;
pub(crate) type Map = yaml::Map<RelativePath>;
pub(crate) type MappingEntry = yaml::MappingEntry<RelativePath>;
