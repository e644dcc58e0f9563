//! Settings of Docker that are stored and returned, but have no effect here: users get a warning,
//! not an error.

use super::placement::spread_key;
use crate::ServiceSpec;
use crate::cluster::timing::Timing;
use crate::cluster::{ClusterSpec, RAFT_DEFAULTS};

impl ClusterSpec {
    /// A warning for each cluster setting that has no effect.
    pub fn without_effect(&self) -> Vec<String> {
        let shortest = Timing::DEFAULT.agent_heartbeat;
        let heartbeat = self.dispatcher.chosen_period().filter(|it| *it < shortest).map(|_| {
            format!("Dispatcher.HeartbeatPeriod has no effect below {}ms", shortest.as_millis())
        });
        let is_set = |member: &str, default: u64| {
            self.raft.get(member).is_some_and(|number| *number != 0 && *number != default)
        };
        let raft = RAFT_DEFAULTS.iter().filter(|(member, default)| is_set(member, *default));
        let raft = raft.map(|(member, _)| {
            format!("Raft.{member} has no effect: snapshots follow the size of the log")
        });
        let driver = self.task_defaults.get("LogDriver").and_then(|it| it.get("Name")?.as_str());
        let driver = driver.filter(|name| !name.is_empty()).map(|_| {
            "TaskDefaults.LogDriver has no effect: set the log driver on each service, or on \
             the engines"
                .to_owned()
        });
        heartbeat.into_iter().chain(raft).chain(driver).collect()
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// A warning for each service setting that has no effect.
    pub fn without_effect(&self) -> Vec<String> {
        let preferences = self.task_template.placement.iter().flat_map(|it| &it.preferences);
        let over =
            preferences.filter_map(|it| Some(it.spread.as_ref()?.spread_descriptor.as_str()));
        let idle = over.filter(|over| spread_key(over).is_none()).map(|over| {
            format!(
                "the placement preference spread={over} has no effect: node.labels.NAME or engine.labels.NAME is expected"
            )
        });
        let networks = &self.task_template.networks;
        let options = networks.iter().any(|it| !it.driver_opts.is_empty());
        let options = options.then(|| {
            "network driver options have no effect on a service: set them on the network".to_owned()
        });
        idle.chain(options).chain(self.label_warnings()).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ignored_settings_warn_unless_they_have_default_values() {
        let cluster = |json| serde_json::from_value::<ClusterSpec>(json).unwrap().without_effect();
        let shown = json!({"Raft": {"SnapshotInterval": 10_000, "ElectionTick": 0},
            "Dispatcher": {"HeartbeatPeriod": 5_000_000_000_u64}, "TaskDefaults": {"LogDriver": {}}});
        assert_eq!(cluster(shown), Vec::<String>::new());
        let set = json!({"Raft": {"SnapshotInterval": 7}, "Dispatcher": {"HeartbeatPeriod": 1},
            "TaskDefaults": {"LogDriver": {"Name": "syslog"}}});
        let told = cluster(set);
        for (told, member) in told.iter().zip(["HeartbeatPeriod", "SnapshotInterval", "LogDriver"])
        {
            assert!(told.contains(member), "{told}");
        }
        assert_eq!(told.len(), 3);
        let spread = |over: &str| json!({"Spread": {"SpreadDescriptor": over}});
        let preferences =
            [spread("node.labels.zone"), spread("Engine.Labels.a"), spread("datacenter")];
        let spec = json!({"TaskTemplate": {"Placement": {"Preferences": preferences}}});
        let told = serde_json::from_value::<ServiceSpec>(spec).unwrap().without_effect();
        assert!(told.len() == 1 && told[0].contains("spread=datacenter has no effect"), "{told:?}");
    }
}
