//! The flags of `swarm service update` that edit lists of strings.

use clap::Args;
use swarm_domain::service::TaskTemplate;
use swarm_domain::service::placement::Placement;
use swarm_values::env;

/// The flags that add and remove constraints, host entries, DNS settings and groups.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct ListEditFlags {
    /// Add or update a placement constraint
    #[arg(long, value_name = "EXPRESSION")]
    pub(super) constraint_add: Vec<String>,
    /// Remove a constraint
    #[arg(long, value_name = "EXPRESSION")]
    pub(super) constraint_rm: Vec<String>,
    /// Add a custom host-to-IP mapping (host:ip)
    #[arg(long, value_name = "HOST:IP", value_parser = env::host_entry)]
    pub(super) host_add: Vec<String>,
    /// Remove a custom host-to-IP mapping (host:ip, or host for all of its addresses)
    #[arg(long, value_name = "HOST[:IP]")]
    pub(super) host_rm: Vec<String>,
    /// Add or update a custom DNS server
    #[arg(long, value_name = "IP")]
    pub(super) dns_add: Vec<std::net::IpAddr>,
    /// Remove a custom DNS server
    #[arg(long, value_name = "IP")]
    pub(super) dns_rm: Vec<std::net::IpAddr>,
    /// Add or update a DNS option
    #[arg(long, value_name = "OPTION")]
    pub(super) dns_option_add: Vec<String>,
    /// Remove a DNS option
    #[arg(long, value_name = "OPTION")]
    pub(super) dns_option_rm: Vec<String>,
    /// Add or update a custom DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    pub(super) dns_search_add: Vec<String>,
    /// Remove a DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    pub(super) dns_search_rm: Vec<String>,
    /// Add an additional supplementary user group to the container
    #[arg(long, value_name = "GROUP")]
    pub(super) group_add: Vec<String>,
    /// Remove a previously added supplementary user group from the container
    #[arg(long, value_name = "GROUP")]
    pub(super) group_rm: Vec<String>,
}

/// Removes items from a list, then adds those that are not in the list yet.
pub(super) fn edit_list<T: Clone + PartialEq>(list: &mut Vec<T>, add: &[T], remove: &[T]) {
    list.retain(|known| !remove.contains(known));
    for item in add {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}

/// Whether a value of `--host-rm`, `HOST` or `HOST:IP`, matches a host entry of a spec, `IP HOST`.
pub(super) fn is_removed_host(entry: &str, removed: &str) -> bool {
    let (host, address) =
        removed.split_once(':').map_or((removed, None), |(host, ip)| (host, Some(ip)));
    let mut words = entry.split_whitespace();
    let (ip, name) = (words.next(), words.next());
    name == Some(host) && (address.is_none() || address == ip)
}

impl ListEditFlags {
    pub(super) fn apply(&self, task: &mut TaskTemplate) {
        let container = &mut task.container_spec;
        edit_list(&mut container.groups, &self.group_add, &self.group_rm);
        container.hosts.retain(|entry| !self.host_rm.iter().any(|it| is_removed_host(entry, it)));
        edit_list(&mut container.hosts, &self.host_add, &[]);
        let text = |list: &[std::net::IpAddr]| -> Vec<String> {
            list.iter().map(ToString::to_string).collect()
        };
        let changes_dns = !(self.dns_add.is_empty()
            && self.dns_rm.is_empty()
            && self.dns_option_add.is_empty()
            && self.dns_option_rm.is_empty()
            && self.dns_search_add.is_empty()
            && self.dns_search_rm.is_empty());
        if changes_dns {
            let dns = container.dns_config.get_or_insert_default();
            edit_list(&mut dns.nameservers, &text(&self.dns_add), &text(&self.dns_rm));
            edit_list(&mut dns.options, &self.dns_option_add, &self.dns_option_rm);
            edit_list(&mut dns.search, &self.dns_search_add, &self.dns_search_rm);
        }
        if !self.constraint_add.is_empty() || !self.constraint_rm.is_empty() {
            let placement: &mut Placement = task.placement.get_or_insert_default();
            edit_list(&mut placement.constraints, &self.constraint_add, &self.constraint_rm);
        }
    }
}
