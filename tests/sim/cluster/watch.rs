//! Users who follow the events of a manager's API for as long as the manager runs. Their events
//! must match those that all members report of the log (I9): none missing, none twice, none out of
//! order.

use axum::body::Body;
use futures::StreamExt as _;
use serde_json::Value;
use swarm_raft::Store;

use super::*;

/// An event that a manager sent to a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReceivedEvent {
    pub(crate) kind: String,
    pub(crate) action: String,
    pub(crate) id: String,
    pub(crate) nanos: u64,
}

/// All events that one user received.
#[derive(Debug)]
pub(crate) struct EventWatch {
    pub(crate) host: Host,
    /// The log index after which the user must receive every event.
    pub(crate) since: u64,
    pub(crate) told: Vec<ReceivedEvent>,
    /// Whether the manager has ended, and the stream of events with it.
    pub(crate) is_over: bool,
}

/// Follows the events of a manager and records them.
async fn follow(host: Host, api: LocalApi, store: Store, watches: Arc<Mutex<Vec<EventWatch>>>) {
    let request = http::Request::builder().uri("/events").body(Body::empty()).unwrap();
    let response = api.handle(request).await;
    let since = store.view().position.index;
    let at = {
        let mut watches = watches.lock().unwrap();
        watches.push(EventWatch { host, since, told: Vec::new(), is_over: false });
        watches.len() - 1
    };
    let mut lines = response.into_body().into_data_stream();
    while let Some(Ok(line)) = lines.next().await {
        let news = read(&serde_json::from_slice(&line).unwrap());
        watches.lock().unwrap()[at].told.push(news);
    }
}

fn read(value: &Value) -> ReceivedEvent {
    let text = |at: &str| value.pointer(at).and_then(Value::as_str).unwrap_or_default().to_owned();
    ReceivedEvent {
        kind: text("/Type"),
        action: text("/Action"),
        id: text("/Actor/ID"),
        nanos: value["timeNano"].as_u64().unwrap_or_default(),
    }
}

impl World {
    /// Starts a user who follows the events of a manager until the manager ends.
    pub(super) fn watch(&self, host: Host, api: LocalApi, store: Store) {
        for watch in self.watches.lock().unwrap().iter_mut().filter(|it| it.host == host) {
            watch.is_over = true;
        }
        self.servers[host].spawn(follow(host, api, store, Arc::clone(&self.watches)));
    }

    /// I9: the first difference between users' events and the log, once the cluster is idle.
    pub(super) fn event_problem(&self) -> Option<String> {
        let (watches, oracle) = (self.watches.lock().unwrap(), self.oracle.lock().unwrap());
        watches.iter().find_map(|watch| {
            let is_over = self.servers[watch.host].manager().is_none() || watch.is_over;
            watch.problem(is_over, &oracle)
        })
    }
}

impl EventWatch {
    /// The first missing, repeated or misplaced event.
    fn problem(&self, is_over: bool, oracle: &Oracle) -> Option<String> {
        let host = self.host;
        // Alarms do not come from the log: each manager raises its own, with its own time stamps.
        let shared: Vec<&ReceivedEvent> =
            self.told.iter().filter(|news| news.kind != "alarm").collect();
        if let Some(pair) = shared.windows(2).find(|pair| pair[0].nanos > pair[1].nanos) {
            return Some(format!("I9: a user at host {host} was told of {pair:?} in this order"));
        }
        let configs = self.told.iter().filter(|news| news.kind == "config");
        let told: Vec<(&str, &str)> =
            configs.map(|news| (news.action.as_str(), news.id.as_str())).collect();
        let log = oracle.configs();
        let latest = log.iter().position(|(index, ..)| *index > self.since).unwrap_or(log.len());
        let log: Vec<(&str, &str)> = log.iter().map(|(_, action, id)| (*action, *id)).collect();
        let is_told = |from: usize| {
            let rest = &log[from..];
            rest.starts_with(&told) && (is_over || rest.len() == told.len())
        };
        if (0..=latest).rev().any(is_told) || oracle.has_gap(host) {
            return None;
        }
        let expected = &log[latest..];
        let at = told.iter().zip(expected).position(|(one, other)| one != other);
        Some(format!(
            "I9: a user at host {host} was told of {} changes of configs after index {}, of {}; \
             the first that differs is {at:?}: {:?}, not {:?}",
            told.len(),
            self.since,
            expected.len(),
            at.and_then(|at| told.get(at)),
            at.and_then(|at| expected.get(at))
        ))
    }
}
