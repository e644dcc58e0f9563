//! Reads the `build` section of a service.

use std::collections::BTreeMap;

use swarm_domain::cluster_image::ImagePlatform;
use swarm_domain::collections::{CollectMap as _, DynSort as _};

use super::objects::DeclaredObjects;
use super::{merge, service};
use crate::fields::YamlMappingReader;
use crate::tree::{Map, MappingEntry, YamlNode, YamlValue};
use crate::unconverted::compose as unconverted;
use crate::{BuildContext, BuildSecret, BuildSpec, Diagnostics, DockerfileSource};

/// The keys of `build` whose value is either a mapping or a list of `key=value`.
const KEY_VALUE_KEYS: [&str; 4] = ["additional_contexts", "args", "labels", "ssh"];
/// The prefix of an additional context that stands for the image of another service.
const SERVICE_CONTEXT: &str = "service:";

/// Converts a service's `build` to its long form with mappings, so that it can be merged with that of another file.
pub(super) fn normalize(service: &mut YamlNode, log: &Diagnostics) {
    let Some(build) = service.get_mut("build") else { return };
    if build.text().is_some() {
        let node = YamlNode::at(build.position, std::mem::take(&mut build.value));
        let context = MappingEntry { key: build.position, node };
        build.value = YamlValue::Map(Map::from([("context".to_owned(), context)]));
    }
    KEY_VALUE_KEYS.iter().for_each(|name| merge::list_to_mapping(build, name, log));
}

/// Makes the paths in the builds of a normalized file absolute, and gives each argument without a value that of the
/// variable of the same name.
pub(super) fn resolve(
    file: &mut YamlNode,
    absolute: &dyn Fn(&str) -> String,
    variable: &dyn Fn(&str) -> Option<String>,
) {
    let resolve_path = |node: &mut YamlNode| {
        if let YamlValue::Text { text, .. } = &mut node.value
            && !is_url(text)
            && !text.starts_with(SERVICE_CONTEXT)
        {
            *text = absolute(text);
        }
    };
    for build in builds(file) {
        build.get_mut("context").into_iter().for_each(resolve_path);
        for name in ["additional_contexts", "ssh"] {
            let entries = build.get_mut(name).and_then(YamlNode::map_mut).into_iter().flatten();
            entries.for_each(|(_, entry)| resolve_path(&mut entry.node));
        }
        for (name, entry) in build.get_mut("args").and_then(YamlNode::map_mut).into_iter().flatten()
        {
            if entry.node.value == YamlValue::Null
                && let Some(text) = variable(name)
            {
                entry.node.value = YamlValue::Text { text, plain: false };
            }
        }
    }
}

/// Sets the context of the builds that have none, once all files of a project are merged, to the project's directory.
pub(super) fn set_default_context(project: &mut YamlNode, directory: &str) {
    for build in builds(project).filter(|build| build.get("context").is_none()) {
        let value = YamlValue::Text { text: directory.to_owned(), plain: false };
        let context =
            MappingEntry { key: build.position, node: YamlNode::at(build.position, value) };
        if let Some(map) = build.map_mut() {
            map.insert("context".to_owned(), context);
        }
    }
}

/// Converts a `build` that has only a context back to its short form, which all versions of Docker's client accept.
pub(super) fn shorten(file: &mut YamlNode) {
    for build in builds(file).filter(|build| build.map().is_some_and(|map| map.len() == 1)) {
        if let Some(context) = build.get("context").cloned() {
            *build = context;
        }
    }
}

fn builds(file: &mut YamlNode) -> impl Iterator<Item = &mut YamlNode> {
    let services = file.get_mut("services").and_then(YamlNode::map_mut).into_iter().flatten();
    services.filter_map(|(_, service)| service.node.get_mut("build"))
}

/// Whether Docker takes a context for a URL rather than a path.
fn is_url(context: &str) -> bool {
    context.contains("://") || context.starts_with("git@") || context.starts_with("github.com/")
}

fn context(text: String) -> BuildContext {
    if is_url(&text) { BuildContext::Url(text) } else { BuildContext::Directory(text.into()) }
}

/// Reads a service's `build`, if it has one. `file` is the top level of the Compose file.
pub(super) fn read(
    service: &YamlMappingReader<'_>,
    file: &YamlMappingReader<'_>,
    objects: &DeclaredObjects,
) -> Option<BuildSpec> {
    let fields = service.nested("build")?;
    let not_empty = |text: &String| !text.is_empty();
    let mut obstacles = Vec::new();
    let sources = (fields.text("dockerfile"), fields.text("dockerfile_inline"));
    let dockerfile = match (sources.0.filter(not_empty), sources.1.filter(not_empty)) {
        (None, None) => DockerfileSource::Default,
        (Some(path), None) => DockerfileSource::File(path),
        (path, Some(text)) => {
            let both = "`dockerfile` and `dockerfile_inline` exclude each other: remove one";
            obstacles.extend(path.map(|_| both.to_owned()));
            DockerfileSource::Inline(text)
        }
    };
    let contexts = fields.pairs("additional_contexts");
    for (name, _) in contexts.iter().filter(|(_, text)| text.starts_with(SERVICE_CONTEXT)) {
        obstacles.push(format!(
            "the additional context {name} names a service, which is not supported: use a stage of \
             the same Dockerfile"
        ));
    }
    let hosts = service::hosts(&fields);
    let hosts = hosts.iter().filter_map(|entry| entry.split_once(' '));
    let args = fields.values("args").into_iter();
    let spec = BuildSpec {
        context: context(fields.text("context").unwrap_or_default()),
        dockerfile,
        args: args.filter_map(|(name, value)| Some((name, value?))).collect_map(),
        target: fields.text("target").filter(not_empty),
        secrets: secrets(&fields, file, objects, &mut obstacles),
        ssh: fields.values("ssh"),
        additional_contexts: contexts
            .into_iter()
            .map(|(name, it)| (name, context(it)))
            .collect_map(),
        platforms: platforms(service, &fields, &mut obstacles),
        labels: fields.pairs("labels"),
        network: fields.text("network").filter(not_empty),
        no_cache: fields.flag("no_cache").unwrap_or_default(),
        pull: fields.flag("pull").unwrap_or_default(),
        cache_from: fields.texts("cache_from"),
        extra_hosts: hosts.map(|(address, name)| format!("{name}:{address}")).collect(),
        shm_size: fields.text("shm_size").filter(not_empty),
        obstacles,
    };
    fields.report_unread(unconverted::BUILD);
    Some(spec)
}

/// Reads the platforms of a build; without any, the service's `platform` is built.
fn platforms(
    service: &YamlMappingReader<'_>,
    fields: &YamlMappingReader<'_>,
    obstacles: &mut Vec<String>,
) -> Vec<ImagePlatform> {
    let (mut platforms, mut texts) = (Vec::new(), fields.texts("platforms"));
    if texts.is_empty() {
        texts.extend(service.text("platform").filter(|text| text.contains('/')));
    }
    for text in texts {
        let (os, architecture, variant) = match *text.split('/').collect::<Vec<_>>() {
            [os, architecture] => (os, architecture, ""),
            [os, architecture, variant] => (os, architecture, variant),
            _ => {
                obstacles.push(format!("invalid platform {text:?}: use a form like linux/amd64"));
                continue;
            }
        };
        platforms.push(ImagePlatform::normalized(os, architecture, variant));
    }
    platforms.dyn_sort();
    platforms.dedup();
    platforms
}

/// Reads the secrets of a build: the names of top-level secrets, or mappings with `source` and the ID in `target`.
fn secrets(
    fields: &YamlMappingReader<'_>,
    file: &YamlMappingReader<'_>,
    objects: &DeclaredObjects,
    obstacles: &mut Vec<String>,
) -> BTreeMap<String, BuildSecret> {
    let mut secrets = BTreeMap::new();
    for item in fields.list("secrets") {
        let (source, target) = if let Some(source) = item.text() {
            (source.to_owned(), None)
        } else {
            let secret = YamlMappingReader::new(item, fields.path_of("secrets"), fields.log);
            let names = (secret.text("source").unwrap_or_default(), secret.text("target"));
            secret.ignore_unknown();
            names
        };
        let Some(declared) = objects.secrets.get(&source).and_then(|it| it.definition.as_ref())
        else {
            obstacles.push(format!(
                "the build secret {source:?} has no content: declare it under the top-level \
                 `secrets` with `file` or `environment`"
            ));
            continue;
        };
        let path = file.get("secrets").and_then(|all| all.get(&source)?.get("file")?.text());
        let secret = BuildSecret { data: declared.data.clone(), file: path.map(Into::into) };
        secrets.insert(target.unwrap_or(source), secret);
    }
    secrets
}

/// Forgets the secrets that builds use and no service mounts, so that they do not reach the cluster.
pub(super) fn remove_build_only_secrets(root: &YamlNode, objects: &mut DeclaredObjects) {
    let services = || root.get("services").and_then(YamlNode::map).into_iter().flatten();
    let uses = |parent: &YamlNode, name: &str| {
        let mut items = parent.items("secrets").iter();
        items.any(|item| item.text().or_else(|| item.get("source")?.text()) == Some(name))
    };
    objects.secrets.retain(|name, _| {
        let is_mounted = services().any(|(_, service)| uses(&service.node, name));
        is_mounted
            || !services().any(|(_, it)| it.node.get("build").is_some_and(|it| uses(it, name)))
    });
}
