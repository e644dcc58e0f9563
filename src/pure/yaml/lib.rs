//! The YAML parser for all files that swarm reads, its syntax tree, and edits that keep a file's formatting.
//!
//! The crate is pure. Every node has its source position, and scalars stay text until their reader knows the type. Nesting
//! and the expansion of aliases are limited, because the files are not trusted. The parser is `saphyr-parser`, because it
//! reports source positions.

mod parse;
mod reindent;
mod rewrite;
mod tree;

pub use parse::{ParsedYamlFile, parse};
pub use rewrite::rewrite;
pub use tree::{Map, MappingEntry, SourcePosition, YamlMergeMode, YamlNode, YamlValue};
