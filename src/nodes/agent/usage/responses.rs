//! Collects the responses that the reverse proxy reports, until the leader fetches them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::TaskId;
use swarm_domain::route::RouteTable;
use swarm_domain::route::responses::{PathHistory, ResponseSample, RouteResponses};
use swarm_env::Instant;

/// Older responses are dropped, since the leader would take them for recent ones.
const MAX_AGE: Duration = Duration::from_secs(60);
/// The number of paths of one route that are remembered as working.
const MAX_WORKING_PATHS: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct ResponseLog {
    /// When the oldest sample was recorded.
    since: Option<Instant>,
    samples: BTreeMap<(String, Option<TaskId>), ResponseSample>,
    /// The hashes of the paths for which a request has succeeded, by route.
    working_paths: BTreeMap<String, BTreeSet<u32>>,
}

impl ResponseLog {
    pub(crate) fn record(
        &mut self,
        reported: &[RouteResponses],
        routes: &RouteTable,
        now: Instant,
    ) {
        self.expire(now);
        if self.since.is_none() {
            let names = BTreeSet::from_iter(routes.routes.iter().map(|it| it.name.as_str()));
            self.working_paths.retain(|route, _| names.contains(route.as_str()));
        }
        self.since.get_or_insert(now);
        for RouteResponses { route, task, sample } in reported {
            self.samples.entry((route.clone(), *task)).or_default().add(sample);
            let paths = self.working_paths.entry(route.clone()).or_default();
            let served = sample.sources().iter().filter(|it| it.count.errors < it.count.requests);
            let room = MAX_WORKING_PATHS.saturating_sub(paths.len());
            paths.extend(served.take(room).map(|it| it.source.path));
        }
    }

    /// Returns the responses since the last call.
    pub(super) fn take(&mut self, now: Instant) -> Vec<RouteResponses> {
        self.expire(now);
        self.since = None;
        let samples = std::mem::take(&mut self.samples).into_iter();
        let with_history = samples.map(|((route, task), mut sample)| {
            if let Some(paths) = self.working_paths.get(&route).filter(|it| !it.is_empty()) {
                sample.set_history(|path| match paths.contains(&path) {
                    true => PathHistory::Worked,
                    false => PathHistory::NeverWorked,
                });
            }
            RouteResponses { route, task, sample }
        });
        with_history.collect()
    }

    fn expire(&mut self, now: Instant) {
        if self.since.is_some_and(|since| now.since(since) > MAX_AGE) {
            self.since = None;
            self.samples.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::Labels;
    use swarm_domain::route::ROUTE;
    use swarm_domain::route::responses::{RequestOutcome, RequestSource};

    use super::*;

    fn record(log: &mut ResponseLog, path: &str, status: u16, second: u64) {
        let labels = Labels::from([(ROUTE.to_owned(), "site.test".to_owned())]);
        let table = RouteTable::of([("web", &labels, vec![])], true);
        let mut sample = ResponseSample::default();
        let source = RequestSource::new([10, 0, 0, 1].into(), path);
        sample.record(source, RequestOutcome::of_status(status));
        let reported = RouteResponses { route: table.routes[0].name.clone(), task: None, sample };
        log.record(&[reported], &table, Instant(Duration::from_secs(second)));
    }

    /// Returns whether the route mostly fails; `None` without responses.
    fn take(log: &mut ResponseLog, second: u64) -> Option<bool> {
        log.take(Instant(Duration::from_secs(second))).pop().map(|it| it.sample.mostly_fails())
    }

    #[test]
    fn a_failing_path_counts_if_it_has_worked_before() {
        let log = &mut ResponseLog::default();
        record(log, "/api", 200, 0);
        assert_eq!([take(log, 1), take(log, 2)], [Some(false), None]);
        record(log, "/broken", 500, 600);
        assert_eq!(take(log, 601), Some(false));
        record(log, "/api", 500, 602);
        assert_eq!(take(log, 603), Some(true));
    }

    #[test]
    fn responses_that_no_leader_has_fetched_expire() {
        let log = &mut ResponseLog::default();
        record(log, "/", 500, 0);
        assert_eq!(take(log, 61), None);
    }
}
