//! Rewrites the merged files so that Docker's client accepts them, too. That client requires unquoted numbers and quoted
//! strings, accepts each setting under one key only, and rejects unknown keys.
//!
//! Settings that only this client applies to a stack move to `x-` keys, which Docker's client ignores: the stack's name,
//! the conditions in `depends_on`, and hooks. Settings that no other client supports, such as `group_add`, are left
//! unchanged.

use swarm_domain::labels::extensions;
use swarm_values::device::short_syntax;
use swarm_values::local_path::PathSyntax;
use swarm_values::number;

use super::variables::ProjectInputs;
use super::{environment, hooks, mounts};
use crate::decode;
use crate::diagnostics::SourcePosition;
use crate::tree::{Map, MappingEntry, YamlNode, YamlValue};
use crate::unconverted::compose as unconverted;

/// The `x-` key that holds the stack's name in the output of `swarm stack config`.
pub(super) const NAME: &str = extensions::NAME;
/// The `x-` key that holds the conditions of `depends_on` in the output of `swarm stack config`.
pub(super) const DEPENDS_ON: &str = extensions::DEPENDS_ON;

/// The `x-` key that enables IPv6 on a network in the output of `swarm stack config`.
pub(super) const ENABLE_IPV6: &str = extensions::ENABLE_IPV6;

/// The Compose file format version, which Docker clients support from 20.10 on.
const VERSION: &str = "3.9";
/// The Compose keys that file format version 3.9 (`VERSION`) does not have. Newer Docker clients accept these keys in a
/// file without a `version` key.
const KEYS_NEWER_THAN_VERSION: [&str; 4] = [
    "services.*.build.*",
    "services.*.oom_score_adj",
    "services.*.healthcheck.start_interval",
    "services.*.networks.*.driver_opts",
];

/// Keys that have no effect in a swarm, but that Docker's client accepts.
const KEYS_ACCEPTED_BY_DOCKER: [&str; 16] = [
    "cgroup_parent",
    "cgroupns_mode",
    "container_name",
    "credential_spec",
    "domainname",
    "expose",
    "external_links",
    "ipc",
    "isolation",
    "links",
    "mac_address",
    "network_mode",
    "pid",
    "privileged",
    "security_opt",
    "userns_mode",
];

/// The type of a non-string scalar.
#[derive(Clone, Copy)]
enum ScalarKind {
    Number,
    Flag,
    /// The scalar holds file permission bits and is written as a decimal number.
    Mode,
    /// The scalar holds a size and is written as a number of bytes.
    Size,
}

const NON_STRING_SCALARS: [(&str, ScalarKind); 35] = [
    ("services.*.configs.*.mode", ScalarKind::Mode),
    ("services.*.secrets.*.mode", ScalarKind::Mode),
    ("services.*.volumes.*.tmpfs.size", ScalarKind::Size),
    ("services.*.volumes.*.tmpfs.mode", ScalarKind::Mode),
    ("services.*.volumes.*.read_only", ScalarKind::Flag),
    ("services.*.volumes.*.volume.nocopy", ScalarKind::Flag),
    ("services.*.ports.*.target", ScalarKind::Number),
    ("services.*.ports.*.published", ScalarKind::Number),
    ("services.*.ulimits.*", ScalarKind::Number),
    ("services.*.ulimits.*.*", ScalarKind::Number),
    ("services.*.oom_score_adj", ScalarKind::Number),
    ("services.*.init", ScalarKind::Flag),
    ("services.*.privileged", ScalarKind::Flag),
    ("services.*.read_only", ScalarKind::Flag),
    ("services.*.stdin_open", ScalarKind::Flag),
    ("services.*.tty", ScalarKind::Flag),
    ("services.*.healthcheck.disable", ScalarKind::Flag),
    ("services.*.healthcheck.retries", ScalarKind::Number),
    ("services.*.deploy.replicas", ScalarKind::Number),
    ("services.*.deploy.update_config.parallelism", ScalarKind::Number),
    ("services.*.deploy.update_config.max_failure_ratio", ScalarKind::Number),
    ("services.*.deploy.rollback_config.parallelism", ScalarKind::Number),
    ("services.*.deploy.rollback_config.max_failure_ratio", ScalarKind::Number),
    ("services.*.deploy.restart_policy.max_attempts", ScalarKind::Number),
    ("services.*.deploy.placement.max_replicas_per_node", ScalarKind::Number),
    ("services.*.deploy.resources.limits.pids", ScalarKind::Number),
    (
        "services.*.deploy.resources.reservations.generic_resources.*.discrete_resource_spec.value",
        ScalarKind::Number,
    ),
    ("networks.*.external", ScalarKind::Flag),
    ("networks.*.internal", ScalarKind::Flag),
    ("networks.*.attachable", ScalarKind::Flag),
    ("networks.*.x-enable-ipv6", ScalarKind::Flag),
    ("volumes.*.external", ScalarKind::Flag),
    ("secrets.*.external", ScalarKind::Flag),
    ("configs.*.external", ScalarKind::Flag),
    ("services.*.volumes.*.bind.create_host_path", ScalarKind::Flag),
];

/// Rewrites the merged Compose files in place so that Docker's client accepts them. The files must be free of errors.
pub(super) fn rewrite(root: &mut YamlNode, inputs: ProjectInputs<'_>) {
    if let Some(map) = root.map_mut() {
        map.remove("models");
        map.remove("version");
        map.retain(|_, member| member.node.value != YamlValue::Null);
        if let Some(name) = map.remove("name") {
            map.insert(NAME.to_owned(), name);
        }
    }
    for_each_at_path(root, &["services", "*"], &mut |service| rewrite_service(service, inputs));
    declare_volumes(root);
    for section in ["networks", "volumes", "secrets", "configs"] {
        for_each_at_path(root, &[section, "*"], &mut rewrite_object);
    }
    for_each_at_path(root, &["networks", "*"], &mut |network| {
        remove_keys(network, &["enable_ipv4"]);
        if let Some(map) = network.map_mut()
            && let Some(is_on) = map.remove("enable_ipv6")
        {
            map.insert(ENABLE_IPV6.to_owned(), is_on);
        }
        if let Some(ipam) = network.get_mut("ipam") {
            remove_keys(ipam, &["options"]);
        }
    });
    quote(root);
    for (path, kind) in NON_STRING_SCALARS {
        let path: Vec<&str> = path.split('.').collect();
        for_each_at_path(root, &path, &mut |node| unquote(node, kind));
    }
    let mut is_newer = false;
    for path in KEYS_NEWER_THAN_VERSION {
        let path: Vec<&str> = path.split('.').collect();
        for_each_at_path(root, &path, &mut |_| is_newer = true);
    }
    if let Some(map) = root.map_mut().filter(|_| !is_newer) {
        put(map, "version", text(VERSION));
    }
}

/// Adds a top-level `volumes` section that declares the named volumes of the services, if the Compose file has no such
/// section.
fn declare_volumes(root: &mut YamlNode) {
    if root.get("volumes").and_then(YamlNode::map).is_some_and(|map| !map.is_empty()) {
        return;
    }
    let is_path =
        |source: &str| source.starts_with('/') || PathSyntax::NATIVE.is_windows_path(source);
    let mut names = Map::new();
    for_each_at_path(root, &["services", "*", "volumes", "*"], &mut |mount| {
        let short = mount.text().and_then(super::mounts::short_source);
        let is_volume = mount.get("type").and_then(YamlNode::text) == Some("volume");
        let long = mount.get("source").and_then(YamlNode::text).filter(|_| is_volume);
        if let Some(name) = short.or(long).filter(|name| !is_path(name)) {
            names.insert(name.to_owned(), MappingEntry::default());
        }
    });
    if let Some(map) = root.map_mut().filter(|_| !names.is_empty()) {
        put(map, "volumes", YamlNode::at(SourcePosition::default(), YamlValue::Map(names)));
    }
}

/// Calls `change` on every node at `path`, in which `*` matches any key or list item.
fn for_each_at_path(node: &mut YamlNode, path: &[&str], change: &mut dyn FnMut(&mut YamlNode)) {
    match (path.split_first(), &mut node.value) {
        (None, _) => change(node),
        (Some((&"*", rest)), YamlValue::Map(map)) => {
            map.values_mut().for_each(|member| for_each_at_path(&mut member.node, rest, change));
        }
        (Some((&"*", rest)), YamlValue::List(list)) => {
            list.iter_mut().for_each(|item| for_each_at_path(item, rest, change));
        }
        (Some((name, rest)), YamlValue::Map(map)) => {
            if let Some(member) = map.get_mut(*name) {
                for_each_at_path(&mut member.node, rest, change);
            }
        }
        (Some(_), _) => {}
    }
}

/// Marks all scalars as strings, which are quoted wherever they could be read as another type.
fn quote(node: &mut YamlNode) {
    match &mut node.value {
        YamlValue::Null => {}
        YamlValue::Text { plain, .. } => *plain = false,
        YamlValue::List(list) => list.iter_mut().for_each(quote),
        YamlValue::Map(map) => map.values_mut().for_each(|member| quote(&mut member.node)),
    }
}

fn unquote(node: &mut YamlNode, kind: ScalarKind) {
    let YamlValue::Text { text, plain } = &mut node.value else { return };
    let whole = || text.trim().parse::<i64>().map(|number| number.to_string()).ok();
    let written = match kind {
        ScalarKind::Number => {
            whole().or_else(|| Some(text.trim().parse::<f64>().ok()?.to_string()))
        }
        ScalarKind::Flag => crate::fields::flag(text).map(|is_set| is_set.to_string()).ok(),
        ScalarKind::Mode => mounts::mode(text).map(|mode| mode.to_string()).ok(),
        ScalarKind::Size => number::bytes(text).map(|size| size.to_string()).ok(),
    };
    if let Some(written) = written {
        (*text, *plain) = (written, true);
    }
}

fn text(text: &str) -> YamlNode {
    let value = YamlValue::Text { text: text.to_owned(), plain: false };
    YamlNode::at(SourcePosition::default(), value)
}

fn put(map: &mut Map, name: &str, node: YamlNode) {
    map.insert(name.to_owned(), MappingEntry { key: node.position, node });
}

fn remove_keys(node: &mut YamlNode, names: &[&str]) {
    if let Some(map) = node.map_mut() {
        map.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Returns the nested mapping under `name`, and inserts an empty one if it is absent.
fn nested_mapping_or_insert<'a>(map: &'a mut Map, name: &str) -> Option<&'a mut Map> {
    let node = &mut map.entry(name.to_owned()).or_default().node;
    if node.value == YamlValue::Null {
        node.value = YamlValue::Map(Map::new());
    }
    node.map_mut()
}

/// Removes all keys but `name` and `external` from an external object.
fn rewrite_object(object: &mut YamlNode) {
    let Some(map) = object.map_mut() else { return };
    let Some(external) = map.get("external").map(|member| member.node.clone()) else { return };
    if let Some(name) = external.get("name") {
        map.entry("name".to_owned())
            .or_insert_with(|| MappingEntry { node: name.clone(), ..MappingEntry::default() });
    }
    if external.map().is_some() {
        put(map, "external", text("true"));
    }
    let is_external = external.text().is_none_or(|text| crate::fields::flag(text) == Ok(true));
    if is_external {
        map.retain(|name, _| matches!(name.as_str(), "external" | "name"));
    }
}

fn rewrite_service(service: &mut YamlNode, inputs: ProjectInputs<'_>) {
    environment::write_dotenv_values(service, inputs);
    let Some(map) = service.map_mut() else { return };
    map.retain(|name, member| {
        let is_unconverted = unconverted::SERVICE.iter().any(|field| field.name == name);
        let is_unknown = is_unconverted && !KEYS_ACCEPTED_BY_DOCKER.contains(&&**name);
        !is_unknown && member.node.value != YamlValue::Null
    });
    rewrite_depends_on(map);
    for (member, own, _) in hooks::HOOK_KEYS {
        if let Some(given) = map.remove(member) {
            map.insert(own.to_owned(), given);
        }
    }
    move_settings_into_deploy(map);
    if let Some(hosts) = map.get_mut("extra_hosts") {
        rewrite_hosts(&mut hosts.node);
    }
    if let Some(check) = map.get_mut("healthcheck").map(|member| &mut member.node) {
        let is_off = check.get("disable").and_then(YamlNode::text).map(crate::fields::flag);
        if is_off == Some(Ok(true)) {
            remove_keys(check, &["test"]);
        }
    }
    for_each_at_path(service, &["networks", "*"], &mut |network| {
        let names = ["priority", "gw_priority", "link_local_ips", "mac_address", "interface_name"];
        remove_keys(network, &names);
    });
    for_each_at_path(service, &["ports", "*"], &mut rewrite_port);
    for_each_at_path(service, &["devices", "*"], &mut rewrite_device);
    for_each_at_path(service, &["volumes", "*"], &mut |volume| {
        if let Some(map) = volume.map_mut() {
            map.entry("type".to_owned()).or_insert_with(|| MappingEntry {
                node: text("volume"),
                ..MappingEntry::default()
            });
        }
    });
    if let Some(YamlValue::List(files)) = service.get_mut("env_file").map(|it| &mut it.value) {
        let is_there = |path: &YamlNode| {
            path.text().is_some_and(|path| inputs.read(path, decode::MAX_FILE_SIZE).is_ok())
        };
        files.retain(|file| file.get("path").is_none_or(is_there));
        for file in files {
            if let Some(path) = file.get("path").cloned() {
                *file = path;
            }
        }
    }
}

/// Rewrites `depends_on` as a list of names, and moves its conditions to `x-depends-on`.
fn rewrite_depends_on(map: &mut Map) {
    let Some(member) = map.get_mut("depends_on") else { return };
    let Some(services) = member.node.map() else { return };
    let has_conditions = services.values().any(|it| it.node.value != YamlValue::Null);
    let names = services.keys().map(|name| text(name)).collect();
    let names = YamlNode::at(member.node.position, YamlValue::List(names));
    let conditions = std::mem::replace(&mut member.node, names);
    if has_conditions {
        map.entry(DEPENDS_ON.to_owned())
            .or_insert_with(|| MappingEntry { node: conditions, ..MappingEntry::default() });
    }
}

/// Moves service-level resource and replica settings into `deploy`. Settings already in `deploy` take precedence.
fn move_settings_into_deploy(map: &mut Map) {
    let has_own = map.get("deploy").is_some_and(|deploy| deploy.node.get("resources").is_some());
    for (name, section, member) in [
        ("cpus", "limits", "cpus"),
        ("mem_limit", "limits", "memory"),
        ("pids_limit", "limits", "pids"),
        ("mem_reservation", "reservations", "memory"),
    ] {
        let Some(given) = map.remove(name).filter(|_| !has_own) else { continue };
        let resources = nested_mapping_or_insert(map, "deploy")
            .and_then(|deploy| nested_mapping_or_insert(deploy, "resources"));
        if let Some(section) =
            resources.and_then(|resources| nested_mapping_or_insert(resources, section))
        {
            section.insert(member.to_owned(), given);
        }
    }
    let (replicas, scale) = (map.remove("replicas"), map.remove("scale"));
    if let Some(given) = replicas.or(scale)
        && let Some(deploy) = nested_mapping_or_insert(map, "deploy")
        && deploy.get("replicas").is_none_or(|own| own.node.value == YamlValue::Null)
    {
        deploy.insert("replicas".to_owned(), given);
    }
    if let Some(deploy) = map.get_mut("deploy").and_then(|deploy| deploy.node.map_mut()) {
        deploy.retain(|_, member| member.node.value != YamlValue::Null);
    }
}

/// Rewrites `extra_hosts` as a list of `NAME:IP`, which allows several addresses for a name.
fn rewrite_hosts(hosts: &mut YamlNode) {
    let Some(map) = hosts.map() else { return };
    let mut list = Vec::new();
    for (name, member) in map {
        let addresses = match &member.node.value {
            YamlValue::List(addresses) => addresses.as_slice(),
            _ => std::slice::from_ref(&member.node),
        };
        let texts = addresses.iter().filter_map(YamlNode::text);
        list.extend(texts.map(|address| text(&format!("{name}:{address}"))));
    }
    hosts.value = YamlValue::List(list);
}

/// Removes the keys of a port that Docker's client rejects. A port with a host address is rewritten in the short syntax,
/// the only one that allows it.
fn rewrite_port(port: &mut YamlNode) {
    let Some(map) = port.map_mut() else { return };
    let is_empty = |node: &YamlNode| node.text().is_none_or(str::is_empty);
    map.retain(|name, member| name != "app_protocol" && !is_empty(&member.node));
    let member = |name: &str| port.get(name).and_then(YamlNode::text);
    let Some(address) = member("host_ip") else { return };
    if member("name").is_none() && member("mode").is_none_or(|mode| mode == "ingress") {
        let address =
            if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
        let (published, target) = (member("published"), member("target"));
        *port = text(&format!(
            "{address}:{}:{}/{}",
            published.unwrap_or_default(),
            target.unwrap_or_default(),
            member("protocol").unwrap_or("tcp")
        ));
    }
}

/// Rewrites a device as `SOURCE:TARGET:PERMISSIONS`.
fn rewrite_device(device: &mut YamlNode) {
    if device.map().is_none() {
        return;
    }
    let member = |name: &str| device.get(name).and_then(YamlNode::text).filter(|it| !it.is_empty());
    let source = member("source").unwrap_or_default();
    *device = text(&short_syntax(source, member("target"), member("permissions")));
}
