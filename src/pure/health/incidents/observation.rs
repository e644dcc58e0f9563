//! What one look at the cluster has found for an alert.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::cluster::notification::{Incident, IncidentCause};
use swarm_domain::text::printable::printable_line;

/// The longest stored line, in characters.
const MAX_LINE_CHARS: usize = 900;
/// The most bytes of findings, and of remedies, that an incident stores.
const MAX_LIST_BYTES: usize = 2_500;

#[derive(Debug, Default)]
pub(super) struct Observation {
    /// The incidents, each with the time for which it must last before it is reported.
    found: BTreeMap<IncidentCause, (Incident, Duration)>,
    /// The causes that a deployment explains. Their incidents do not begin.
    pub(super) inhibited: BTreeSet<IncidentCause>,
    /// The services that serve as before, and whose stuck update a failed deployment has reported.
    pub(super) still_serving: BTreeSet<String>,
    /// The causes that are now part of another problem, or whose outcome is open. Their incidents do not end.
    pub(super) continuing: BTreeSet<IncidentCause>,
    /// The names of the nodes that are down. Their other incidents do not end, since nothing is known about them.
    pub(super) lost_nodes: BTreeSet<String>,
}

impl Observation {
    /// Adds an incident, unless its cause already has one.
    pub(super) fn add(&mut self, incident: Incident, delay: Duration) {
        let (findings, remedies) = (shortened(&incident.findings), shortened(&incident.remedies));
        let incident = Incident { findings, remedies, ..incident };
        self.found.entry(incident.cause.clone()).or_insert((incident, delay));
    }

    pub(super) fn reportable(&self) -> impl Iterator<Item = (&Incident, Duration)> {
        let found = self.found.values().map(|(incident, delay)| (incident, *delay));
        found.filter(|(it, _)| !self.inhibited.contains(&it.cause))
    }

    pub(super) fn may_last(&self, cause: &IncidentCause) -> bool {
        let node = cause.subject.split('/').next().unwrap_or_default();
        self.found.contains_key(cause)
            || self.continuing.contains(cause)
            || self.lost_nodes.contains(node)
    }
}

pub(super) fn cause(kind: &str, subject: &str) -> IncidentCause {
    IncidentCause { kind: kind.to_owned(), subject: subject.to_owned() }
}

/// The cause of a service's missing or failing tasks.
pub(super) fn service_cause(name: &str) -> IncidentCause {
    cause("service", name)
}

/// Splits texts into printable lines, and keeps the first ones.
fn shortened(texts: &[String]) -> Vec<String> {
    let lines = texts.iter().flat_map(|text| text.lines()).filter(|it| !it.trim().is_empty());
    let mut bytes = 0;
    let fits = |line: &String| {
        bytes += line.len();
        bytes <= MAX_LIST_BYTES
    };
    let printable = lines.clone().map(|line| printable_line(line.as_bytes(), MAX_LINE_CHARS));
    let mut kept: Vec<String> = printable.take_while(fits).collect();
    let omitted = lines.count() - kept.len();
    kept.extend((omitted > 0).then(|| format!("and {omitted} more")));
    kept
}
