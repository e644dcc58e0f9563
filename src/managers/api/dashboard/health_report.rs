//! The health report that accompanies each message of the dashboard's stream.
//!
//! It is the report of `swarm status` for the caller's account, and decides all colours. An object is red or amber exactly if a
//! problem concerns it, blue while it changes, and grey if it does no work. Usage and failed requests do not change its colour.

use std::collections::BTreeMap;

use swarm_api_types::map::ClusterOverviewRows;
use swarm_api_types::map::health::{
    AbbreviatedNames, HealthIndicator, HealthSummary, HealthTone, HealthUpdate,
};
use swarm_app::Caller;
use swarm_domain::collections::CollectMap as _;
use swarm_health::indicators::{HealthLevel, Indicator, Indicators};
use swarm_health::precautions::{services_without_alert, volumes_without_backup};
use swarm_state::View;

use crate::context::HandlerContext;
use crate::extensions::backups;
use crate::monitoring::{alarms, status};

const MAX_LISTED_NAMES: usize = 3;

/// A report on what one caller may see, with the state that it describes.
pub(super) struct CallerReport {
    pub(super) view: View,
    summary: HealthSummary,
    indicators: Indicators,
}

impl CallerReport {
    /// Reports on the present state; `None` if this node has none. It reads all tasks.
    pub(super) fn new(ctx: &HandlerContext, caller: &Caller) -> Option<Self> {
        let mut check = alarms::check(ctx);
        let (view, report) = (check.view.clone()?, check.restrict_to(caller));
        let mut indicators = Indicators::new(&check.inputs(), &check.raised, &report, &|id| {
            caller.sees_service(&view, id)
        });
        if !caller.sees_everything() {
            indicators.volumes.retain(|(_, name), _| caller.sees_volume(&view, name));
            indicators.routes.retain(|(service, _), _| caller.sees_service_named(&view, service));
        }
        let without_alert =
            if caller.is_admin() { services_without_alert(&view) } else { Vec::new() };
        let mut without_backup = volumes_without_backup(&view);
        without_backup
            .retain(|_, id| caller.is_admin() || caller.deploys_stack(view.stack_of_service(*id)));
        let schedule = ctx.deps.control.state().backups.filter(|_| caller.sees_everything());
        let summary = HealthSummary {
            name: check.diagnostics.local.name.clone(),
            has_leader: check.diagnostics.local.has_leader == Some(true),
            tone: tone(report.level()),
            verdict: report.verdict,
            backups: schedule.as_ref().map(backups::schedule),
            cluster: report
                .cluster
                .map(|it| status::cluster(&check, &it, ctx.store().ok().as_ref())),
            alarms: check.raised.iter().map(|it| status::alarm(it, Some(&view))).collect(),
            problems: report.problems.into_iter().map(status::problem).collect(),
            omitted_problems: report.omitted_problems,
            without_alert: abbreviate(
                without_alert.iter().filter_map(|id| Some(view.service(*id)?.name.as_str())),
            ),
            without_backup: abbreviate(without_backup.keys().copied()),
        };
        Some(Self { view, summary, indicators })
    }

    /// Returns the update for a client that has the indicators `sent`, and replaces these.
    pub(super) fn into_update(self, sent: &mut Indicators) -> HealthUpdate {
        let before = std::mem::replace(sent, self.indicators);
        HealthUpdate {
            summary: self.summary,
            services: changes(&self.view, &sent.services, &before.services, ToString::to_string),
            stacks: changes(&self.view, &sent.stacks, &before.stacks, String::clone),
            nodes: changes(&self.view, &sent.nodes, &before.nodes, ToString::to_string),
            volumes: changes(&self.view, &sent.volumes, &before.volumes, |(node, name)| {
                format!("{node}/{name}")
            }),
            routes: changes(&self.view, &sent.routes, &before.routes, |(service, name)| {
                format!("{service}/{name}")
            }),
        }
    }
}

fn abbreviate<'a>(mut names: impl Iterator<Item = &'a str>) -> AbbreviatedNames {
    let first: Vec<_> = names.by_ref().take(MAX_LISTED_NAMES).map(str::to_owned).collect();
    AbbreviatedNames { count: first.len() + names.count(), first }
}

fn changes<K: Ord>(
    view: &View,
    now: &BTreeMap<K, Indicator>,
    before: &BTreeMap<K, Indicator>,
    key_text: fn(&K) -> String,
) -> ClusterOverviewRows<HealthIndicator> {
    let changed = now.keys().chain(before.keys()).filter(|key| now.get(key) != before.get(key));
    changed.map(|key| (key_text(key), now.get(key).map(|it| indicator(view, it)))).collect_map()
}

fn indicator(view: &View, indicator: &Indicator) -> HealthIndicator {
    HealthIndicator {
        tone: tone(indicator.level),
        label: indicator.label.clone(),
        reason: indicator.reason.clone(),
        alarms: indicator.alarms.iter().map(|it| status::alarm(it, Some(view))).collect(),
    }
}

const fn tone(level: HealthLevel) -> HealthTone {
    match level {
        HealthLevel::Critical => HealthTone::Bad,
        HealthLevel::Warning => HealthTone::Warning,
        HealthLevel::Progressing => HealthTone::Busy,
        HealthLevel::Healthy => HealthTone::Good,
        HealthLevel::Inactive => HealthTone::Idle,
    }
}
