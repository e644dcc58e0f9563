//! Makes the relative paths in a Compose file absolute, and records which sources of bind mounts were relative.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf, is_separator};

use swarm_values::local_path::{HOME_VARIABLE, PathSyntax};

use super::mounts::short_source;
use super::project::normalize_path;
use crate::diagnostics::SourcePosition;
use crate::tree::{YamlMergeMode, YamlNode, YamlValue};
use crate::{ClientEnvironment, RelativePath};

/// Resolves the relative paths of one Compose file.
pub(super) struct PathResolver<'a> {
    pub(super) outside: &'a ClientEnvironment<'a>,
    pub(super) dir: &'a Path,
    /// The directory of the stack's first Compose file.
    pub(super) project_dir: &'a Path,
}

impl PathResolver<'_> {
    /// Returns the positions of the mounts whose sources begin with `$PWD`, in a file whose variables are not replaced
    /// yet. Such a source counts as a relative path, because it names a file of the client and not of a node.
    pub(super) fn mounts_below_pwd(&self, file: &YamlNode) -> BTreeSet<SourcePosition> {
        let is_below_pwd = |mount: &&YamlNode| {
            let source = mount.text().or_else(|| mount.get("source")?.text()).unwrap_or_default();
            let prefixes = ["${PWD}", "${PWD:", "${PWD-", "${PWD?", "$PWD/", "$PWD:"];
            (source == "$PWD" || prefixes.iter().any(|prefix| source.starts_with(prefix)))
                && (self.outside.variable)("PWD").is_some_and(|it| !it.is_empty())
        };
        let services = file.get("services").and_then(YamlNode::map).into_iter().flatten();
        let mounts = services.flat_map(|(_, member)| member.node.items("volumes"));
        mounts.filter(is_below_pwd).map(|mount| mount.position).collect()
    }

    /// Makes the relative paths in a file absolute. `below_pwd` is the result of [`Self::mounts_below_pwd`].
    pub(super) fn resolve(&self, file: &mut YamlNode, below_pwd: &BTreeSet<SourcePosition>) {
        for section in ["secrets", "configs"] {
            let objects = file.get_mut(section).and_then(YamlNode::map_mut).into_iter().flatten();
            for (_, member) in objects {
                self.resolve_path(member.node.get_mut("file"));
            }
        }
        let services = file.get_mut("services").and_then(YamlNode::map_mut).into_iter().flatten();
        for (_, member) in services {
            for item in items(&mut member.node, "env_file") {
                if item.map().is_some() {
                    self.resolve_path(item.get_mut("path"));
                } else {
                    self.resolve_path(Some(item));
                }
            }
            for item in items(&mut member.node, "volumes") {
                self.resolve_mount(item, below_pwd);
            }
        }
    }

    /// Makes the source of a bind mount absolute. A source in the home directory does not count as a relative path, so
    /// that `~/.ssh` never leaves the client.
    fn resolve_mount(&self, mount: &mut YamlNode, below_pwd: &BTreeSet<SourcePosition>) {
        let is_below_pwd = below_pwd.contains(&mount.position);
        let source = match mount.text() {
            Some(text) => short_source(text),
            None if mount.get("type").and_then(YamlNode::text) == Some("bind") => {
                mount.get("source").and_then(YamlNode::text)
            }
            None => None,
        };
        let Some(source) = source.filter(|it| !it.is_empty()).map(str::to_owned) else { return };
        let local = self.absolute(&source);
        let is_relative = match &mut mount.value {
            // On Windows, such a path can only be one of the node, and must not get a drive.
            _ if PathSyntax::NATIVE == PathSyntax::Windows && source.starts_with('/') => false,
            YamlValue::Text { text, .. }
                if is_below_pwd && PathSyntax::NATIVE.is_windows_path(&source) =>
            {
                text.replace_range(..source.len(), &local.display().to_string());
                true
            }
            YamlValue::Text { text, .. } if source.starts_with(['.', '~']) => {
                text.replace_range(..source.len(), &local.display().to_string());
                source.starts_with('.')
            }
            YamlValue::Text { .. } => is_below_pwd && source.starts_with('/'),
            _ => {
                self.resolve_path(mount.get_mut("source"));
                is_below_pwd || !(source.starts_with('~') || Path::new(&source).has_root())
            }
        };
        if is_relative {
            mount.annotation = Some(Box::new(RelativePath::new(local, self.project_dir)));
        }
    }

    fn resolve_path(&self, node: Option<&mut YamlNode>) {
        if let Some(node) = node
            && let YamlValue::Text { text, .. } = &mut node.value
            && !text.is_empty()
        {
            *text = self.absolute(text).display().to_string();
        }
    }

    /// Makes a path absolute, relative to the file's directory, or to the user's home directory if the path begins
    /// with `~`.
    pub(super) fn absolute(&self, text: &str) -> PathBuf {
        let home =
            text.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with(is_separator));
        match (home, (self.outside.variable)(HOME_VARIABLE)) {
            (Some(rest), Some(home)) => {
                normalize_path(Path::new(&home), Path::new(rest.trim_start_matches(is_separator)))
            }
            _ => normalize_path(self.dir, Path::new(text)),
        }
    }
}

/// Returns the items of the list under the key `name`.
fn items<'a>(node: &'a mut YamlNode, name: &str) -> &'a mut [YamlNode] {
    match node.get_mut(name) {
        Some(YamlNode {
            value: YamlValue::List(list),
            merge_mode: YamlMergeMode::Merge | YamlMergeMode::Override,
            ..
        }) => list,
        _ => &mut [],
    }
}
