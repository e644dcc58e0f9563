//! `swarm service autoscale`: horizontal autoscaling of a service by CPU, memory or request rate.

use anyhow::bail;
use clap::Args;
use swarm_client::extensions::services::ReplicasAfterAutoscaling;
use swarm_client::filters::FilterArgs;
use swarm_client::reply;
use swarm_domain::Nanos;
use swarm_domain::collections::DynSort as _;
use swarm_domain::service::autoscale::{
    Autoscale as Policy, ScaleRecommendation, UtilizationBasis,
};
use swarm_domain::service::scaling_schedule::ScalingSchedule;
use swarm_domain::text::duration;
use swarm_values::{UsageError, number};

use crate::command_context::CommandContext;
use crate::monitoring::top::total_usage;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition, ListQuery};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

/// The arguments of `swarm service autoscale`, which sets, shows or removes a service's autoscaling policy.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service autoscale web --min 2 --max 10 --cpu 70
  swarm service autoscale web --max 20                     change a single setting
  swarm service autoscale web --max 10 --cpu 50 --dry-run  preview the scaling decision
  swarm service autoscale                                  list all autoscaled services
  swarm service autoscale web --off                        disable, keeping the replica count
  swarm service autoscale web --max 20 --requests 100      scale by request rate
  swarm service autoscale web --schedule 'start=0 8 * * 1-5,end=0 18 * * 1-5,min=10'

Percentages refer to the task's limit, else its reservation, else one CPU. A schedule overrides min,
max or both between its start and end, which are cron expressions in UTC unless it sets a time zone
(timezone=Europe/Berlin). If several schedules are active, the last one applies.")]
pub(crate) struct AutoscaleArgs {
    /// Service name or ID; without it and without options, list all autoscaled services
    service: Option<String>,
    /// Minimum number of replicas (default 1)
    #[arg(long, value_name = "COUNT")]
    min: Option<u64>,
    /// Maximum number of replicas
    #[arg(long, value_name = "COUNT")]
    max: Option<u64>,
    /// Target average CPU usage of the tasks (default 80 if no other target is set)
    #[arg(long, value_name = "PERCENT", value_parser = number::percent, visible_alias = "cpu-percent")]
    cpu: Option<u32>,
    /// Target average memory usage of the tasks
    #[arg(long, value_name = "PERCENT", value_parser = number::percent)]
    memory: Option<u32>,
    /// Target rate per second and task of requests through the reverse proxy, plus new connections to the service's virtual IP
    /// and published ports
    #[arg(long, value_name = "COUNT")]
    requests: Option<u32>,
    /// Override --min or --max during a recurring period; may be repeated. Replaces all existing schedules; an empty
    /// value removes them
    #[arg(long = "schedule", value_name = "SCHEDULE", value_parser = schedule)]
    schedules: Vec<ScheduleArg>,
    /// Minimum time between two scale-ups (default 30s)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    up_cooldown: Option<Nanos>,
    /// How long fewer replicas must have been sufficient before scaling down (default 5m)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    down_cooldown: Option<Nanos>,
    /// Ignore a new task's usage for this long (default 30s), or until it is healthy if it has a health check
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    start_period: Option<Nanos>,
    /// Show the scaling decision for the current load, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Disable autoscaling
    #[arg(long, visible_aliases = ["disable", "rm"],
          conflicts_with_all = ["min", "max", "cpu", "memory", "requests", "schedules", "up_cooldown", "down_cooldown", "start_period", "dry_run"])]
    off: bool,
    #[command(flatten)]
    list: ListArgs,
}

/// The value of one `--schedule` flag: a recurring period with different autoscaling limits, or `None` to remove the
/// service's existing schedules.
type ScheduleArg = Option<ScalingSchedule>;

fn schedule(text: &str) -> Result<ScheduleArg, String> {
    if text.trim().is_empty() { Ok(None) } else { text.parse().map(Some) }
}

const AUTOSCALE_TABLE: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.Targets}}\t{{.Min}}\t{{.Max}}\t{{.Replicas}}\t{{.LastChange}}",
    headings: &[
        ("Name", "NAME"),
        ("Targets", "TARGETS"),
        ("Min", "MIN"),
        ("Max", "MAX"),
        ("Replicas", "REPLICAS"),
        ("Desired", "DESIRED"),
        ("LastChange", "LAST CHANGE"),
        ("UpCooldown", "UP COOLDOWN"),
        ("DownCooldown", "DOWN COOLDOWN"),
        ("StartPeriod", "START PERIOD"),
        ("Schedules", "SCHEDULES"),
    ],
};

const AUTOSCALE_LIST: ListDefinition = ListDefinition {
    table: AUTOSCALE_TABLE,
    identifier: "{{.Name}}",
    filters: &[("name", FilterMatch::Prefix("Name")), ("target", FilterMatch::Prefix("Targets"))],
};

impl AutoscaleArgs {
    /// Sets, shows or removes the autoscaling policy of a service.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(AUTOSCALE_LIST)?;
        let Some(name) = &self.service else {
            if self.is_change() || self.off || self.dry_run {
                let text =
                    "a service name is required, as in `swarm service autoscale SERVICE --max 10`";
                bail!(UsageError(text.to_owned()));
            }
            return list_policies(ctx, &query).await;
        };
        let service = ctx.client.inspect_service(name).await?;
        if self.off {
            if service.autoscale.is_none() {
                bail!("autoscaling is not enabled for {name}");
            }
            ctx.client.disable_autoscaling(&service.id, ReplicasAfterAutoscaling::Current).await?;
            let replicas = service.spec.replicas().unwrap_or_default();
            let text = format!("{name} stays at {replicas} replicas");
            let printed =
                if query.is_default_table() { ctx.out.line(text) } else { ctx.out.note(text) };
            return Ok(printed?);
        }
        if !self.is_change() && !self.dry_run {
            if service.autoscale.is_none() {
                bail!(
                    "autoscaling is not enabled for {name}: enable it with `swarm service \
                     autoscale {name} --max 10 --cpu 70`"
                );
            }
            return print_policies(ctx, &query, &[service]).await;
        }
        let policy = self.policy(&service)?;
        if let Err(wrong) = policy.check(&service.spec) {
            bail!(UsageError(wrong));
        }
        if !self.dry_run {
            ctx.client.enable_autoscaling(&service.id, &policy).await?;
        }
        let verdict = evaluate_policy(ctx, &service, &policy).await?;
        if !query.is_default_table() {
            return query.print(&mut ctx.out, [row(&service, &policy, &verdict)]);
        }
        ctx.out.line(self.summary(&service, &policy, &verdict))?;
        Ok(())
    }

    fn is_change(&self) -> bool {
        let counts = self.min.is_some() || self.max.is_some();
        let targets = self.cpu.is_some() || self.memory.is_some() || self.requests.is_some();
        counts
            || targets
            || !self.schedules.is_empty()
            || self.up_cooldown.is_some()
            || self.down_cooldown.is_some()
            || self.start_period.is_some()
    }

    /// Returns the service's current autoscaling policy with the command's flags applied.
    fn policy(&self, service: &reply::ApiService) -> anyhow::Result<Policy> {
        let known = service.autoscale.clone().or_else(|| self.max.map(Policy::up_to));
        let Some(known) = known else {
            bail!(UsageError("--max is required to enable autoscaling".to_owned()));
        };
        let mut policy = Policy {
            min: self.min.unwrap_or(known.min),
            max: self.max.unwrap_or(known.max),
            cpu: self.cpu.or(known.cpu),
            memory: self.memory.or(known.memory),
            requests: self.requests.or(known.requests),
            up_cooldown: self.up_cooldown.unwrap_or(known.up_cooldown),
            down_cooldown: self.down_cooldown.unwrap_or(known.down_cooldown),
            start_period: self.start_period.unwrap_or(known.start_period),
            schedules: match self.schedules.as_slice() {
                [] => known.schedules,
                planned => planned.iter().flatten().cloned().collect(),
            },
        };
        if policy.has_no_target() {
            policy.cpu = Some(Policy::CPU);
        }
        Ok(policy)
    }

    fn summary(
        &self,
        service: &reply::ApiService,
        policy: &Policy,
        verdict: &ScaleRecommendation,
    ) -> String {
        let name = &service.spec.name;
        let gauges: Vec<String> = verdict.gauges.iter().map(ToString::to_string).collect();
        let gauges = gauges.join("; ");
        if self.dry_run {
            let (now, wanted) = (service.spec.replicas().unwrap_or_default(), verdict.wanted);
            return format!("{name}: {now} replicas now, {wanted} desired; {gauges}");
        }
        format!("{name} autoscales between {} and {} replicas; {gauges}", policy.min, policy.max)
    }
}

async fn list_policies(ctx: &mut CommandContext, query: &ListQuery) -> anyhow::Result<()> {
    let mut services = ctx.client.list_services(&FilterArgs::default()).await?;
    services.retain(|service| service.autoscale.is_some());
    services.dyn_sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    print_policies(ctx, query, &services).await
}

async fn print_policies(
    ctx: &mut CommandContext,
    query: &ListQuery,
    services: &[reply::ApiService],
) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for service in services {
        let Some(policy) = &service.autoscale else { continue };
        let verdict = evaluate_policy(ctx, service, policy).await?;
        rows.push(row(service, policy, &verdict));
    }
    query.print(&mut ctx.out, rows)
}

async fn evaluate_policy(
    ctx: &CommandContext,
    service: &reply::ApiService,
    policy: &Policy,
) -> anyhow::Result<ScaleRecommendation> {
    let load = total_usage(&ctx.client.usage(Some(&service.id)).await?);
    Ok(policy.recommend(&service.spec, service.spec.replicas().unwrap_or_default(), &load))
}

fn row(service: &reply::ApiService, policy: &Policy, verdict: &ScaleRecommendation) -> OutputRow {
    let targets = verdict.gauges.iter();
    let targets = targets.map(|it| match it.basis {
        UtilizationBasis::Number => format!("{} {}/{}", it.what, it.percent(), it.target),
        _ => format!("{} {}%/{}%", it.what, it.percent(), it.target),
    });
    let last = service.autoscaled.as_ref().filter(|it| !it.message.is_empty());
    let last = last.map(|it| {
        let ago = units::ago(&it.at, crate::os::now()).to_lowercase();
        format!("{} to {}, {ago} ({})", it.before, it.replicas, it.message)
    });
    OutputRow::default()
        .with("Name", service.spec.name.as_str())
        .with("Targets", targets.collect::<Vec<_>>().join(", "))
        .with("Min", policy.min)
        .with("Max", policy.max)
        .with("Replicas", service.spec.replicas().unwrap_or_default())
        .with("Desired", verdict.wanted)
        .with("LastChange", last.unwrap_or_default())
        .with("UpCooldown", units::go_duration(policy.up_cooldown.0))
        .with("DownCooldown", units::go_duration(policy.down_cooldown.0))
        .with("StartPeriod", units::go_duration(policy.start_period.0))
        .with("Schedules", policy.schedules.iter().map(ToString::to_string).collect::<Vec<_>>())
}
