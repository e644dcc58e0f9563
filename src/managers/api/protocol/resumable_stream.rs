//! Streamed responses that another process of the daemon can continue: events and the logs of services.
//!
//! A stream merges sources, each of which can be read again from a time. For the relay, the body is a sequence of
//! [`StreamRecord`]s. It passes their data on and keeps each source's latest position, with which it repeats the request if the
//! connection breaks.

use std::collections::BTreeMap;

use axum::response::Response;
use bytes::{Buf as _, Bytes, BytesMut};
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderValue};
use swarm_domain::Timestamp;

use super::relay::STREAM_POSITIONS;
use super::stream_body::{self, IncompleteStreamError};

/// The position of the record that ends a stream which has failed, and must not be resumed.
pub(crate) const ABORTED: &str = "aborted";

/// A part of a resumable body: two lengths of 32 bits, a position, and data for the client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StreamRecord {
    /// `SOURCE=VALUE`, [`ABORTED`], or nothing.
    pub(crate) position: String,
    pub(crate) data: Bytes,
}

impl StreamRecord {
    pub(crate) fn encode(&self) -> Bytes {
        let parts = [self.position.as_bytes(), &self.data];
        let lengths = parts.map(|it| u32::try_from(it.len()).unwrap_or(u32::MAX).to_be_bytes());
        [lengths.as_flattened(), parts[0], parts[1]].concat().into()
    }

    /// Takes the first record from a buffer; `None` if it is not complete yet.
    pub(crate) fn decode(buffer: &mut BytesMut) -> Option<Self> {
        let mut rest = &buffer[..];
        let position = usize::try_from(rest.try_get_u32().ok()?).ok()?;
        let data = usize::try_from(rest.try_get_u32().ok()?).ok()?;
        if rest.len() < position + data {
            return None;
        }
        buffer.advance(2 * size_of::<u32>());
        let position = String::from_utf8_lossy(&buffer.split_to(position)).into_owned();
        Some(Self { position, data: buffer.split_to(data).freeze() })
    }
}

pub(crate) fn split_positions(list: &str) -> impl Iterator<Item = (&str, &str)> {
    list.split(',').filter_map(|it| it.split_once('='))
}

/// An event or a log line.
#[derive(Debug)]
pub(crate) struct StreamItem {
    /// The item's source, and its time there; `None` for an item that cannot be read again.
    pub(crate) origin: Option<(String, Timestamp)>,
    pub(crate) data: Bytes,
}

/// The time of a source's latest item, and the number of items with that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position(Timestamp, u32);

impl Position {
    fn parse(text: &str) -> Option<Self> {
        let (at, count) = text.split_once('+')?;
        Some(Self(Timestamp(at.parse().ok()?), count.parse().ok()?))
    }

    fn encode(self, source: &str) -> String {
        format!("{source}={}+{}", self.0.0, self.1)
    }
}

/// The positions of the sources of one response.
#[derive(Clone, Debug, Default)]
pub(crate) struct StreamPositions {
    /// Whether the request comes from a relay. Other clients get a plain body.
    pub(crate) is_resumable: bool,
    /// What the client has got from earlier responses.
    delivered: BTreeMap<String, Position>,
    read: BTreeMap<String, Position>,
}

impl StreamPositions {
    pub(crate) fn of_request(headers: &HeaderMap) -> Self {
        let list = headers.get(STREAM_POSITIONS).and_then(|it| it.to_str().ok());
        let delivered = split_positions(list.unwrap_or_default())
            .filter_map(|(source, it)| Some((source.to_owned(), Position::parse(it)?)))
            .collect();
        Self { is_resumable: list.is_some(), delivered, read: BTreeMap::new() }
    }

    /// Returns the time from which the sources with this prefix must be read again; `None` if none has a position.
    pub(crate) fn resume_time(&self, prefix: &str) -> Option<Timestamp> {
        let sources = self.delivered.iter().filter(|(source, _)| source.starts_with(prefix));
        sources.map(|(_, position)| position.0).min()
    }

    /// Sets the time from which a source is resumed until it has had an item.
    pub(crate) fn start_at(&mut self, source: &str, at: Timestamp) {
        if !self.delivered.contains_key(source) {
            self.read.insert(source.to_owned(), Position(at, 0));
        }
    }

    /// Returns the record of the next item; `None` if the client has it already.
    fn record(&mut self, StreamItem { origin, data }: StreamItem) -> Option<StreamRecord> {
        let Some((source, at)) = origin else {
            return Some(StreamRecord { position: String::new(), data });
        };
        let latest = self.read.entry(source.clone()).or_insert(Position(at, 0));
        let own = Position(at, if at == latest.0 { latest.1 + 1 } else { 1 });
        *latest = own.max(*latest);
        let is_new = self.delivered.get(&source).is_none_or(|delivered| own > *delivered);
        is_new.then(|| StreamRecord { position: latest.encode(&source), data })
    }

    pub(crate) fn respond(
        mut self,
        items: impl Stream<Item = Result<StreamItem, IncompleteStreamError>> + Send + 'static,
    ) -> Response {
        let start: Vec<_> = self.read.iter().map(|(source, it)| it.encode(source)).collect();
        let Some(start) = HeaderValue::try_from(start.join(",")).ok().filter(|_| self.is_resumable)
        else {
            return Response::new(stream_body::body(items.map_ok(|item| item.data)));
        };
        let records = items.filter_map(move |item| {
            let aborted =
                |_| Some(StreamRecord { position: ABORTED.to_owned(), data: Bytes::new() });
            let record = item.map_or_else(aborted, |item| self.record(item));
            std::future::ready(record.map(|it| Ok(it.encode())))
        });
        let mut response = Response::new(stream_body::body(records));
        response.headers_mut().insert(STREAM_POSITIONS, start);
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_is_delivered_once_wherever_the_stream_breaks() {
        let items =
            [("a", 5), ("b", 2), ("a", 5), ("a", 5), ("b", 3), ("a", 7), ("b", 3), ("a", 8)];
        let cuts = (0..=items.len()).flat_map(|one| (0..=items.len()).map(move |two| [one, two]));
        for [one, two] in cuts {
            let (mut list, mut seen) = (Vec::<String>::new(), Vec::new());
            for limit in [one, two, items.len()] {
                let header = (STREAM_POSITIONS, list.join(",").parse().unwrap());
                let mut positions = StreamPositions::of_request(&HeaderMap::from_iter([header]));
                let records = items.into_iter().zip(0_u8..).filter_map(|((source, at), number)| {
                    let at = Some(Timestamp(at))
                        .filter(|at| Some(*at) >= positions.resume_time(source))?;
                    let origin = Some((source.to_owned(), at));
                    positions.record(StreamItem { origin, data: vec![number].into() })
                });
                let mut buffer = BytesMut::new();
                for byte in records.take(limit).flat_map(|it| it.encode()) {
                    buffer.extend([byte]);
                    if let Some(record) = StreamRecord::decode(&mut buffer) {
                        list.push(record.position);
                        seen.extend(record.data);
                    }
                }
            }
            assert_eq!(seen, [0, 1, 2, 3, 4, 5, 6, 7], "breaks after {one} and {two} items");
        }
    }
}
