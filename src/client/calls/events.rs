//! What happens in the swarm, as it happens.

use futures::stream::{BoxStream, StreamExt as _, try_unfold};

use crate::client::{ApiPath, Client, Error, reply};
use crate::domain::{Labels, Timestamp};

/// Something that has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterEvent {
    /// The kind of the object: `service`, `node`, `container`, …
    pub kind: String,
    /// What was done: `create`, `update`, `remove`, …
    pub action: String,
    /// The object's id.
    pub id: String,
    /// The object's name and what has changed, such as `replicas.new`.
    pub attributes: Labels,
    /// When it happened.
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
    /// The events from now on. The stream ends with an error when the daemon or the engine stops, or when it is read
    /// too slowly to get all events.
    ///
    /// # Errors
    /// When the daemon does not answer, or refuses.
    pub async fn events(&self) -> Result<BoxStream<'static, Result<ClusterEvent, Error>>, Error> {
        let stream = self.stream(&ApiPath::new(["events"])).await?;
        let next = |mut stream: crate::client::Stream| async move {
            let event: Option<reply::ApiEvent> = stream.next_object().await?;
            Ok(event.map(|event| (event.into(), stream)))
        };
        Ok(try_unfold(stream, next).boxed())
    }
}
