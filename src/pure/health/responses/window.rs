//! The responses of the last minute, or of a longer time if there were few.

use std::collections::VecDeque;
use std::time::Duration;

use swarm_domain::route::responses::{ResponseSample, RouteResponses};
use swarm_domain::service::VersionNumber;
use swarm_domain::service::responses::ResponseSummary;
use swarm_domain::{TaskId, Timestamp};

/// For how long responses are kept at most.
pub(super) const RETENTION: Duration = Duration::from_secs(5 * 60);
/// What is kept of them.
pub(super) const KEPT: Span = Span { time: Duration::from_secs(60), requests: 10 };
/// What shows whether a site fails, or has ceased to.
pub(super) const RECENT: Span = Span { time: Duration::from_secs(10), requests: 5 };
/// What shows that it still does at this moment.
pub(super) const LATEST: Span = Span { time: Duration::from_secs(3), requests: 3 };

/// The newest responses: all of this time, and older ones until there are this many.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    time: Duration,
    requests: u64,
}

/// The responses that the tasks of one version have given since the poll before.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub(super) version: VersionNumber,
    pub(super) until: Timestamp,
    sample: ResponseSample,
    /// The route and the task of an error.
    error: Option<(String, Option<TaskId>)>,
}

#[derive(Debug, Default)]
pub(super) struct Window(VecDeque<Batch>);

/// The sum of some batches.
#[derive(Debug, Default)]
pub(super) struct Total {
    pub(super) sample: ResponseSample,
    /// When the leader has learned of the first error, and of the last.
    pub(super) errors_between: Option<(Timestamp, Timestamp)>,
    route: String,
    task: Option<TaskId>,
}

impl Batch {
    pub(super) fn new(
        reported: &RouteResponses,
        task: Option<TaskId>,
        version: VersionNumber,
        until: Timestamp,
    ) -> Self {
        let sample = reported.sample.clone();
        let error = (sample.total.errors > 0).then(|| (reported.route.clone(), task));
        Self { version, until, sample, error }
    }
}

impl Window {
    /// Adds a batch, to one of the same version that is at most `resolution` older if there is one.
    pub(super) fn add(&mut self, new: Batch, resolution: Duration) {
        let recent =
            self.0.iter_mut().rev().take_while(|it| new.until.since(it.until) <= resolution);
        let Some(known) = recent.into_iter().find(|it| it.version == new.version) else {
            return self.0.push_back(new);
        };
        known.sample.add(&new.sample);
        if new.error.as_ref().is_some_and(|it| it.1.is_some() || known.error.is_none()) {
            known.error = new.error;
        }
    }

    pub(super) fn expire(&mut self, now: Timestamp) {
        let kept = self.newest(now, KEPT, |_| true);
        let kept = kept.take_while(|it| now.since(it.until) < RETENTION).count();
        self.0.drain(..self.0.len() - kept);
    }

    pub(super) fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.0.iter()
    }

    fn newest(
        &self,
        now: Timestamp,
        span: Span,
        is_selected: impl Fn(&Batch) -> bool,
    ) -> impl Iterator<Item = &Batch> {
        let mut requests = 0u64;
        self.0.iter().rev().filter(move |it| is_selected(it)).take_while(move |it| {
            let is_needed = now.since(it.until) < span.time || requests < span.requests;
            requests = requests.saturating_add(it.sample.total.requests);
            is_needed
        })
    }

    pub(super) fn total(
        &self,
        now: Timestamp,
        span: Span,
        is_selected: impl Fn(&Batch) -> bool,
    ) -> Total {
        let mut total = Total::default();
        for batch in self.newest(now, span, is_selected) {
            total.sample.add(&batch.sample);
            let Some((route, task)) = &batch.error else { continue };
            if total.errors_between.is_none() {
                total.route.clone_from(route);
            }
            total.task = total.task.or(*task);
            let last = total.errors_between.map_or(batch.until, |it| it.1);
            total.errors_between = Some((batch.until, last));
        }
        total
    }
}

impl Total {
    pub(super) fn fails(&self) -> bool {
        self.sample.mostly_fails()
    }

    pub(super) const fn requests(&self) -> u64 {
        self.sample.total.requests
    }

    pub(super) const fn errors(&self) -> u64 {
        self.sample.total.errors
    }

    pub(super) fn summary(&self) -> ResponseSummary {
        ResponseSummary { count: self.sample.total, route: self.route.clone(), task: self.task }
    }
}
