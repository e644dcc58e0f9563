//! Detects firewall rules of other programs that drop client traffic to published ports on this host. No rule of the
//! overlay can override them.
//!
//! Two counters show whether anything is dropped: `led` counts new connections before the filters of other programs, and
//! `passed` counts them afterwards (`rules::base`). The engine's own rules are inspected too, since they drop all clients
//! of a network that was created before the engine switched to nftables.

use std::collections::BTreeSet;
use std::io;

use swarm_env::Env;

use crate::desired::DesiredNetworkState;
use crate::iptables::ENGINE_TABLE;
use crate::kernel::nfnetlink::NetfilterSocket;
use crate::plan::vni_of;
use crate::program::run;
use crate::rules::TABLE;

/// The name prefix of the Docker Engine's nftables chains for packets to a bridge. The bridge's name follows it.
const BRIDGE_CHAIN_PREFIX: &str = "chain filter-forward-in__";

/// The number of new connections to published ports on this host, counted before and after the firewall rules of other
/// programs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct FirewallCounters {
    before_filters: u64,
    after_filters: u64,
}

impl FirewallCounters {
    /// Whether new connections to published ports have arrived since an earlier reading of the counters, and a firewall
    /// dropped all of them.
    const fn are_dropped_since(self, before: Self) -> bool {
        self.before_filters > before.before_filters && self.after_filters == before.after_filters
    }
}

/// The state of the check for firewall rules that block published ports.
#[derive(Debug, Default)]
pub(crate) struct FirewallCheck {
    filter: NetfilterSocket,
    before: FirewallCounters,
    /// The connection counters as read at the last firewall check.
    latest: FirewallCounters,
    /// A warning that describes the firewall rules that block published ports, and how to fix them; empty if nothing is
    /// blocked.
    text: String,
    /// Whether the administrator closes published ports with iptables, so that drops there are intended.
    pub(crate) are_drops_intended: bool,
}

impl FirewallCheck {
    /// Returns a warning that describes the firewall rules that block published ports, and how to fix them; empty if
    /// nothing is blocked.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Whether a firewall has dropped connections to published ports since the last check, and no warning about that is
    /// shown yet. This only reads two nftables counters.
    pub(crate) fn has_new_drops(&mut self) -> bool {
        let now = self.count();
        self.text.is_empty()
            && !self.are_drops_intended
            && now.is_ok_and(|now| now.are_dropped_since(self.before))
    }

    /// Checks again which firewall rules of other programs drop connections to published ports.
    pub(crate) async fn check(&mut self, env: &Env, desired: &DesiredNetworkState) {
        if desired.segments.is_empty() {
            *self = Self::default();
            return;
        }
        let now = self.count().unwrap_or(self.before);
        let has_changed = std::mem::replace(&mut self.latest, now) != now;
        let dropped = now.are_dropped_since(self.before);
        let text = match engine_warning(env, desired).await {
            Some(text) => text,
            None if dropped => {
                let found =
                    filters_that_drop(env, self.are_drops_intended.then_some("ip filter")).await;
                // If no responsible filter is found, the warning is cleared once the drops stop.
                if found.is_empty() && (!has_changed || self.are_drops_intended) {
                    String::new()
                } else {
                    foreign_firewall_warning(&found)
                }
            }
            None => String::new(),
        };
        // A drop stays reported until a connection passes or no rule drops any more.
        if !dropped || text.is_empty() {
            self.before = now;
        }
        self.text = text;
    }

    fn count(&mut self) -> io::Result<FirewallCounters> {
        let before_filters = self.filter.counter(TABLE, "led")?;
        let now = FirewallCounters {
            before_filters,
            after_filters: self.filter.counter(TABLE, "passed")?,
        };
        // Counters restart at 0 when the rules are reloaded.
        if now.before_filters < self.before.before_filters
            || now.after_filters < self.before.after_filters
        {
            self.before = FirewallCounters::default();
        }
        Ok(now)
    }
}

/// Returns the warning for networks whose client traffic the engine drops, if there are any.
async fn engine_warning(env: &Env, desired: &DesiredNetworkState) -> Option<String> {
    let line = ["list", "table", "ip", ENGINE_TABLE];
    let listed = run(env, "nft", &line, "").await.ok().filter(|listed| listed.success)?;
    let blocked = blocked_networks(&listed.stdout);
    let networks = desired.segments.values().filter(|it| !it.is_internal);
    let names = networks.filter(|it| blocked.contains(&it.vni)).map(|it| it.network.as_str());
    let names: Vec<_> = names.collect();
    (!names.is_empty()).then(|| {
        format!(
            "the Docker Engine drops client traffic to {}: it created these networks before it \
             switched to nftables, and recreates them once no container uses them: run `swarm \
             node update --availability drain NODE` for this node, then the same with `--availability active`",
            names.join(", ")
        )
    })
}

/// Returns the VNIs of the overlay networks whose bridge traffic is dropped by the Docker Engine's nftables table.
fn blocked_networks(table: &str) -> BTreeSet<u32> {
    let (mut found, mut bridge) = (BTreeSet::new(), None);
    for line in table.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix(BRIDGE_CHAIN_PREFIX) {
            bridge = vni_of(name.trim_end_matches(['{', ' ']), "ov");
        } else if line == "}" {
            bridge = None;
        } else if line.split(' ').any(|word| word == "drop") {
            found.extend(bridge);
        }
    }
    found
}

/// Returns the filter chains of other programs that may drop client traffic.
async fn filters_that_drop(env: &Env, skipped_table: Option<&str>) -> Vec<String> {
    let chains = match run(env, "nft", &["list", "chains"], "").await {
        Ok(listed) if listed.success => filters(&listed.stdout),
        _ => Vec::new(),
    };
    let mut named = Vec::new();
    for HostFirewallChain { table, name, drops } in chains {
        if skipped_table == Some(&table) {
            continue;
        }
        let mut line = vec!["list", "chain"];
        line.extend(table.split(' ').chain([name.as_str()]));
        let drops =
            drops || run(env, "nft", &line, "").await.is_ok_and(|it| has_drop_rule(&it.stdout));
        if drops {
            named.push(format!("chain {name} of table {table}"));
        }
    }
    named
}

/// Returns the warning for client traffic that another program's firewall drops.
fn foreign_firewall_warning(found: &[String]) -> String {
    let who = match found {
        [] => "a firewall on this host (`iptables -S`)".to_owned(),
        found => format!("this host's firewall ({})", found.join(", ")),
    };
    format!(
        "{who} drops client traffic to published ports: configure it to accept forwarded \
         packets with a translated destination (nftables: `ct status dnat accept`; iptables: `-m \
         conntrack --ctstate DNAT -j ACCEPT`)"
    )
}

/// Another program's nftables chain that filters forwarded packets.
#[derive(Debug, PartialEq, Eq)]
struct HostFirewallChain {
    /// The address family and name of the nftables table that contains the chain.
    table: String,
    name: String,
    /// Whether the chain's default policy is `drop`.
    drops: bool,
}

/// The chains of other programs that filter forwarded IPv4 packets, from the list of all chains.
fn filters(chains: &str) -> Vec<HostFirewallChain> {
    let (mut found, mut table, mut name) = (Vec::new(), "", "");
    for line in chains.lines().map(str::trim) {
        if let Some(rest) = line.strip_prefix("table ") {
            table = rest.trim_end_matches(['{', ' ']);
        } else if let Some(rest) = line.strip_prefix("chain ") {
            name = rest.trim_end_matches(['{', ' ']);
        } else if line.starts_with("type filter hook forward ") {
            let is_seen = table.starts_with("ip ") || table.starts_with("inet ");
            if is_seen && !matches!(table.split(' ').nth(1), Some(TABLE | ENGINE_TABLE)) {
                let drops = line.contains("policy drop");
                found.push(HostFirewallChain {
                    table: table.to_owned(),
                    name: name.to_owned(),
                    drops,
                });
            }
        }
    }
    found
}

fn has_drop_rule(chain: &str) -> bool {
    chain.split_whitespace().any(|word| matches!(word, "drop" | "reject"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bridge_is_blocked_if_the_engine_has_a_drop_rule() {
        let table = "table ip docker-bridges {
	chain filter-forward-in__ov4097 {
		ct state established,related counter packets 0 bytes 0 accept
		counter packets 0 bytes 0 accept comment \"UNPROTECTED\"
	}

	chain filter-forward-in__ov4098 {
		iifname \"ov4098\" counter packets 0 bytes 0 accept comment \"ICC\"
		counter packets 0 bytes 0 drop comment \"UNPUBLISHED PORT DROP\"
	}

	chain raw-PREROUTING {
		ip daddr 10.0.0.2 iifname != \"docker0\" counter packets 0 bytes 0 drop comment \"DROP DIRECT ACCESS\"
	}
}
";
        assert_eq!(blocked_networks(table), [4098].into());
    }

    #[test]
    fn foreign_forward_filters_are_found() {
        let chains = "table inet filter {
	chain input {
		type filter hook input priority filter; policy drop;
	}
	chain forward {
		type filter hook forward priority filter; policy drop;
	}
}
table inet swarm {
	chain filt_fwd {
		type filter hook forward priority filter - 10; policy accept;
	}
}
table ip6 filter {
	chain FORWARD {
		type filter hook forward priority filter; policy drop;
	}
}
table ip filter {
	chain FORWARD {
		type filter hook forward priority filter; policy accept;
	}
}
";
        let chain = |table: &str, name: &str, drops| HostFirewallChain {
            table: table.to_owned(),
            name: name.to_owned(),
            drops,
        };
        let wanted = [chain("inet filter", "forward", true), chain("ip filter", "FORWARD", false)];
        assert_eq!(filters(chains), wanted);
        assert!(has_drop_rule("\t\tip saddr 10.0.0.0/8 counter packets 1 bytes 2 drop\n"));
        assert!(!has_drop_rule("\t\tct status dnat accept\n"));
    }

    #[test]
    fn drops_are_detected_when_connections_arrive_and_none_passes() {
        let count =
            |before_filters, after_filters| FirewallCounters { before_filters, after_filters };
        assert!(count(3, 1).are_dropped_since(count(2, 1)));
        assert!(!count(3, 2).are_dropped_since(count(2, 1)), "some pass");
        assert!(!count(2, 1).are_dropped_since(count(2, 1)), "nobody came");
    }
}
