//! Parses a stack file, and collects its syntax errors in the diagnostics.

use swarm_yaml::ParsedYamlFile;

use super::diagnostics::Diagnostics;
use super::tree::YamlNode;

/// Returns all documents of a file; none if it cannot be parsed.
pub(super) fn parse(text: &str, file: usize, log: &Diagnostics) -> Vec<YamlNode> {
    let ParsedYamlFile { documents, errors } = swarm_yaml::parse(text, file);
    errors.into_iter().for_each(|(position, message)| log.error(position, message));
    documents
}
