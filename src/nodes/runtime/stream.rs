//! The engine's events, which become change notifications (hints). Queues are bounded, and a stream ends when its receiver is
//! dropped.

use std::sync::Arc;
use std::time::Duration;

use bollard::Docker;
use bollard::models::EventMessage;
use bollard::query_parameters as query;
use futures::StreamExt as _;
use swarm_domain::Timestamp;
use swarm_domain::task::attachment;
use swarm_env::ExponentialBackoff;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::mpsc;

use super::docker::DockerRuntime;
use super::{ContainerChangeHint, spec};

/// Capacity of the queue of container change notifications; the engine's event stream is blocked while the queue is full.
const HINT_QUEUE_CAPACITY: usize = 256;
/// The backoff between attempts to reconnect to the engine.
const BACK_OFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The container events that are requested. Each health check also causes three `exec_*` events,
/// which the engine filters out.
const EVENTS: [&str; 5] = ["start", "die", "oom", "destroy", "health_status"];

/// A kind of the engine's objects whose changes can be watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineObjectKind {
    /// Images change when a name may refer to another one.
    Image,
    /// Volumes change when one is created or deleted.
    Volume,
    /// Managed plugins change when one is installed, enabled, disabled or removed.
    Plugin,
}

impl EngineObjectKind {
    const fn events(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::Image => ("image", &["tag", "untag", "load", "import", "pull", "delete"]),
            Self::Volume => ("volume", &["create", "destroy"]),
            Self::Plugin => ("plugin", &["create", "pull", "enable", "disable", "remove"]),
        }
    }
}

/// Sends a notification whenever the containers of a task change, until the receiver is dropped.
pub(super) fn watch(runtime: Arc<DockerRuntime>) -> mpsc::Receiver<ContainerChangeHint> {
    let (hints, receiver) = mpsc::channel(HINT_QUEUE_CAPACITY);
    let scope = runtime.scope.clone();
    scope.spawn("engine events", async move { follow(&runtime, &hints).await });
    receiver
}

/// Signals the events of a kind of object until the receiver is dropped.
pub(super) fn watch_objects(
    runtime: Arc<DockerRuntime>,
    kind: EngineObjectKind,
) -> mpsc::Receiver<()> {
    // Hints are coalesced: one queued hint covers all later ones.
    let (hints, receiver) = mpsc::channel(1);
    let scope = runtime.scope.clone();
    scope.spawn("object events", async move {
        let (kind, actions) = kind.events();
        let filters = [("type", vec![kind]), ("event", actions.to_vec())];
        let filters = filters.into_iter().collect();
        let mut back_off = BACK_OFF;
        while !hints.is_closed() {
            if let Ok(docker) = runtime.client().await {
                let options = query::EventsOptionsBuilder::default().filters(&filters).build();
                let events = docker.events(Some(options));
                futures::pin_mut!(events);
                hints.try_send(()).ok();
                while let Some(Ok(_)) = events.next().await {
                    back_off.reset();
                    hints.try_send(()).ok();
                }
            }
            back_off.wait(&runtime.env).await;
        }
    });
    receiver
}

async fn follow(runtime: &DockerRuntime, hints: &mpsc::Sender<ContainerChangeHint>) {
    let mut back_off = BACK_OFF;
    while !hints.is_closed() {
        match runtime.client().await {
            Ok(docker) => {
                back_off.reset();
                // Events are requested from a second before now, so that none is lost between the
                // hint to inspect all tasks (`None`) and the first event.
                let since = runtime.env.clock.now().0 / 1_000_000_000;
                let events = events(&docker, since.saturating_sub(1));
                let events = events.take_until(runtime.restore_after_restart(hints));
                futures::pin_mut!(events);
                if hints.send(None).await.is_err() {
                    return;
                }
                while let Some(Ok(event)) = events.next().await {
                    if let Some(hint) = hint(&event)
                        && !(event.action.as_deref() == Some("start") && runtime.has_started(hint))
                        && hints.send(Some(hint)).await.is_err()
                    {
                        return;
                    }
                }
                runtime.disconnect();
                tracing::warn!("the container engine closed its event stream");
                // This hint makes the agent notice at once that the engine is gone, not only when
                // it is back.
                if hints.send(None).await.is_err() {
                    return;
                }
            }
            Err(error) => tracing::debug!(%error, "cannot connect to the container engine"),
        }
        back_off.wait(&runtime.env).await;
    }
}

fn events(
    docker: &Docker,
    since: u64,
) -> impl futures::Stream<Item = Result<EventMessage, bollard::errors::Error>> + use<> {
    // No label is required, because a container that was connected to a cluster network after its creation has none.
    let filters = [("type", vec!["container"]), ("event", EVENTS.to_vec())];
    let options = query::EventsOptionsBuilder::default()
        .since(&since.to_string())
        .filters(&filters.into_iter().collect())
        .build();
    docker.events(Some(options))
}

pub(super) fn hint(event: &EventMessage) -> Option<swarm_domain::TaskId> {
    let actor = event.actor.as_ref()?;
    let labelled = spec::task_of(actor.attributes.iter().flatten());
    labelled.or_else(|| attachment::event_key(actor.id.as_ref()?))
}

pub(super) fn parse_time(text: &[u8]) -> Option<Timestamp> {
    let text = std::str::from_utf8(text).ok()?;
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos()).ok().map(Timestamp)
}
