//! Tracks since when alarms are raised, by comparing each list of conditions with the one before.

use std::collections::BTreeMap;

use swarm_domain::Timestamp;

use super::alarm::{Alarm, AlarmName};

/// An alarm that has been raised, with the time at which its condition began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaisedAlarm {
    pub alarm: Alarm,
    /// The time at which this node first saw the alarm's condition.
    pub since: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlarmTransition {
    Raised(RaisedAlarm),
    Cleared(RaisedAlarm),
}

/// Raises and clears alarms by comparing the current conditions with those of the previous check.
#[derive(Debug, Default)]
pub struct AlarmTracker {
    known: BTreeMap<(AlarmName, String), (RaisedAlarm, AlarmRaisedState)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AlarmRaisedState {
    Yes,
    NotYet,
}

impl AlarmTracker {
    /// Takes the alarm conditions that hold now, and returns the alarms that were raised or cleared, in the order of the
    /// conditions.
    pub fn update(&mut self, now: Timestamp, alarms: Vec<Alarm>) -> Vec<AlarmTransition> {
        let mut before = std::mem::take(&mut self.known);
        let mut changes = Vec::new();
        for alarm in alarms {
            let key = (alarm.name, alarm.subject.clone());
            let (since, is_raised) = before
                .remove(&key)
                .map_or((now, AlarmRaisedState::NotYet), |(raised, is_raised)| {
                    (raised.since, is_raised)
                });
            // If the clock was set back, a condition from the future counts as new.
            let since = since.min(now);
            let raised = RaisedAlarm { alarm, since };
            let lasted = now.0.saturating_sub(since.0) / 1_000_000_000;
            let is_due =
                is_raised == AlarmRaisedState::NotYet && lasted >= key.0.raise_delay_seconds();
            if is_due {
                changes.push(AlarmTransition::Raised(raised.clone()));
            }
            let is_raised = if is_due { AlarmRaisedState::Yes } else { is_raised };
            self.known.insert(key, (raised, is_raised));
        }
        let cleared =
            before.into_values().filter(|(_, is_raised)| *is_raised == AlarmRaisedState::Yes);
        changes.extend(cleared.map(|(raised, _)| AlarmTransition::Cleared(raised)));
        changes
    }

    /// The alarms that are raised, the most urgent first.
    pub fn raised(&self) -> Vec<RaisedAlarm> {
        let is_raised =
            self.known.values().filter(|(_, is_raised)| *is_raised == AlarmRaisedState::Yes);
        is_raised.map(|(raised, _)| raised.clone()).collect()
    }
}
