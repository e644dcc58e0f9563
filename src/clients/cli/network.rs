//! `swarm network`: manages overlay networks, the local engine's networks, and network policy.

mod rules;

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};
use swarm_client::filters::FilterArgs;
use swarm_domain::collections::DynSort as _;
use swarm_domain::network::ENCRYPTED;
use swarm_domain::network::rule::RuleVerdict;
use swarm_values::env::pairs;

use super::command_context::CommandContext;
use super::inspect::InspectResults;
use super::text::list::{FilterMatch, ListArgs, ListDefinition};
use super::text::rows::{OutputRow, TableLayout};
use super::text::units;
use rules::{DeniedConnectionsArgs, ListNetworkRulesArgs, NetworkPolicyTestArgs, NetworkRuleArgs};

/// The subcommands of `swarm network`, which manage networks and network policy.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Add a network policy rule that allows connections: `swarm network allow web --to db:5432`
    Allow(NetworkRuleArgs),
    /// Create a network
    #[command(after_help = "Examples:
  swarm network create back
  swarm network create --subnet 10.20.0.0/24 --label env=prod front
  swarm network create --internal db

Tasks and services get IP addresses on the network. Services on it resolve each other by name.")]
    Create(NetworkCreateArgs),
    /// Add a network policy rule that denies connections: `swarm network deny web --to outside`
    Deny(NetworkRuleArgs),
    /// Display detailed information on one or more networks
    #[command(after_help = "Examples:
  swarm network inspect --verbose back")]
    Inspect {
        /// Network names or IDs
        #[arg(value_name = "NETWORK", required = true)]
        networks: Vec<String>,
        /// Output format: 'json', or a Go template such as '{{.Name}}'
        #[arg(short, long, value_name = "FORMAT")]
        format: Option<String>,
        /// Also show the network's services and their tasks
        #[arg(short, long)]
        verbose: bool,
    },
    /// List networks
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm network ls --filter driver=overlay"
    )]
    Ls(ListArgs),
    /// Remove one or more networks that no service uses
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  swarm network rm back"
    )]
    Rm {
        /// Network names or IDs
        #[arg(value_name = "NETWORK", required = true)]
        networks: Vec<String>,
    },
    /// Remove all unused networks
    #[command(after_help = "Examples:
  swarm network prune --filter label=env=test")]
    Prune {
        /// Only remove networks that match the filter, such as label=env=test
        #[arg(long = "filter", value_name = "FILTER")]
        filters: Vec<String>,
        /// Accepted for compatibility with Docker; this command never prompts
        #[arg(short, long)]
        force: bool,
    },
    /// List the connections that network policy denied in the last hour
    Refused(DeniedConnectionsArgs),
    /// List network policy rules
    Rules(ListNetworkRulesArgs),
    /// Check whether network policy allows a connection, and show the deciding rule
    Test(NetworkPolicyTestArgs),
}

/// The arguments of `swarm network create`.
#[derive(Args, Clone, Debug)]
pub(crate) struct NetworkCreateArgs {
    /// Network name
    network: String,
    /// Network driver: overlay spans all nodes, other drivers are local to this host
    #[arg(short, long, value_name = "DRIVER", default_value = "overlay")]
    driver: String,
    /// Subnet in CIDR format [default: the next free subnet of the swarm's address pools]
    #[arg(long, value_name = "SUBNET")]
    subnet: Vec<String>,
    /// Enable IPv6; --subnet then also accepts an IPv6 subnet, such as fd00:1::/64
    #[arg(long)]
    ipv6: bool,
    /// Allocate addresses only from this range of the subnet
    #[arg(long, value_name = "RANGE")]
    ip_range: Option<String>,
    /// Reserve this gateway address; each node uses its own gateway
    #[arg(long, value_name = "IP")]
    gateway: Vec<String>,
    /// Reserve an address of the subnet for use outside the swarm
    #[arg(long = "aux-address", value_name = "NAME=IP")]
    aux_addresses: Vec<String>,
    /// Restrict external access to the network
    #[arg(long)]
    internal: bool,
    /// Enable manual container attachment
    #[arg(long)]
    attachable: bool,
    /// Set metadata on the network
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Set driver specific options, such as com.docker.network.driver.mtu=1400
    #[arg(short, long = "opt", value_name = "KEY=VALUE")]
    options: Vec<String>,
}

const NETWORKS: TableLayout = TableLayout {
    template: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}",
    headings: &[
        ("ID", "NETWORK ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("CreatedAt", "CREATED AT"),
        ("Internal", "INTERNAL"),
        ("Encrypted", "ENCRYPTED"),
        ("Labels", "LABELS"),
    ],
};

const NETWORK_LIST: ListDefinition = ListDefinition {
    table: NETWORKS,
    identifier: "{{.ID}}",
    filters: &[
        ("dangling", FilterMatch::Daemon),
        ("driver", FilterMatch::Daemon),
        ("id", FilterMatch::Daemon),
        ("label", FilterMatch::Daemon),
        ("name", FilterMatch::Daemon),
        ("scope", FilterMatch::Daemon),
        ("type", FilterMatch::Daemon),
    ],
};

impl NetworkCommand {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Allow(args) => args.run(RuleVerdict::Allow, ctx).await,
            Self::Deny(args) => args.run(RuleVerdict::Deny, ctx).await,
            Self::Refused(args) => args.run(ctx).await,
            Self::Rules(args) => args.run(ctx).await,
            Self::Test(args) => args.run(ctx).await,
            Self::Create(args) => {
                let id = ctx.client.create_network(&args.body()).await?;
                ctx.out.line(id)?;
                Ok(ctx.out.note(format_args!("Created network {}", args.network))?)
            }
            Self::Inspect { networks, format, verbose } => {
                let mut found = InspectResults::default();
                for name in &networks {
                    found.add(ctx.client.inspect_network_raw(name, verbose).await)?;
                }
                found.print(&mut ctx.out, format.as_deref())?;
                found.end()
            }
            Self::Ls(args) => list(ctx, &args).await,
            Self::Rm { networks } => {
                let mut failures = Vec::new();
                for name in &networks {
                    match ctx.client.remove_network(name).await {
                        Ok(()) => ctx.out.changed(name, format_args!("Removed network {name}"))?,
                        Err(error) => failures.push(format!("{error:#}")),
                    }
                }
                super::combine_failures(&failures)
            }
            Self::Prune { filters, force: _ } => {
                let pruned = ctx.client.prune_networks(&FilterArgs::parse(&filters)?).await?;
                let names = pruned.networks_deleted.unwrap_or_default();
                for name in &names {
                    ctx.out.changed(name, format_args!("Removed network {name}"))?;
                }
                Ok(())
            }
        }
    }
}

impl NetworkCreateArgs {
    fn body(&self) -> Value {
        let mut ranges: Vec<Map<String, Value>> = Vec::new();
        for subnet in &self.subnet {
            ranges.push([("Subnet".to_owned(), subnet.as_str().into())].into_iter().collect());
        }
        let reserved = Some(pairs(&self.aux_addresses)).filter(|pairs| !pairs.is_empty());
        let gateways = self.gateway.iter().map(|addr| ("Gateway", Value::from(addr.as_str())));
        let others = [
            self.ip_range.as_deref().map(|range| ("IPRange", range.into())),
            reserved.map(|pairs| ("AuxiliaryAddresses", json!(pairs))),
        ];
        for (name, value) in gateways.chain(others.into_iter().flatten()) {
            // Each value belongs to the subnet of its address family.
            let is_ipv6 = |value: &Value| value.as_str().is_some_and(|text| text.contains(':'));
            let family = is_ipv6(&value);
            // A second value for the same family is sent too, so that the daemon rejects it instead of it being dropped
            // silently.
            let index = ranges.iter().position(|range| {
                let fits = range.get("Subnet").is_none_or(|subnet| is_ipv6(subnet) == family);
                fits && !range.contains_key(name)
            });
            let index = index.unwrap_or_else(|| {
                ranges.push(Map::new());
                ranges.len() - 1
            });
            ranges[index].insert(name.to_owned(), value);
        }
        let mut body = json!({
            "Name": self.network,
            "Driver": self.driver,
            "Internal": self.internal,
            "Attachable": self.attachable,
            "IPAM": {"Driver": "default", "Config": ranges},
            "Options": pairs(&self.options),
            "Labels": pairs(&self.labels),
        });
        // The field is sent only if set, because an engine may have its own default.
        if self.ipv6 {
            body["EnableIPv6"] = true.into();
        }
        body
    }
}

async fn list(ctx: &mut CommandContext, args: &ListArgs) -> anyhow::Result<()> {
    let query = args.query(NETWORK_LIST)?;
    let mut found = ctx.client.list_networks(&query.daemon_filters()).await?;
    found.dyn_sort_by(|a, b| a.name.cmp(&b.name));
    let rows = found.iter().map(|network| {
        let option = network.options.as_ref().and_then(|options| options.get(ENCRYPTED));
        OutputRow::default()
            .with("ID", units::short_id(&network.id))
            .with("Name", network.name.as_str())
            .with("Driver", network.driver.as_str())
            .with("Scope", network.scope.as_str())
            .with("CreatedAt", network.created.as_str())
            .with("Internal", network.internal.to_string())
            .with("Encrypted", option.is_some_and(|value| value != "false").to_string())
            .with_labels(&network.labels.clone().unwrap_or_default())
    });
    query.print(&mut ctx.out, rows)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct NetworkCli {
        #[command(flatten)]
        args: NetworkCreateArgs,
    }

    #[test]
    fn create_request_matches_docker() {
        let words = "create --subnet 10.5.0.0/24 --ip-range 10.5.0.128/25 --gateway 10.5.0.1 \
                     --aux-address printer=10.5.0.130 --attachable --label a=b -o com.docker.network.driver.mtu=1400 back";
        let line = NetworkCli::try_parse_from(words.split_whitespace()).unwrap();
        let expected = json!({
            "Name": "back", "Driver": "overlay", "Internal": false, "Attachable": true,
            "IPAM": {"Driver": "default", "Config": [
                {"Subnet": "10.5.0.0/24", "IPRange": "10.5.0.128/25", "Gateway": "10.5.0.1",
                 "AuxiliaryAddresses": {"printer": "10.5.0.130"}},
            ]},
            "Options": {"com.docker.network.driver.mtu": "1400"},
            "Labels": {"a": "b"},
        });
        assert_eq!(line.args.body(), expected);
        let plain = NetworkCli::try_parse_from(["create", "back"]).unwrap().args.body();
        assert_eq!(plain["IPAM"]["Config"], json!([]));
        let words = "create --ipv6 --subnet fd00:1::/64 --subnet 10.5.0.0/24 --gateway 10.5.0.1 \
                     --gateway fd00:1::1 back";
        let dual = NetworkCli::try_parse_from(words.split_whitespace()).unwrap().args.body();
        let ranges = json!([
            {"Subnet": "fd00:1::/64", "Gateway": "fd00:1::1"},
            {"Subnet": "10.5.0.0/24", "Gateway": "10.5.0.1"},
        ]);
        assert_eq!((&dual["EnableIPv6"], &dual["IPAM"]["Config"]), (&json!(true), &ranges));
        let words = "create --gateway 10.5.0.1 --gateway 10.5.0.2 back";
        let two = NetworkCli::try_parse_from(words.split_whitespace()).unwrap().args.body();
        assert_eq!(two["IPAM"]["Config"].as_array().map(Vec::len), Some(2), "none is forgotten");
    }
}
