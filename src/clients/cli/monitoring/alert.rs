//! `swarm alert`: manages and tests the alerts on problems, resource usage and health.

use anyhow::bail;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use swarm_api_types::alerts::{AlertDeliveries, AlertDelivery, AlertStatusResponse};
use swarm_client::filters::FilterArgs;
use swarm_client::reply;
use swarm_domain::Nanos;
use swarm_domain::access::STACK;
use swarm_domain::cluster::alert::{Alert, FiringAlert};
use swarm_domain::cluster::alert_address::{format_name, placeholder};
use swarm_domain::text::duration;
use swarm_values::{UsageError, number};

use crate::command_context::CommandContext;
use crate::swarm::admin;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

/// The subcommands of `swarm alert`, which manage alert rules.
#[derive(Debug, Subcommand)]
pub(crate) enum AlertCommand {
    /// Create an alert, or replace the alert of the same name
    Set(SetAlertArgs),
    /// List alerts, whether they are firing, and their last delivery
    #[command(visible_alias = "list")]
    Ls(ListAlertsArgs),
    /// Remove one or more alerts
    #[command(visible_alias = "remove")]
    Rm(RemoveAlertsArgs),
    /// Send a test message and a heartbeat, and fail unless they are accepted
    Test(TestAlertArgs),
}

/// The arguments of `swarm alert set`, which creates or replaces an alert rule.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm alert set team --to https://hooks.slack.com/services/T0/B0/TOKEN
  swarm alert set mail --to 'smtp://me@example.com:PASSWORD@example.com?to=ops@example.com'
  swarm alert set phone --stack shop --to https://ntfy.sh/TOPIC
  swarm alert set alive --heartbeat https://example.com/ping/TOKEN
  swarm alert set busy --cpu 90 --for 5m
  swarm alert set shop --service web --cpu 150 --unhealthy --to https://example.com/alerts
  swarm alert set disk --disk 80     lower the threshold of the built-in 90 percent disk alert

Without a condition, an alert reports every problem of `swarm status` and every failed deployment,
and says when it is over. With a condition, it fires once per node or service when that has held
for the --for duration, and resolves when it has been false for as long.

The address selects the format: Slack, Discord, Teams, Telegram, ntfy, mail (smtp:// or smtps://),
or else the JSON of Prometheus Alertmanager. For your own server, name the format, as in
ntfy+https://HOST/TOPIC.")]
pub(crate) struct SetAlertArgs {
    /// Alert name
    name: String,
    /// Fire when CPU usage exceeds this percentage of a node's CPUs, or of a task's CPU limit (else its reservation, else
    /// one CPU)
    #[arg(long, value_name = "PERCENT", value_parser = number::percent)]
    cpu: Option<u32>,
    /// Fire when memory usage exceeds this percentage of a node's memory, or of a task's limit or reservation
    #[arg(long, value_name = "PERCENT", value_parser = number::percent)]
    memory: Option<u32>,
    /// Fire when a node's fullest file system exceeds this percentage
    #[arg(long, value_name = "PERCENT", value_parser = number::percent)]
    disk: Option<u32>,
    /// Fire when a node is not ready or a service runs fewer tasks than desired
    #[arg(long)]
    unhealthy: bool,
    /// How long the condition must hold before the alert fires (default 5m; without a condition 30s)
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse_extended)]
    lasting: Option<Nanos>,
    /// Only monitor this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Monitor this service
    #[arg(long, value_name = "SERVICE", conflicts_with = "node")]
    service: Option<String>,
    /// Only report the problems and deployments of this stack
    #[arg(long, value_name = "STACK", value_parser = NonEmptyStringValueParser::new())]
    stack: Option<String>,
    /// Address to which messages are sent; it is never shown again
    #[arg(long, visible_alias = "webhook", value_name = "URL")]
    to: Option<String>,
    /// URL of an outside monitor, which the leader requests every minute
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    heartbeat: Option<String>,
}

/// The arguments of `swarm alert test`, which tries the addresses of an alert.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm alert test team")]
pub(crate) struct TestAlertArgs {
    /// Alert name
    name: String,
}

/// The arguments of `swarm alert ls`, which lists the alert rules and whether they are firing.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm alert ls
  swarm alert ls --format '{{.Name}} {{.Firing}}'")]
pub(crate) struct ListAlertsArgs {
    #[command(flatten)]
    list: ListArgs,
}

/// The arguments of `swarm alert rm`, which removes alert rules.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm alert rm busy shop")]
pub(crate) struct RemoveAlertsArgs {
    /// Alert names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

const ALERT_TABLE: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.When}}\t{{.For}}\t{{.About}}\t{{.Firing}}\t{{.To}}\t{{.Delivery}}",
    headings: &[
        ("Name", "NAME"),
        ("When", "WHEN"),
        ("For", "FOR"),
        ("About", "ABOUT"),
        ("Firing", "FIRING"),
        ("State", "STATE"),
        ("To", "TO"),
        ("Delivery", "DELIVERY"),
        ("Webhook", "WEBHOOK"),
    ],
};

const ALERT_LIST: ListDefinition = ListDefinition {
    table: ALERT_TABLE,
    identifier: "{{.Name}}",
    filters: &[
        ("about", FilterMatch::Substring("About")),
        ("name", FilterMatch::Prefix("Name")),
        ("state", FilterMatch::OneOf("State", &["firing", "inactive"])),
    ],
};

impl AlertCommand {
    /// Sets, lists, tests or removes alerts.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        ctx.client.require_admin("alert").await?;
        let cluster = ctx.client.inspect_swarm().await?;
        let mut spec = cluster.spec.clone();
        let alerts = spec.alerts.get_or_insert_default();
        match self {
            Self::Ls(list) => return list.print(ctx, &cluster).await,
            Self::Test(test) => return test.run(ctx, &cluster).await,
            Self::Set(set) => {
                let alert = set.alert(ctx).await?;
                let name = alert.name.clone();
                match alerts.iter_mut().find(|known| known.name == name) {
                    Some(known) => *known = alert,
                    None => alerts.push(alert),
                }
                admin::update(ctx, &cluster, &spec, None).await?;
                ctx.out.changed(
                    &name,
                    format_args!("Saved alert {name}. Try it with `swarm alert test {name}`"),
                )?;
            }
            Self::Rm(remove) => {
                for name in &remove.names {
                    let Some(index) = alerts.iter().position(|alert| alert.name == *name) else {
                        bail!("{}", unknown_alert_message(name));
                    };
                    alerts.remove(index);
                }
                admin::update(ctx, &cluster, &spec, None).await?;
                for name in &remove.names {
                    ctx.out.changed(name, format_args!("Removed alert {name}"))?;
                }
            }
        }
        Ok(())
    }
}

fn unknown_alert_message(name: &str) -> String {
    if Alert::defaults().iter().any(|it| it.name == *name) {
        return format!(
            "cannot remove the built-in alert {name}: disable it with `swarm alert set {name} \
             --{name} 100`, or set another threshold"
        );
    }
    format!("no such alert: {name}; see `swarm alert ls`")
}

impl SetAlertArgs {
    /// Builds the alert from the flags, and checks that the node or service that it refers to exists.
    async fn alert(self, ctx: &mut CommandContext) -> anyhow::Result<Alert> {
        let has_empty_address = self.to.as_deref() == Some("");
        let mut alert = Alert {
            name: self.name,
            cpu: self.cpu,
            memory: self.memory,
            disk: self.disk,
            unhealthy: self.unhealthy,
            node: self.node.unwrap_or_default(),
            service: self.service.unwrap_or_default(),
            stack: self.stack.unwrap_or_default(),
            heartbeat: self.heartbeat.unwrap_or_default(),
            webhook: self.to.unwrap_or_default(),
            ..Alert::default()
        };
        alert.lasting = self.lasting.unwrap_or_else(|| alert.default_lasting());
        alert.check_new().map_err(UsageError)?;
        if has_empty_address && !alert.has_condition() {
            bail!(UsageError("--to is empty: give it an address, or omit it".to_owned()));
        }
        let in_stack = FilterArgs::default().with("label", &format!("{STACK}={}", alert.stack));
        if !alert.stack.is_empty() && ctx.client.list_services(&in_stack).await?.is_empty() {
            ctx.out.note(format!(
                "There is no stack {} yet: the alert applies once it is deployed.",
                alert.stack
            ))?;
        }
        // The alert refers to a node or service by name, so that a replacement of the same name is watched as well.
        if !alert.node.is_empty() {
            let _known = ctx.client.inspect_node(&alert.node).await?;
        }
        if !alert.service.is_empty() {
            let service = ctx.client.inspect_service(&alert.service).await?;
            let checked = alert.check_service(&service.spec);
            checked.map_err(UsageError)?;
            return Ok(Alert { service: service.spec.name, ..alert });
        }
        Ok(alert)
    }
}

impl TestAlertArgs {
    async fn run(
        &self,
        ctx: &mut CommandContext,
        cluster: &reply::ApiCluster,
    ) -> anyhow::Result<()> {
        let name = &self.name;
        if cluster.spec.all_alerts().iter().all(|it| it.name != *name) {
            bail!("{}", unknown_alert_message(name));
        }
        let (tested, mut errors) = (ctx.client.test_alert(name).await?, Vec::new());
        for (what, delivery) in [("test message", tested.message), ("heartbeat", tested.heartbeat)]
        {
            match delivery.map(|it| it.error) {
                Some(Some(error)) => errors.push(format!("the {what} was not delivered: {error}")),
                Some(None) => ctx.out.line(format!("{name}: the {what} was delivered"))?,
                None => {}
            }
        }
        if !errors.is_empty() {
            bail!(
                "{name}: {}; repair the receiver, or set the alert again with another address",
                errors.join("; ")
            );
        }
        Ok(())
    }
}

impl ListAlertsArgs {
    async fn print(
        &self,
        ctx: &mut CommandContext,
        cluster: &reply::ApiCluster,
    ) -> anyhow::Result<()> {
        let (alerts, statuses) = (cluster.spec.all_alerts(), ctx.client.alert_statuses().await?);
        let rows = alerts.iter().map(|alert| row(alert, &cluster.firing, &statuses));
        self.list.query(ALERT_LIST)?.print(&mut ctx.out, rows)
    }
}

fn describe_deliveries(deliveries: &AlertDeliveries) -> String {
    let describe = |it: &AlertDelivery, success: &str| match &it.error {
        Some(error) => format!("failed: {error}"),
        None => format!("{success} {}", it.at),
    };
    let message = deliveries.message.iter().map(|it| describe(it, "sent"));
    let heartbeat =
        deliveries.heartbeat.iter().map(|it| format!("heartbeat {}", describe(it, "since")));
    Vec::from_iter(message.chain(heartbeat)).join("; ")
}

fn row(alert: &Alert, firing: &[FiringAlert], statuses: &[AlertStatusResponse]) -> OutputRow {
    let status = statuses.iter().find(|it| it.name == alert.name).cloned().unwrap_or_default();
    let to = (!alert.webhook.is_empty()).then(|| format_name(&alert.webhook));
    let to = to.into_iter().chain((!alert.heartbeat.is_empty()).then_some("heartbeat"));
    let limits = [("cpu", alert.cpu), ("memory", alert.memory), ("disk", alert.disk)];
    let limits =
        limits.into_iter().filter_map(|(name, limit)| Some(format!("{name} > {}%", limit?)));
    let when = limits.chain(alert.unhealthy.then(|| "unhealthy".to_owned()));
    let when = when.chain(alert.reports_incidents().then(|| "any problem".to_owned()));
    let about = match (alert.node.as_str(), alert.service.as_str()) {
        _ if !alert.stack.is_empty() => format!("stack {}", alert.stack),
        _ if !alert.has_condition() => "the cluster".to_owned(),
        ("", "") if alert.unhealthy => "all nodes and services".to_owned(),
        ("", "") => "all nodes".to_owned(),
        ("", service) => format!("service {service}"),
        (node, _) => format!("node {node}"),
    };
    let fires = firing.iter().filter(|it| it.cause.alert == alert.name && it.ended.is_none());
    let fires: Vec<String> =
        fires.map(|it| format!("{}: {}", it.name, it.text)).chain(status.incidents).collect();
    OutputRow::default()
        .with("Name", alert.name.as_str())
        .with("When", when.collect::<Vec<_>>().join(" or "))
        .with("For", units::go_duration(alert.lasting.0))
        .with("About", about)
        .with("Firing", if fires.is_empty() { "no".to_owned() } else { fires.join("; ") })
        .with("State", if fires.is_empty() { "inactive" } else { "firing" })
        .with("To", Vec::from_iter(to).join(", "))
        .with("Delivery", describe_deliveries(&status.deliveries))
        .with("Webhook", placeholder(&alert.webhook))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_alert_condition_target_and_firing_state() {
        let firing: Vec<FiringAlert> = serde_json::from_value(serde_json::json!([{
            "Alert": "disk", "Measure": "disk", "Kind": "node", "ID": "a", "Name": "host-1",
            "Text": "disk at 93%, above 90%", "Since": 1,
        }]))
        .unwrap();
        let rows = Alert::defaults().iter().map(|alert| row(alert, &firing, &[])).collect();
        let text = ALERT_TABLE.text(None, rows).unwrap();
        let lines: Vec<_> =
            text.lines().map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            lines,
            [
                "NAME WHEN FOR ABOUT FIRING TO DELIVERY",
                "disk disk > 90% 5m0s all nodes host-1: disk at 93%, above 90%",
                "memory memory > 95% 5m0s all nodes no",
            ]
        );
    }
}
