//! The scenario commands for cron jobs and clock steps.

use swarm_domain::service::job::LABEL_SCHEDULE;
use swarm_domain::{ServiceSpec, Timestamp};

use super::script::duration;
use super::world::World;

/// Changes the time without any pass in between, as if all managers were off or the clock was set.
pub(crate) fn step(world: &mut World, words: &[&str]) {
    let by = |text| u64::try_from(duration(text).as_nanos()).unwrap();
    match *words {
        ["forward", time] => world.now.0 += by(time),
        ["corrected", time] => return world.set_clock_back(duration(time)),
        ["back", time] => {
            // Leases are kept in cluster time, which has not been corrected yet.
            world.horizon = world.now;
            world.now.0 -= by(time);
        }
        ref other => panic!("what is {other:?} of a clock?"),
    }
    world.elect();
}

/// Sets a label of the schedule; `_` stands for a space.
pub(crate) fn set(spec: &mut ServiceSpec, key: &str, value: &str) {
    let name = match key {
        "schedule" => LABEL_SCHEDULE.to_owned(),
        key => format!("{LABEL_SCHEDULE}.{key}"),
    };
    match value {
        "" => drop(spec.labels.remove(&name)),
        value => drop(spec.labels.insert(name, value.replace('_', " "))),
    }
}

/// The runs of a job.
pub(crate) fn runs(world: &World, name: &str) -> Vec<String> {
    let time = |at: Timestamp| at.to_string()[8..19].replace('T', " ");
    let service = world.state.service_named(name).unwrap();
    let line = |run: &swarm_domain::service::job::CronJobRun| {
        let cause = match run.due {
            Timestamp(0) => "by hand".to_owned(),
            due => format!("due {}", time(due)),
        };
        let end = match (run.is_active(), run.error.as_str()) {
            (true, _) => "goes on".to_owned(),
            (false, "") => format!("complete {}", time(run.ended)),
            (false, error) => format!("failed {}: {error}", time(run.ended)),
        };
        let left_out = match run.skipped {
            0 => String::new(),
            count => format!(", {count} left out"),
        };
        format!("{}, {cause}: began {}, {end}{left_out}", run.number, time(run.began))
    };
    service.cron_history.runs.iter().map(line).collect()
}
