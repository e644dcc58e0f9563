//! Combines the stack files into one tree: variables, relative paths, `include`, `extends`, `profiles`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use swarm_domain::git_source::MissingInput;

use super::interpolate::{self, InterpolationError, UnsetVariablePolicy};
use super::paths::PathResolver;
use super::variables::{PROFILES_VARIABLE, ProjectVariables, VariableScope};
use super::{build, merge, portable, ports};
use crate::byte_budget::ByteBudget;
use crate::diagnostics::{Diagnostics, SourcePosition, VariableUse};
use crate::fields::YamlMappingReader;
use crate::tree::{Map, YamlNode, YamlValue};
use crate::{ClientEnvironment, StackLoadOptions, decode, network_policy, yaml};

/// The maximum number of files that `include` and `extends` may add.
const MAX_FILES: usize = 200;
/// The maximum length of a chain of `include` or `extends`.
const MAX_CHAIN_LENGTH: usize = 32;
/// The maximum total size of all interpolated strings in all files, in bytes.
const MAX_INTERPOLATED_BYTES: usize = 32 << 20;

/// The base directory for a file's relative paths, and the variables available to the file.
#[derive(Clone)]
struct ComposeFileContext {
    dir: PathBuf,
    variables: VariableScope,
}

struct ComposeProjectReader<'a> {
    outside: &'a ClientEnvironment<'a>,
    log: &'a Diagnostics,
    /// The directory of the first Compose file.
    project_dir: PathBuf,
    /// A cache of the Compose files that services refer to with `extends`, so that each is read only once.
    extended: RefCell<BTreeMap<PathBuf, YamlNode>>,
    /// The variable scope of each file that was read, by its number.
    scopes: RefCell<BTreeMap<usize, VariableScope>>,
    files: Cell<usize>,
    interpolated_bytes: Cell<usize>,
    lookups: ByteBudget,
}

/// Reads all Compose files of a stack and merges them. Also returns the variables that each file sees.
pub(crate) fn load(
    request: &StackLoadOptions,
    outside: &ClientEnvironment<'_>,
    log: &Diagnostics,
) -> (YamlNode, ProjectVariables) {
    let first = request.files.first().map(PathBuf::as_path).unwrap_or_else(|| Path::new("-"));
    let dir = normalize_path(outside.dir, parent_dir(first));
    let reader = ComposeProjectReader {
        outside,
        log,
        project_dir: dir.clone(),
        extended: RefCell::default(),
        scopes: RefCell::default(),
        files: Cell::default(),
        interpolated_bytes: Cell::default(),
        lookups: ByteBudget::of_bytes(MAX_INTERPOLATED_BYTES),
    };
    let first_dir = if request.has_default_files { outside.dir } else { &dir };
    let stored = VariableScope::of_stored(&request.stored_variables);
    let variables = stored.with_project(&request.env_files, &[first_dir, &dir], outside, log);
    let scope = ComposeFileContext { dir, variables };
    let mut root = YamlNode { value: YamlValue::Map(Map::new()), ..YamlNode::default() };
    for path in &request.files {
        merge::merge(&mut root, reader.load_file(path, &scope, 0));
    }
    build::set_default_context(&mut root, &scope.dir.display().to_string());
    let from_environment = || reader.variable(&scope, PROFILES_VARIABLE).unwrap_or_default();
    let profiles = if request.profiles.is_empty() {
        from_environment().split(',').map(|profile| profile.trim().to_owned()).collect()
    } else {
        request.profiles.clone()
    };
    apply_profiles(&mut root, &profiles);
    ports::resolve_ranges(&mut root);
    let variables = ProjectVariables {
        top_level: scope.variables,
        by_file: reader.scopes.take(),
        project_dir: scope.dir,
        used: RefCell::default(),
    };
    (root, variables)
}

/// Removes services that have profiles but no active one, and the secrets and configs that only those services use.
fn apply_profiles(root: &mut YamlNode, profiles: &[String]) {
    let Some(services) = root.get_mut("services").and_then(YamlNode::map_mut) else { return };
    let is_active = |service: &YamlNode| match service.get("profiles") {
        Some(YamlNode { value: YamlValue::List(list), .. }) if !list.is_empty() => {
            let mut texts = list.iter().filter_map(YamlNode::text);
            texts.any(|text| profiles.iter().any(|wanted| wanted == text || wanted == "*"))
        }
        _ => true,
    };
    let all = std::mem::take(services).into_iter();
    let (active, inactive): (Map, Map) = all.partition(|(_, member)| is_active(&member.node));
    let unused = ["secrets", "configs"].map(|kind| {
        let used = used(&active, kind);
        let names = self::used(&inactive, kind).into_iter().filter(|name| !used.contains(name));
        (kind, names.map(str::to_owned).collect::<BTreeSet<String>>())
    });
    *services = active;
    for (kind, names) in unused {
        if let Some(objects) = root.get_mut(kind).and_then(YamlNode::map_mut) {
            objects.retain(|name, _| !names.contains(name));
        }
    }
}

/// The names of the secrets or configs that services use.
fn used<'a>(services: &'a Map, kind: &str) -> BTreeSet<&'a str> {
    let lists = services.values().filter_map(|service| match &service.node.get(kind)?.value {
        YamlValue::List(list) => Some(list),
        _ => None,
    });
    lists.flatten().filter_map(|item| item.text().or_else(|| item.get("source")?.text())).collect()
}

/// Returns the directory of a file; for standard input, the working directory.
fn parent_dir(path: &Path) -> &Path {
    path.parent().unwrap_or_else(|| Path::new(""))
}

/// Makes a path absolute and removes `.` and `..`.
pub(crate) fn normalize_path(dir: &Path, path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in dir.join(path).components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => {
                cleaned.pop();
            }
            _ => cleaned.push(part),
        }
    }
    cleaned
}

impl ComposeProjectReader<'_> {
    fn variable(&self, scope: &ComposeFileContext, name: &str) -> Option<String> {
        scope.variables.get(name, self.outside)
    }

    /// Reads a file with all files that it includes or extends.
    fn load_file(&self, path: &Path, scope: &ComposeFileContext, depth: usize) -> YamlNode {
        let mut file = self.load_unresolved(path, scope);
        let included = file.map_mut().and_then(|map| map.remove("include"));
        let names: Vec<String> = file
            .get("services")
            .and_then(YamlNode::map)
            .map(|services| services.keys().cloned().collect())
            .unwrap_or_default();
        for name in names {
            let is_extended = |service: &YamlNode| service.get("extends").is_some();
            if !file.get("services").and_then(|it| it.get(&name)).is_some_and(is_extended) {
                continue;
            }
            let whole = self.extend(&file, &name, path, scope, &mut Vec::new());
            if let Some(service_node) = file.get_mut("services").and_then(|it| it.get_mut(&name)) {
                *service_node = whole.unwrap_or_default();
            }
        }
        let Some(included) = included else { return file };
        let mut base = YamlNode { value: YamlValue::Map(Map::new()), ..YamlNode::default() };
        let items = match &included.node.value {
            YamlValue::List(list) => list.as_slice(),
            _ => std::slice::from_ref(&included.node),
        };
        for item in items {
            if depth >= MAX_CHAIN_LENGTH {
                self.log.error(item.position, "include cycle: files include each other");
                break;
            }
            self.include(&mut base, item, scope, depth);
        }
        merge::merge(&mut base, file);
        base
    }

    /// Reads the files of an `include` item, which have their own base directory and variables.
    fn include(
        &self,
        base: &mut YamlNode,
        item: &YamlNode,
        scope: &ComposeFileContext,
        depth: usize,
    ) {
        let list = |node: Option<&YamlNode>| -> Vec<PathBuf> {
            let texts = match node {
                Some(YamlNode { value: YamlValue::List(list), .. }) => {
                    list.iter().filter_map(YamlNode::text).collect()
                }
                Some(node) => node.text().into_iter().collect(),
                None => Vec::new(),
            };
            texts
                .into_iter()
                .map(|text: &str| normalize_path(&scope.dir, Path::new(text)))
                .collect()
        };
        let (mut paths, mut directory, mut env_files) = (Some(item), None, None);
        if item.text().is_none() {
            let fields = YamlMappingReader::new(item, "include".to_owned(), self.log);
            paths = fields.get("path");
            (directory, env_files) = (fields.get("project_directory"), fields.get("env_file"));
            fields.ignore_unknown();
        }
        let paths = list(paths);
        let Some(first) = paths.first() else {
            self.log.error(item.position, "include: expected a path");
            return;
        };
        let dir = list(directory).pop().unwrap_or_else(|| parent_dir(first).to_owned());
        let variables =
            scope.variables.with_env_files(&list(env_files), &dir, self.outside, self.log);
        let inner = ComposeFileContext { dir, variables };
        for path in &paths {
            merge::merge(base, self.load_file(path, &inner, depth + 1));
        }
        build::set_default_context(base, &inner.dir.display().to_string());
    }

    /// Merges a service over the service that it extends.
    fn extend(
        &self,
        file: &YamlNode,
        name: &str,
        path: &Path,
        scope: &ComposeFileContext,
        chain: &mut Vec<(PathBuf, String)>,
    ) -> Option<YamlNode> {
        let mut service = file.get("services")?.get(name)?.clone();
        let Some(extends) = service.map_mut().and_then(|map| map.remove("extends")) else {
            return Some(service);
        };
        let position = extends.node.position;
        let link = (path.to_owned(), name.to_owned());
        if chain.contains(&link) || chain.len() >= MAX_CHAIN_LENGTH {
            self.log.error(
                position,
                format!("services.{name}.extends: cycle: services extend each other"),
            );
            return Some(service);
        }
        chain.push(link);
        let (other, base_name) = match extends.node.text() {
            Some(text) => (None, text.to_owned()),
            None => {
                let fields = YamlMappingReader::new(
                    &extends.node,
                    format!("services.{name}.extends"),
                    self.log,
                );
                let given = (fields.text("file"), fields.text("service").unwrap_or_default());
                fields.reject_unknown();
                given
            }
        };
        let base = match &other {
            None => self.extend(file, &base_name, path, scope, chain),
            Some(other) => {
                let path = normalize_path(&scope.dir, Path::new(other));
                let scope =
                    ComposeFileContext { dir: parent_dir(&path).to_owned(), ..scope.clone() };
                let known = self.extended.borrow().get(&path).cloned();
                let file = known.unwrap_or_else(|| self.load_unresolved(&path, &scope));
                self.extended.borrow_mut().insert(path.clone(), file.clone());
                self.extend(&file, &base_name, &path, &scope, chain)
            }
        };
        let Some(mut base) = base else {
            let of = other.map(|file| format!(" in {file}")).unwrap_or_default();
            self.log.error(
                position,
                format!("services.{name}.extends: there is no service `{base_name}`{of}"),
            );
            return Some(service);
        };
        merge::merge(&mut base, service);
        Some(base)
    }

    /// Reads a file and merges its YAML documents, with variables interpolated and paths made absolute. Does not resolve
    /// `include` or `extends`.
    fn load_unresolved(&self, path: &Path, scope: &ComposeFileContext) -> YamlNode {
        let mut whole = YamlNode { value: YamlValue::Map(Map::new()), ..YamlNode::default() };
        let shown = if path == Path::new("-") {
            "standard input".into()
        } else {
            path.display().to_string()
        };
        self.files.set(self.files.get() + 1);
        if self.files.get() > MAX_FILES {
            self.log.error(
                SourcePosition::default(),
                format!("more than {MAX_FILES} files are included or extended"),
            );
            return whole;
        }
        let read = (self.outside.read)(path, decode::MAX_FILE_SIZE);
        let text = match decode::file(read, &shown) {
            Ok(text) => text,
            Err(message) => {
                self.log.error(SourcePosition::default(), message);
                return whole;
            }
        };
        let number = self.log.add_file(&shown, text.clone());
        self.scopes.borrow_mut().insert(number, scope.variables.clone());
        let paths =
            PathResolver { outside: self.outside, dir: &scope.dir, project_dir: &self.project_dir };
        for mut document in yaml::parse(&text, number, self.log) {
            let below_pwd = paths.mounts_below_pwd(&document);
            match &mut document.value {
                YamlValue::Null => continue,
                YamlValue::Map(map) => {
                    let name = map.remove(portable::NAME).filter(|it| it.node.text().is_some());
                    let is_rule =
                        |key: &str| network_policy::FIELDS.iter().any(|(field, _)| *field == key);
                    map.retain(|key, _| !key.starts_with("x-") || is_rule(key));
                    if let Some(name) = name {
                        map.entry("name".to_owned()).or_insert(name);
                    }
                    for (key, member) in map {
                        self.interpolate_tree(&mut member.node, &mut key.clone(), scope);
                    }
                }
                _ => {
                    self.log.error(document.position, "top-level object must be a mapping");
                    continue;
                }
            }
            merge::normalize(&mut document, self.log);
            let absolute = |path: &str| paths.absolute(path).display().to_string();
            build::resolve(&mut document, &absolute, &|name| self.variable(scope, name));
            paths.resolve(&mut document, &below_pwd);
            merge::merge(&mut whole, document);
        }
        whole
    }

    /// Interpolates variables in all strings below a node. `path` is the node's key path, for error messages.
    fn interpolate_tree(&self, node: &mut YamlNode, path: &mut String, scope: &ComposeFileContext) {
        let length = path.len();
        match &mut node.value {
            YamlValue::Null => {}
            YamlValue::List(list) => {
                path.push_str(".[]");
                list.iter_mut().for_each(|node| self.interpolate_tree(node, path, scope));
            }
            YamlValue::Map(map) => {
                for (key, member) in map {
                    path.push('.');
                    path.push_str(key);
                    self.interpolate_tree(&mut member.node, path, scope);
                    path.truncate(length);
                }
            }
            YamlValue::Text { text, .. } if text.contains('$') => {
                match self.expanded(text, path.as_str(), node.position, scope) {
                    Ok(expanded) => *text = expanded,
                    Err(
                        InterpolationError::Template(template)
                        | InterpolationError::Required { message: template, .. },
                    ) => {
                        let message = format!(
                            "invalid interpolation format for {path}: {template:?}; you may need to escape any $ with another $"
                        );
                        self.log.error(node.position, message);
                    }
                    Err(InterpolationError::Limit(message)) => {
                        self.log.error(node.position, message)
                    }
                }
            }
            YamlValue::Text { .. } => {}
        }
        path.truncate(length);
    }

    const fn is_over_limit(&self) -> bool {
        self.interpolated_bytes.get() > MAX_INTERPOLATED_BYTES || self.lookups.is_exceeded()
    }

    fn expanded(
        &self,
        text: &str,
        path: &str,
        position: SourcePosition,
        scope: &ComposeFileContext,
    ) -> Result<String, InterpolationError> {
        let too_much = || {
            let message = "the files exceed 32 MiB after variable interpolation".to_owned();
            Err(InterpolationError::Limit(message))
        };
        if self.is_over_limit() {
            return too_much();
        }
        let (shared_text, shared_path): (Arc<str>, Arc<str>) = (text.into(), path.into());
        let recorded = RefCell::new(BTreeSet::new());
        let lookup = |name: &str| {
            if recorded.borrow_mut().insert(name.to_owned()) {
                let (text, path) = (Arc::clone(&shared_text), Arc::clone(&shared_path));
                self.log.record_variable_use(VariableUse {
                    name: name.to_owned(),
                    path,
                    text,
                    position,
                });
            }
            self.lookups.look_up(|| self.variable(scope, name))
        };
        let mut unset = |name: &str| {
            let message = format!("the variable {name} is not set: using an empty string");
            self.log.record_missing(MissingInput::UnsetVariable(name.to_owned()));
            self.log.warn(position, message);
        };
        let expanded = interpolate::expand(text, UnsetVariablePolicy::Emptied, &lookup, &mut unset);
        if let Err(InterpolationError::Required { name, .. }) = &expanded {
            self.log.record_missing(MissingInput::RequiredVariable(name.clone()));
        }
        let expanded = expanded?;
        self.interpolated_bytes.set(self.interpolated_bytes.get() + expanded.len());
        if self.is_over_limit() { too_much() } else { Ok(expanded) }
    }
}
