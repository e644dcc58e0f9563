//! `swarm network allow`, `deny`, `rules`, `refused` and `test`: manages network policy.

use anyhow::bail;
use clap::Args;
use swarm_api_types::network_rules::ApiNetworkPolicyRule;
use swarm_domain::network::rule::{
    NetworkRule, RulePeer, RulePort, RuleVerdict, parse_destination,
};

use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::report::ReportArgs;
use crate::text::rows::{OutputRow, TableLayout};

const RULE_HELP: &str = "Examples:
  swarm network allow web --to db:5432         db now accepts only allowed connections
  swarm network deny web --to outside          or `--to hosts`, `--to 192.0.2.0/24`
  swarm network allow 203.0.113.0/24 --to web  external clients of published ports
  swarm network allow web --to db:5432 --rm    remove the rule

FROM is a service, `any` (all services), `outside` or an address. TO is a service, `outside`,
`hosts` or an address range. At least one side must be a service. PORT is the container port.

The most specific rule wins: with `deny any --to db` and `allow web --to db`, only web can connect
to db.";

/// The arguments of `swarm network allow` and `swarm network deny`, which add or remove network policy rules.
#[derive(Args, Clone, Debug)]
#[command(after_help = RULE_HELP)]
pub(crate) struct NetworkRuleArgs {
    /// Source of the connections
    #[arg(value_name = "FROM")]
    from: RulePeer,
    /// Destination of the connections, with an optional port; may be repeated
    #[arg(long, required = true, value_name = "TO[:PORT[/udp]]", value_parser = parse_destination)]
    to: Vec<(RulePeer, Option<RulePort>)>,
    /// Remove the rule
    #[arg(long, visible_alias = "remove")]
    rm: bool,
}

/// The arguments of `swarm network rules`, which lists the network policy rules.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm network rules
  swarm network rules db")]
pub(crate) struct ListNetworkRulesArgs {
    /// Only list the rules that refer to this service
    service: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

/// The arguments of `swarm network test`, which checks whether network policy allows a connection.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm network test web db:5432
  swarm network test web outside:443
  swarm network test outside web:80

Evaluates the rules without sending traffic. The exit status is 1 if the connection is denied.")]
pub(crate) struct NetworkPolicyTestArgs {
    /// Source: a service, `outside` or an address
    from: String,
    /// Destination, with an optional port: a service, `outside`, `hosts` or an address
    #[arg(value_name = "TO[:PORT[/udp]]")]
    to: String,
    #[command(flatten)]
    report: ReportArgs,
}

const RULES: TableLayout = TableLayout {
    template: "{{.Service}}\t{{.Rule}}\t{{.Source}}\t{{.AdminOnly}}",
    headings: &[
        ("Service", "SERVICE"),
        ("Rule", "RULE"),
        ("Source", "SET BY"),
        ("AdminOnly", "ADMIN ONLY"),
    ],
};

const RULE_LIST: ListDefinition = ListDefinition {
    table: RULES,
    identifier: "{{.Rule}}",
    filters: &[
        ("admin-only", FilterMatch::OneOf("AdminOnly", &["yes", "no"])),
        ("rule", FilterMatch::Substring("Rule")),
        ("service", FilterMatch::Exact("Service")),
        ("source", FilterMatch::Exact("Source")),
    ],
};

impl NetworkRuleArgs {
    /// Adds or removes network policy rules. All rules are validated before the first is sent to the daemon.
    pub(crate) async fn run(
        self,
        verdict: RuleVerdict,
        ctx: &mut CommandContext,
    ) -> anyhow::Result<()> {
        let rule = |(to, port)| NetworkRule::new(verdict, self.from.clone(), to, port);
        let rules = self.to.iter().cloned().map(rule).collect::<Result<Vec<_>, _>>();
        for rule in rules.map_err(anyhow::Error::msg)? {
            let text = rule.to_string();
            if self.rm {
                ctx.client.remove_network_rule(&rule).await?;
                ctx.out.line(format_args!("removed: {text}"))?;
            } else {
                ctx.client.add_network_rule(&rule).await?;
                ctx.out.line(text)?;
            }
        }
        Ok(())
    }
}

impl ListNetworkRulesArgs {
    /// Lists the network policy rules.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(RULE_LIST)?;
        if let Some(name) = &self.service {
            // An unknown service is an error, not an empty list.
            ctx.client.inspect_service_raw(name).await?;
        }
        let all = ctx.client.network_rules().await?;
        let names = |rule: &NetworkRule, name: &str| rule.services().any(|it| it == name);
        let is_asked = |it: &&ApiNetworkPolicyRule| {
            let Some(name) = &self.service else { return true };
            it.rule.parse().is_ok_and(|rule| names(&rule, name))
        };
        let rows = all.rules.iter().filter(is_asked).map(|it| {
            OutputRow::default()
                .with("Service", it.service.as_str())
                .with("Rule", it.rule.as_str())
                .with("Source", it.source.as_str())
                .with("AdminOnly", if it.admin_only { "yes" } else { "no" })
        });
        query.print(&mut ctx.out, rows)
    }
}

/// The arguments of `swarm network refused`, which lists the connections that network policy denied in the last hour.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm network refused")]
pub(crate) struct DeniedConnectionsArgs {
    #[command(flatten)]
    list: ListArgs,
}

const REFUSED: TableLayout = TableLayout {
    template: "{{.From}}\t{{.To}}\t{{.Packets}}\t{{.Node}}",
    headings: &[("From", "FROM"), ("To", "TO"), ("Packets", "PACKETS"), ("Node", "NODE")],
};

const REFUSED_LIST: ListDefinition = ListDefinition {
    table: REFUSED,
    identifier: "{{.From}} {{.To}}",
    filters: &[
        ("from", FilterMatch::Prefix("From")),
        ("node", FilterMatch::Exact("Node")),
        ("to", FilterMatch::Prefix("To")),
    ],
};

impl DeniedConnectionsArgs {
    /// Lists the connections that the nodes denied in the last hour.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(REFUSED_LIST)?;
        let all = ctx.client.denied_connections().await?;
        let rows = all.refused.iter().map(|it| {
            OutputRow::default()
                .with("From", it.from.as_str())
                .with("To", it.to.as_str())
                .with("Packets", it.packets.to_string())
                .with("Node", it.node.as_str())
        });
        query.print(&mut ctx.out, rows)
    }
}

impl NetworkPolicyTestArgs {
    /// Prints why a connection is allowed, or returns an error with the reason if it is denied.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let response = ctx.client.test_network_policy(&self.from, &self.to).await?;
        let reason = &response.reason;
        let plain = if response.permitted { format!("yes: {reason}\n") } else { String::new() };
        self.report.print(&mut ctx.out, &response, || plain)?;
        if !response.permitted {
            bail!("no: {reason}");
        }
        Ok(())
    }
}
