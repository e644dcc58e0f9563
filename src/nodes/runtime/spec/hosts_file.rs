//! The `/etc/hosts` of a task that has several addresses. Pure.
//!
//! The engine lists the host name with all of them, in random order, and C libraries differ in whether they prefer IPv6. A server
//! that binds to its host name would listen on any one. Such a task therefore mounts a file that has only its primary address.
//!
//! An extra host would not do: it cannot name the default host name, which is the container's ID, and glibc would still prefer
//! the IPv6 address.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use bollard::models::Mount;
use swarm_domain::container::ContainerSpec;

use super::{ContainerCreationInput, endpoint, file_mount};

const TARGET: &str = "/etc/hosts";
/// The address of an extra host that the engine replaces with one of its host.
const HOST_GATEWAY: &str = "host-gateway";
const IPV6_ENTRIES: [(&str, &str); 5] = [
    ("::1", "localhost ip6-localhost ip6-loopback"),
    ("fe00::", "ip6-localnet"),
    ("ff00::", "ip6-mcastprefix"),
    ("ff02::1", "ip6-allnodes"),
    ("ff02::2", "ip6-allrouters"),
];

/// What the file depends on besides the task.
#[derive(Debug)]
pub(crate) struct HostsFileInput {
    /// The container's host name, which by default is the start of its ID.
    pub(crate) hostname: String,
    /// The addresses that `host-gateway` stands for.
    pub(crate) host_gateways: Vec<IpAddr>,
    pub(crate) kernel_has_ipv6: bool,
}

/// The path that all containers of a task mount; `None` if the task uses the engine's file.
pub(crate) fn mount_source(plan: &ContainerCreationInput) -> Option<PathBuf> {
    let is_needed = plan.networks.len() > 1 || plan.networks.iter().any(|it| it.dual.is_some());
    let directory = if plan.part.is_empty() { &plan.files_dir } else { plan.files_dir.parent()? };
    is_needed.then(|| directory.join("hosts"))
}

/// Adds the file to a container's mounts, unless the user mounts another one there. It is writable, as the engine's is.
pub(super) fn add_mount(plan: &ContainerCreationInput, mounts: &mut Vec<Mount>) {
    let is_taken =
        mounts.iter().flat_map(|it| &it.target).any(|it| Path::new(it) == Path::new(TARGET));
    if let Some(source) = mount_source(plan).filter(|_| !is_taken) {
        let read_only = plan.spec.task_template.container_spec.read_only.then_some(true);
        mounts.push(Mount { read_only, ..file_mount(&source, TARGET.to_owned()) });
    }
}

/// Splits a line `IP host [alias…]` into pairs of the address and a name.
fn entries(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut words = line.split_whitespace();
    let addr = words.next().unwrap_or_default();
    words.map(move |name| (addr, name))
}

/// Translates the spec's extra hosts to the engine's `host:IP`.
pub(super) fn extra_hosts(spec: &ContainerSpec) -> Vec<String> {
    spec.hosts
        .iter()
        .flat_map(|it| entries(it))
        .map(|(addr, name)| format!("{name}:{addr}"))
        .collect()
}

fn task_entries(plan: &ContainerCreationInput) -> impl Iterator<Item = (&str, &str)> {
    plan.spec.task_template.containers().flat_map(|it| &it.hosts).flat_map(|it| entries(it))
}

/// An extra host of the task whose address is `host-gateway`.
pub(crate) fn host_gateway_name(plan: &ContainerCreationInput) -> Option<&str> {
    task_entries(plan).find(|(addr, _)| *addr == HOST_GATEWAY).map(|(_, name)| name)
}

/// The addresses that `host-gateway` has in the file that the engine has written for a task.
pub(crate) fn host_gateways_in(plan: &ContainerCreationInput, file: &str) -> Vec<IpAddr> {
    let name = host_gateway_name(plan);
    let named = file.lines().flat_map(entries).filter(|it| Some(it.1) == name);
    let replaced = named.filter(|it| !task_entries(plan).any(|own| own == *it));
    let is_own =
        |addr: &IpAddr| addr.is_loopback() || plan.task.addresses.iter().any(|it| it.addr == *addr);
    replaced.filter_map(|(addr, _)| addr.parse().ok()).filter(|it| !is_own(it)).collect()
}

/// The file's content: that of the engine's, without the host name's other addresses.
pub(crate) fn content(plan: &ContainerCreationInput, input: &HostsFileInput) -> String {
    let mut text = String::new();
    let mut add = |addr: &str, names: &str| text.extend([addr, "\t", names, "\n"]);
    add("127.0.0.1", "localhost");
    let mut sysctls = plan.spec.task_template.containers().flat_map(|it| &it.sysctls);
    let disables_ipv6 =
        sysctls.any(|(name, value)| name == "net.ipv6.conf.all.disable_ipv6" && value == "1");
    if input.kernel_has_ipv6 && !disables_ipv6 {
        IPV6_ENTRIES.into_iter().for_each(|(addr, names)| add(addr, names));
    }
    for (addr, name) in task_entries(plan) {
        match addr {
            HOST_GATEWAY => input.host_gateways.iter().for_each(|it| add(&it.to_string(), name)),
            addr => add(addr, name),
        }
    }
    // A leader of version 0.7 may have put an internal network first.
    let primary = plan.networks.iter().min_by_key(|it| it.is_internal);
    if let Some(addr) = primary.and_then(|it| endpoint(&plan.task, it).ipam_config?.ipv4_address) {
        match input.hostname.split_once('.') {
            Some((short, _)) => add(&addr, &format!("{} {short}", input.hostname)),
            None => add(&addr, &input.hostname),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use swarm_domain::task::TaskAddress;

    use super::super::fixtures::plan_of;
    use super::super::mounts;
    use super::*;

    fn in_two_networks(container: &Value) -> ContainerCreationInput {
        let spec = json!({"TaskTemplate": {"ContainerSpec": container}});
        let mut plan = plan_of(serde_json::from_value(spec).unwrap());
        assert_eq!(mount_source(&plan), None, "one address needs no file");
        plan.networks.push(plan.networks[0].clone());
        plan.networks[1].subnet.base = [10, 1, 0, 0].into();
        let second = TaskAddress { addr: [10, 1, 0, 7].into(), ..plan.task.addresses[0] };
        std::sync::Arc::make_mut(&mut plan.task).addresses.push(second);
        plan
    }

    #[test]
    fn host_name_has_one_address_after_the_extra_hosts() {
        let mut plan = in_two_networks(&json!({"Hosts": ["192.0.2.1 a b", "host-gateway b"]}));
        let input = HostsFileInput {
            hostname: "web.test".to_owned(),
            host_gateways: host_gateways_in(&plan, "192.0.2.1\tb\n172.17.0.1\tb\n10.0.0.7\tweb\n"),
            kernel_has_ipv6: false,
        };
        let start = "127.0.0.1\tlocalhost\n192.0.2.1\ta\n192.0.2.1\tb\n172.17.0.1\tb\n";
        assert_eq!(content(&plan, &input), format!("{start}10.0.0.7\tweb.test web\n"));
        plan.networks[0].is_internal = true;
        assert_eq!(content(&plan, &input), format!("{start}10.1.0.7\tweb.test web\n"));
    }

    #[test]
    fn file_is_as_writable_as_the_container_and_yields_to_a_users_mount() {
        for (container, expected) in [
            (json!({}), ("/run/swarm/tasks/t/hosts", None)),
            (json!({"ReadOnly": true}), ("/run/swarm/tasks/t/hosts", Some(true))),
            (
                json!({"Mounts": [{"Type": "bind", "Source": "/srv/hosts", "Target": TARGET}]}),
                ("/srv/hosts", None),
            ),
        ] {
            let all = mounts(&in_two_networks(&container)).unwrap();
            let found = all.iter().filter(|it| it.target.as_deref() == Some(TARGET));
            let found: Vec<_> =
                found.map(|it| (it.source.as_deref().unwrap(), it.read_only)).collect();
            assert_eq!(found, [expected]);
        }
    }
}
