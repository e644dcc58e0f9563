//! The YAML parser for all files that swarm reads, and its syntax tree.

mod parse;
mod reindent;
mod tree;

pub(crate) use parse::{ParsedYamlFile, parse};
pub(crate) use tree::{Map, MappingEntry, SourcePosition, YamlMergeMode, YamlNode, YamlValue};
