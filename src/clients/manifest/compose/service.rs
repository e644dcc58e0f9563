//! Converts a service of a file to the spec that Docker's client would send.

use std::collections::BTreeMap;

use swarm_domain::ServiceSpec;
use swarm_domain::access::swarm_api::LABEL_API;
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::container::{ContainerSpec, DnsConfig, Healthcheck, Ulimit};
use swarm_domain::labels::extensions;
use swarm_domain::network::NetworkAttachmentSpec;
use swarm_domain::service::image::tagged;
use swarm_domain::service::{EndpointMode, EndpointSpec, LogDriver, PortConfig, PublishMode};
use swarm_values::port::Ports;
use swarm_values::{env, number, port, words};

use super::objects::{DeclaredObjects, with_stack_label};
use super::references::references;
use super::variables::ProjectInputs;
use super::{
    auxiliary_containers, build, deploy, devices, environment, hooks, mounts, portable, spec_patch,
};
use crate::fields::YamlMappingReader;
use crate::tree::{YamlNode, YamlValue};
use crate::unconverted::compose as unconverted;
use crate::{Dependency, DependencyCondition, IMAGE, StackService};

/// Converts one service of a Compose file to a swarm service.
pub(super) fn read(
    name: &str,
    node: &YamlNode,
    objects: &DeclaredObjects,
    file: &YamlMappingReader<'_>,
    stack: &str,
    inputs: ProjectInputs<'_>,
) -> StackService {
    let fields = YamlMappingReader::new(node, format!("services.{name}"), file.log);
    let image = fields.text("image").unwrap_or_default();
    let build = build::read(&fields, file, objects);
    if image.is_empty() && build.is_none() {
        let message = format!(
            "invalid image reference for service {name}: no image specified: set `image` or `build`"
        );
        fields.log.error(fields.position, message);
    }
    let mut spec = ServiceSpec { name: format!("{stack}_{name}"), ..ServiceSpec::default() };
    deploy::read(&fields, &mut spec);
    spec.labels = with_stack_label(std::mem::take(&mut spec.labels), stack);
    record_image(&mut spec, &image);
    reject_network_rules(name, &fields);
    if let Some(role) = fields.text(extensions::SWARM_API) {
        spec.labels.insert(LABEL_API.to_owned(), role);
    }
    let is_auxiliary = auxiliary_containers::network_owner(node).is_some();
    spec.labels.extend(hooks::read(&fields));
    if !is_auxiliary {
        spec.task_template.networks = networks(name, &fields, objects, stack);
    }
    spec.task_template.log_driver = log_driver(&fields);
    let container = &mut spec.task_template.container_spec;
    *container = read_container(&fields, inputs);
    container.image = image;
    container.labels = with_stack_label(fields.pairs("labels"), stack);
    let relative_mounts;
    (container.mounts, relative_mounts) = mounts::read(&fields, objects, stack);
    devices::read(&fields, &mut spec.task_template);
    let endpoint = spec.endpoint_spec.get_or_insert_with(|| EndpointSpec {
        mode: Some(EndpointMode::Vip),
        ..EndpointSpec::default()
    });
    endpoint.ports = ports(&fields);
    let mut service = StackService {
        secrets: references(name, &fields, "secrets", &objects.secrets),
        configs: references(name, &fields, "configs", &objects.configs),
        relative_mounts,
        depends_on: dependencies(&fields),
        autoscale: deploy::autoscale(&fields, &spec),
        registry_auth: None,
        builds: build.map(|build| (name.to_owned(), build)).into_iter().collect_map(),
        spec,
    };
    spec_patch::read(&fields, &mut service);
    if is_auxiliary {
        // `auxiliary_containers` applies the former and refuses the latter.
        fields.get("network_mode");
        fields.get("networks");
    }
    fields.report_unconverted(unconverted::SERVICE);
    fields.reject_unknown();
    service
}

/// Records the image as the file names it. An exported file pins a digest, and names the tag that it came from in the label.
fn record_image(spec: &mut ServiceSpec, image: &str) {
    let tag = image.split_once('@').map(|(tag, _)| tag);
    if tag.is_none() || spec.labels.get(IMAGE).map(|it| tagged(it)).as_deref() != tag {
        spec.labels.insert(IMAGE.to_owned(), image.to_owned());
    }
}

/// Reports an error if a service has `x-allow` or `x-deny`, because network policy rules belong at the top level of a
/// Compose file.
fn reject_network_rules(name: &str, fields: &YamlMappingReader<'_>) {
    for rule in [extensions::ALLOW, extensions::DENY] {
        if fields.get(rule).is_some() {
            fields.error(
                rule,
                format_args!(
                    "move this key to the top level of the file: `{rule}: [{name} --to db:5432]`"
                ),
            );
        }
    }
}

fn read_container(fields: &YamlMappingReader<'_>, inputs: ProjectInputs<'_>) -> ContainerSpec {
    let capabilities = |name| env::capabilities(&fields.texts(name));
    let (add, drop) = (capabilities("cap_add"), capabilities("cap_drop"));
    let dns = DnsConfig {
        nameservers: fields.texts("dns"),
        search: fields.texts("dns_search"),
        options: fields.texts("dns_opt"),
    };
    ContainerSpec {
        command: command(fields, "entrypoint"),
        args: command(fields, "command"),
        env: environment::read(fields, inputs),
        hostname: fields.text("hostname").unwrap_or_default(),
        dir: fields.text("working_dir").unwrap_or_default(),
        user: fields.text("user").unwrap_or_default(),
        groups: fields.texts("group_add"),
        tty: fields.flag("tty").unwrap_or_default(),
        open_stdin: fields.flag("stdin_open").unwrap_or_default(),
        read_only: fields.flag("read_only").unwrap_or_default(),
        stop_signal: fields.text("stop_signal").unwrap_or_default(),
        stop_grace_period: fields.parsed("stop_grace_period", number::duration),
        healthcheck: fields.nested("healthcheck").map(|check| healthcheck(&check)),
        hosts: hosts(fields),
        dns_config: (dns != DnsConfig::default()).then_some(dns),
        init: fields.flag("init"),
        sysctls: fields.pairs("sysctls"),
        capability_add: add.difference(&drop).cloned().collect(),
        capability_drop: drop.difference(&add).cloned().collect(),
        ulimits: ulimits(fields),
        extra: fields
            .number::<i64>("oom_score_adj")
            .map(|adjustment| ("OomScoreAdj".to_owned(), adjustment.into()))
            .into_iter()
            .collect_map(),
        ..ContainerSpec::default()
    }
}

/// Reads a command: a list of arguments, or a string that is split by shell rules.
pub(super) fn command(fields: &YamlMappingReader<'_>, name: &'static str) -> Vec<String> {
    match fields.get(name) {
        Some(YamlNode { value: YamlValue::Text { text, .. }, .. }) => {
            words::split(text).map_err(|message| fields.error(name, message)).unwrap_or_default()
        }
        Some(_) => fields.texts(name),
        None => Vec::new(),
    }
}

fn healthcheck(fields: &YamlMappingReader<'_>) -> Healthcheck {
    let test = match fields.get("test") {
        Some(YamlNode { value: YamlValue::Text { text, .. }, .. }) if !text.is_empty() => {
            vec!["CMD-SHELL".to_owned(), text.clone()]
        }
        Some(YamlNode { value: YamlValue::List(_) | YamlValue::Map(_), .. }) => {
            fields.texts("test")
        }
        _ => Vec::new(),
    };
    let kind = test.first().map(String::as_str);
    if kind.is_some_and(|kind| !matches!(kind, "NONE" | "CMD" | "CMD-SHELL")) {
        fields.error(
            "test",
            "a list must begin with CMD, CMD-SHELL or NONE; use a string for a shell command",
        );
    }
    let check = Healthcheck {
        test,
        interval: fields.parsed("interval", number::duration),
        timeout: fields.parsed("timeout", number::duration),
        start_period: fields.parsed("start_period", number::duration),
        start_interval: fields.parsed("start_interval", number::duration),
        retries: fields.number("retries"),
        ..Healthcheck::default()
    };
    let is_disabled = fields.flag("disable").unwrap_or_default();
    fields.ignore_unknown();
    if is_disabled {
        return Healthcheck { test: vec!["NONE".to_owned()], ..Healthcheck::default() };
    }
    check
}

/// Reads host entries: `name:ip`, `name=ip`, or a mapping of names to one or more addresses.
pub(super) fn hosts(fields: &YamlMappingReader<'_>) -> Vec<String> {
    let Some(node) = fields.get("extra_hosts") else { return Vec::new() };
    let Some(map) = node.map() else { return fields.parsed_list("extra_hosts", env::host_entry) };
    let mut entries = Vec::new();
    for (name, member) in map {
        let addresses = match &member.node.value {
            YamlValue::List(list) => list.iter().collect(),
            _ => vec![&member.node],
        };
        for address in addresses {
            match env::host_entry(&format!("{name}={}", address.text().unwrap_or_default())) {
                Ok(entry) => entries.push(entry),
                Err(message) => fields.log.error(
                    address.position,
                    format!("{}: {message}", fields.path_of("extra_hosts")),
                ),
            }
        }
    }
    entries
}

/// Reads resource limits, each a single number or `soft` and `hard`.
fn ulimits(fields: &YamlMappingReader<'_>) -> Vec<Ulimit> {
    let limits = fields.entries("ulimits").filter_map(|(name, member)| {
        let path = format!("{}.{name}", fields.path_of("ulimits"));
        let text = if let Some(text) = member.node.text() {
            format!("{name}={text}")
        } else {
            let limit = YamlMappingReader::new(&member.node, path.clone(), fields.log);
            let (soft, hard) = (limit.text("soft"), limit.text("hard"));
            limit.reject_unknown();
            let Some((soft, hard)) = soft.zip(hard) else {
                let message = format!("{path}: set both `soft` and `hard`, or one number for both");
                fields.log.error(member.key, message);
                return None;
            };
            format!("{name}={soft}:{hard}")
        };
        let limit = number::ulimit(&text);
        limit
            .map_err(|message| fields.log.error(member.node.position, format!("{path}: {message}")))
            .ok()
    });
    limits.collect()
}

fn log_driver(fields: &YamlMappingReader<'_>) -> Option<LogDriver> {
    let logging = fields.nested("logging")?;
    let name = logging.text("driver").unwrap_or_default();
    let options = logging.pairs("options");
    logging.reject_unknown();
    Some(LogDriver { name, options })
}

/// Reads the networks of a service. In each network the service also gets its short name as an alias: `web` for
/// `STACK_web`.
fn networks(
    name: &str,
    fields: &YamlMappingReader<'_>,
    objects: &DeclaredObjects,
    stack: &str,
) -> Vec<NetworkAttachmentSpec> {
    let attach = |key: &str| -> Option<NetworkAttachmentSpec> {
        let target = objects.network(key, stack)?;
        let aliases = match target.as_str() {
            "host" | "none" | "bridge" => Vec::new(),
            _ => vec![name.to_owned()],
        };
        Some(NetworkAttachmentSpec { target, aliases, ..NetworkAttachmentSpec::default() })
    };
    let mut networks = Vec::new();
    for (key, member) in fields.entries("networks") {
        let path = format!("{}.{key}", fields.path_of("networks"));
        let Some(mut network) = attach(key) else {
            fields.log.error(member.key, format!("service {name}: undefined network {key:?}"));
            continue;
        };
        let member = YamlMappingReader::new(&member.node, path, fields.log);
        // Networks, variables and ports are ordered as by Docker's client, so that redeploying with the other client
        // changes nothing.
        network.aliases.splice(0..0, member.texts("aliases"));
        network.driver_opts = member.pairs("driver_opts");
        member.report_unconverted(unconverted::NETWORK_ATTACHMENT);
        member.reject_unknown();
        networks.push(network);
    }
    if networks.is_empty() {
        networks.extend(attach("default"));
    }
    networks.dyn_sort_by(|a, b| a.target.cmp(&b.target));
    networks
}

fn ports(fields: &YamlMappingReader<'_>) -> Vec<PortConfig> {
    let mut all = Vec::new();
    for (number, item) in fields.list("ports").iter().enumerate() {
        let path = format!("{}.{number}", fields.path_of("ports"));
        if let Some(text) = item.text() {
            match port::parse(text) {
                Ok(Ports(ports)) => all.extend(ports),
                Err(message) => fields.log.error(item.position, format!("{path}: {message}")),
            }
            continue;
        }
        let port = YamlMappingReader::new(item, path, fields.log);
        let word = |name| port.text(name).map(|text| format!(",{name}={text}")).unwrap_or_default();
        let published = port.text("published").filter(|text| !text.is_empty());
        let published = published.map(|text| format!(",published={text}")).unwrap_or_default();
        let line = format!(
            "target={}{published}{}{}{}{}",
            port.text("target").unwrap_or_default(),
            word("protocol"),
            word("mode"),
            word("host_ip"),
            word("name"),
        );
        port.report_unconverted(unconverted::PORT);
        match port::parse(&line) {
            Ok(Ports(ports)) => all.extend(ports),
            Err(message) => port.log.error(port.position, format!("{}: {message}", port.path)),
        }
        port.reject_unknown();
    }
    let key = |port: &PortConfig| {
        (
            port.published_port,
            port.target_port,
            port.protocol,
            port.publish_mode == PublishMode::Host,
        )
    };
    all.dyn_sort_by_key(key);
    all.dedup();
    all
}

/// Reads the services that a service depends on. The output of `swarm stack config` keeps the conditions in
/// `x-depends-on`, since Docker's client accepts only a list of names in `depends_on`.
fn dependencies(fields: &YamlMappingReader<'_>) -> BTreeMap<String, Dependency> {
    let read = |(name, member): (&String, &crate::tree::MappingEntry)| {
        let path = format!("{}.{name}", fields.path_of("depends_on"));
        let one = YamlMappingReader::new(&member.node, path, fields.log);
        let condition = one.parsed("condition", |text| {
            DependencyCondition::parse(text).ok_or_else(|| {
                format!(
                    "{text:?} is not one of service_started, service_healthy or \
                     service_completed_successfully"
                )
            })
        });
        let is_required = one.flag("required").unwrap_or(true);
        one.report_unconverted(unconverted::DEPENDENCY);
        one.reject_unknown();
        let condition = condition.unwrap_or_default();
        (name.clone(), Dependency { condition, is_required, position: member.key })
    };
    fields.entries("depends_on").chain(fields.entries(portable::DEPENDS_ON)).map(read).collect_map()
}
