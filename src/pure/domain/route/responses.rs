//! Samples of the responses that a route's clients get, and the rule by which a site counts as failing.
//!
//! A share of errors alone would blame a site for one busy client, such as a scanner that has found a broken path. So a sample
//! also counts by *source*, which is a client together with a path. It keeps the sources with the lowest hashes (a bottom-k
//! sketch): they are a fair choice however busy each one is, and the samples of different nodes and times can be added.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::labels::is_on;
use crate::labels::ROUTE_MONITOR;
use crate::{Labels, TaskId};

/// The number of sources that a sample keeps.
const MAX_SOURCES: usize = 16;

/// Whether the responses of a service's routes count for its deployments and alarms. It also applies to Traefik routes.
pub fn is_monitored(labels: &Labels) -> bool {
    labels.get(ROUTE_MONITOR).is_none_or(|it| it.trim().is_empty() || is_on(it))
}

/// The responses that the clients of one route have got from one task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteResponses {
    pub route: String,
    /// `None` for requests that have failed without a response of a task.
    pub task: Option<TaskId>,
    pub sample: ResponseSample,
}

/// The number of requests and of server errors, in total and for some of their sources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseSample {
    pub total: ErrorCount,
    /// In the order of their sources.
    sources: Vec<SourceResponses>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ErrorCount {
    pub requests: u64,
    /// The requests that have got a status from 500 on, or whose clients have given up waiting.
    pub errors: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceResponses {
    pub source: RequestSource,
    pub count: ErrorCount,
    pub history: PathHistory,
}

/// A client and the path that it has requested, without the query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestSource {
    /// The hash of both.
    pub hash: u32,
    /// The hash of the path.
    pub path: u32,
}

/// What a node knows about the earlier requests for a path. Of two nodes, the later variant counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PathHistory {
    /// No request for the route has succeeded.
    Unknown,
    /// Only requests for other paths have succeeded.
    NeverWorked,
    Worked,
}

/// How a request has ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    Served,
    Failed,
}

impl RequestOutcome {
    pub const fn of_status(status: u16) -> Self {
        if status >= 500 { Self::Failed } else { Self::Served }
    }
}

impl RequestSource {
    pub fn new(client: IpAddr, path: &str) -> Self {
        let path = fnv(FNV_OFFSET, path.as_bytes());
        let hash = match client {
            IpAddr::V4(it) => fnv(path, &it.octets()),
            IpAddr::V6(it) => fnv(path, &it.octets()),
        };
        // The last bytes hardly reach the high bits of FNV, which decide the order.
        Self { hash: hash.wrapping_mul(0x9e37_79b1), path }
    }

    fn is_root(self) -> bool {
        self.path == fnv(FNV_OFFSET, b"/")
    }
}

const FNV_OFFSET: u32 = 0x811c_9dc5;

fn fnv(start: u32, bytes: &[u8]) -> u32 {
    bytes.iter().fold(start, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

impl ErrorCount {
    pub const fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
    }

    /// The share of errors, rounded down.
    pub fn percent(self) -> u64 {
        self.errors.saturating_mul(100) / self.requests.max(1)
    }

    const fn mostly_fails(self) -> bool {
        self.errors > self.requests / 2
    }
}

impl ResponseSample {
    pub fn new(total: ErrorCount, sources: impl IntoIterator<Item = SourceResponses>) -> Self {
        let mut sample = Self { total, sources: Vec::new() };
        sources.into_iter().for_each(|it| sample.add_source(it));
        sample
    }

    pub fn sources(&self) -> &[SourceResponses] {
        &self.sources
    }

    pub fn record(&mut self, source: RequestSource, outcome: RequestOutcome) {
        let count = ErrorCount { requests: 1, errors: (outcome == RequestOutcome::Failed).into() };
        self.total.add(count);
        self.add_source(SourceResponses { source, count, history: PathHistory::Unknown });
    }

    pub fn add(&mut self, other: &Self) {
        self.total.add(other.total);
        other.sources.iter().for_each(|it| self.add_source(*it));
    }

    fn add_source(&mut self, new: SourceResponses) {
        match self.sources.binary_search_by_key(&new.source, |it| it.source) {
            Ok(index) => {
                let known = &mut self.sources[index];
                known.count.add(new.count);
                known.history = known.history.max(new.history);
            }
            Err(index) if index < MAX_SOURCES => {
                self.sources.truncate(MAX_SOURCES - 1);
                self.sources.insert(index, new);
            }
            Err(_) => {}
        }
    }

    /// Sets the history of each source from the hash of its path.
    pub fn set_history(&mut self, history_of: impl Fn(u32) -> PathHistory) {
        self.sources.iter_mut().for_each(|it| it.history = history_of(it.source.path));
    }

    /// Whether most requests fail, and so do most of their sources. One path that has never worked on a site whose other paths
    /// have is a defect of that path, unless it is the root.
    pub fn mostly_fails(&self) -> bool {
        let failing = || self.sources.iter().filter(|it| it.count.mostly_fails());
        let Some(first) = failing().next().map(|it| it.source) else { return false };
        let is_one_broken_path = !first.is_root()
            && failing().all(|it| it.source.path == first.path)
            && failing().map(|it| it.history).max() == Some(PathHistory::NeverWorked);
        self.total.mostly_fails()
            && failing().count() > self.sources.len() / 2
            && !is_one_broken_path
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Each entry is a client, a path, a status and the number of such requests.
    fn sample(requests: &[(u8, &str, u16, usize)]) -> ResponseSample {
        let mut sample = ResponseSample::default();
        for (client, path, status, count) in requests {
            let source = RequestSource::new([10, 0, 0, *client].into(), path);
            (0..*count).for_each(|_| sample.record(source, RequestOutcome::of_status(*status)));
        }
        sample
    }

    #[test]
    fn a_site_fails_if_most_requests_of_most_sources_do() {
        assert!(sample(&[(1, "/", 500, 5)]).mostly_fails());
        assert!(sample(&[(1, "/", 502, 8), (1, "/", 200, 2)]).mostly_fails());
        assert!(sample(&[(1, "/", 500, 3), (2, "/a", 503, 3), (3, "/up", 200, 2)]).mostly_fails());
        assert!(!sample(&[]).mostly_fails());
        assert!(!sample(&[(1, "/", 500, 1), (1, "/", 200, 2)]).mostly_fails());
        assert!(!sample(&[(1, "/a", 500, 1), (1, "/b", 500, 1), (2, "/", 200, 9)]).mostly_fails());
        assert!(!sample(&[(1, "/broken", 500, 9_000), (2, "/", 200, 1)]).mostly_fails());
    }

    #[test]
    fn one_path_that_has_never_worked_is_no_failure_of_the_site() {
        let fails = |paths: &[&str], history| {
            let requests = paths.iter().zip(1..).map(|(path, client)| (client, *path, 500, 9));
            let mut sample = sample(&Vec::from_iter(requests));
            sample.set_history(|_| history);
            sample.mostly_fails()
        };
        assert!(!fails(&["/broken", "/broken"], PathHistory::NeverWorked));
        assert!(fails(&["/a", "/b"], PathHistory::NeverWorked));
        assert!(fails(&["/"], PathHistory::NeverWorked));
        assert!(fails(&["/api"], PathHistory::Worked) && fails(&["/api"], PathHistory::Unknown));
    }

    proptest! {
        #[test]
        fn the_sum_of_samples_is_the_sample_of_all_requests(
            requests in prop::collection::vec((0..40u8, "/[ab]?", 499..501u16, 1..3usize), 0..80),
            parts in 1..20usize,
        ) {
            let requests = Vec::from_iter(requests.iter().map(|it| (it.0, &*it.1, it.2, it.3)));
            let mut sum = ResponseSample::default();
            requests.chunks(parts).for_each(|part| sum.add(&sample(part)));
            prop_assert!(sum.sources.len() <= MAX_SOURCES);
            prop_assert_eq!(sum, sample(&requests));
        }
    }
}
