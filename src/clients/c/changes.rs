//! Converts the differences between successive messages of `/x/v1/map` into events for the C callback.

use std::collections::BTreeMap;

use swarm_api_types::map::{ClusterOverviewService, ClusterOverviewTask, ClusterOverviewUpdate};

use super::convert::short_name;
use super::types::containerv_event::{self, *};

/// An event for the C callback: the event's type, the service's name and a message.
pub(super) type CallbackEvent = (containerv_event, String, String);

/// The last known state of the services and tasks of a stack that a C caller monitors.
#[derive(Debug)]
pub(super) struct WatchedStackState {
    application: String,
    services: BTreeMap<String, ClusterOverviewService>,
    tasks: BTreeMap<String, ClusterOverviewTask>,
    is_initialized: bool,
}

impl WatchedStackState {
    pub(super) fn new(application: String) -> Self {
        let (services, tasks) = (BTreeMap::new(), BTreeMap::new());
        Self { application, services, tasks, is_initialized: false }
    }

    /// Updates the monitored stack's state with one message from the daemon's stream of cluster state changes, and
    /// returns the resulting events for the C callback. The first message yields each service's health; later messages
    /// yield changes.
    pub(super) fn next(&mut self, line: ClusterOverviewUpdate) -> Vec<CallbackEvent> {
        let mut services = line.services.unwrap_or_default();
        let mut tasks = line.tasks.unwrap_or_default();
        if line.whole {
            // Objects that were removed while the stream was disconnected appear in no row.
            for id in self.services.keys() {
                services.entry(id.clone()).or_default();
            }
            for id in self.tasks.keys() {
                tasks.entry(id.clone()).or_default();
            }
        }
        let mut records = Vec::new();
        let is_ours =
            |row: &ClusterOverviewService| row.stack.as_deref() == Some(&*self.application);
        for (id, row) in services {
            let before = self.services.get(&id);
            let now = row.filter(|row| is_ours(row));
            let name = now.as_ref().or(before).map(|row| short_name(&self.application, &row.name));
            let name = name.unwrap_or_default().to_owned();
            let mut events = service_events(before, now.as_ref());
            // Changes from before the monitoring started are not reported.
            let is_state =
                |event| matches!(event, CONTAINERV_SERVICE_HEALTHY | CONTAINERV_SERVICE_UNHEALTHY);
            events.retain(|(event, _)| self.is_initialized || is_state(*event));
            records.extend(events.into_iter().map(|(event, text)| (event, name.clone(), text)));
            match now {
                Some(now) => drop(self.services.insert(id, now)),
                None => drop(self.services.remove(&id)),
            }
        }
        for (id, row) in tasks {
            let Some(row) = row.filter(|row| self.services.contains_key(&row.service)) else {
                self.tasks.remove(&id);
                continue;
            };
            let is_news = self.tasks.get(&id).is_none_or(|before| before.state != row.state);
            let service = self.services.get(&row.service).map(|it| it.name.as_str());
            let name = short_name(&self.application, service.unwrap_or_default()).to_owned();
            let number = row.slot.map(|slot| format!(".{slot}")).unwrap_or_default();
            if let (true, Some(event)) = (is_news && self.is_initialized, task_event(&row.state)) {
                let reason =
                    if row.error.is_empty() { String::new() } else { format!(": {}", row.error) };
                records.push((
                    event,
                    name.clone(),
                    format!("{name}{number} {}{reason}", row.state),
                ));
            }
            self.tasks.insert(id, row);
        }
        self.is_initialized = true;
        records
    }
}

fn task_event(state: &str) -> Option<containerv_event> {
    match state {
        "running" => Some(CONTAINERV_TASK_STARTED),
        "failed" | "rejected" => Some(CONTAINERV_TASK_FAILED),
        _ => None,
    }
}

/// Returns the C callback events that describe how a service changed between its previous and its current state.
fn service_events(
    before: Option<&ClusterOverviewService>,
    now: Option<&ClusterOverviewService>,
) -> Vec<(containerv_event, String)> {
    let mut events = Vec::new();
    let Some(now) = now else {
        if before.is_some() {
            events.push((CONTAINERV_SERVICE_REMOVED, "removed".to_owned()));
        }
        return events;
    };
    match before {
        None => events.push((CONTAINERV_SERVICE_CREATED, now.image.clone())),
        Some(before) => {
            if before.image != now.image {
                let text = format!("{} is now {}", before.image, now.image);
                events.push((CONTAINERV_SERVICE_CHANGED, text));
            }
            if let (Some(was), Some(is)) = (before.replicas, now.replicas)
                && was != is
            {
                events.push((CONTAINERV_SERVICE_SCALED, format!("from {was} to {is} tasks")));
            }
        }
    }
    let update = now.update.as_deref().and_then(|state| match state {
        "updating" => Some(CONTAINERV_UPDATE_STARTED),
        "completed" => Some(CONTAINERV_UPDATE_COMPLETED),
        "paused" | "rollback_paused" => Some(CONTAINERV_UPDATE_PAUSED),
        "rollback_completed" => Some(CONTAINERV_UPDATE_ROLLED_BACK),
        _ => None,
    });
    let was = before.and_then(|before| before.update.as_deref());
    if let Some(event) = update.filter(|_| was != now.update.as_deref()) {
        events.push((event, now.message.clone().unwrap_or_default()));
    }
    let is_well = |row: &ClusterOverviewService| row.running >= row.wanted;
    if before.is_none_or(|before| is_well(before) != is_well(now)) {
        let event =
            if is_well(now) { CONTAINERV_SERVICE_HEALTHY } else { CONTAINERV_SERVICE_UNHEALTHY };
        let reason = Some(now.reason.as_str()).filter(|reason| !reason.is_empty());
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        events.push((event, format!("{} of {} tasks run{reason}", now.running, now.wanted)));
    }
    events
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn events_for(watched: &mut WatchedStackState, line: Value) -> String {
        let records = watched.next(serde_json::from_value(line).unwrap());
        let lines: Vec<String> =
            records.iter().map(|(event, name, text)| format!("{event:?} {name} {text}")).collect();
        lines.join("\n").replace("CONTAINERV_", "")
    }

    fn web(replicas: u64, running: u64, update: &str) -> Value {
        let service = ClusterOverviewService {
            name: "shop_web".into(),
            stack: Some("shop".into()),
            image: "web:1".into(),
            replicas: Some(replicas),
            running,
            wanted: replicas,
            update: Some(update.into()),
            message: Some("so".into()),
            ..ClusterOverviewService::default()
        };
        json!(service)
    }

    #[test]
    fn updates_become_events_only_for_the_monitored_application() {
        let mut watched = WatchedStackState::new("shop".to_owned());
        let other = ClusterOverviewService {
            name: "blog_web".into(),
            stack: Some("blog".into()),
            ..ClusterOverviewService::default()
        };
        let first = json!({"Whole": true, "Services": {"s": web(2, 1, ""), "o": other}});
        assert_eq!(events_for(&mut watched, first), "SERVICE_UNHEALTHY web 1 of 2 tasks run");
        assert_eq!(events_for(&mut watched, json!({})), "");
        let task = |state: &str| ClusterOverviewTask {
            service: "s".into(),
            slot: Some(2),
            state: state.into(),
            error: "exit 1".into(),
            ..ClusterOverviewTask::default()
        };
        let failed = json!({"Services": {"s": web(2, 2, "")}, "Tasks": {"t": task("failed")}});
        let words = "SERVICE_HEALTHY web 2 of 2 tasks run\nTASK_FAILED web web.2 failed: exit 1";
        assert_eq!(events_for(&mut watched, failed), words);
        let scaled = json!({"Services": {"s": web(3, 3, "updating")}});
        let words = "SERVICE_SCALED web from 2 to 3 tasks\nUPDATE_STARTED web so";
        assert_eq!(events_for(&mut watched, scaled), words);
        // After a reconnect, the next message contains the full state.
        assert_eq!(events_for(&mut watched, json!({"Whole": true})), "SERVICE_REMOVED web removed");
    }
}
