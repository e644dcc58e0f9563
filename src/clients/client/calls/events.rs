//! The stream of cluster events.

use futures::stream::{BoxStream, StreamExt as _, try_unfold};
use swarm_domain::{Labels, Timestamp};

use crate::filters::FilterArgs;
use crate::{Client, Error, reply};

/// An event in the cluster, such as the creation of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterEvent {
    /// The type of the object that the event is about: `service`, `node`, `container`, …
    pub kind: String,
    /// The action that the event reports: `create`, `update`, `remove`, …
    pub action: String,
    /// The ID of the object that the event is about.
    pub id: String,
    /// The event's attributes: the name of the affected object and the changed values, such as `replicas.new`.
    pub attributes: Labels,
    /// The time of the event.
    pub at: Timestamp,
}

impl From<reply::ApiEvent> for ClusterEvent {
    fn from(event: reply::ApiEvent) -> Self {
        Self {
            kind: event.kind,
            action: event.action,
            id: event.actor.id,
            attributes: event.actor.attributes,
            at: Timestamp(event.time_nano),
        }
    }
}

impl Client {
    /// Streams new cluster events. The stream ends with an error if the daemon or the engine stops, or if it is read so
    /// slowly that events are lost.
    ///
    /// # Errors
    /// Fails if the daemon is unreachable or rejects the request.
    pub async fn events(&self) -> Result<BoxStream<'static, Result<ClusterEvent, Error>>, Error> {
        let stream = self.stream_events(&FilterArgs::default(), None, None).await?;
        let next = |mut stream: crate::ResponseStream| async move {
            let event: Option<reply::ApiEvent> = stream.next_object().await?;
            Ok(event.map(|event| (event.into(), stream)))
        };
        Ok(try_unfold(stream, next).boxed())
    }
}
