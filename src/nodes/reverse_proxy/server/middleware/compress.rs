//! Compresses responses with gzip, chunk by chunk as they arrive.

use std::io::Write as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE,
    ETAG,
};
use http::response::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use hyper::body::{Body as _, Frame as BodyFrame, Incoming};

use super::super::body::BodyError;
use super::super::headers::contains;

/// The minimum body size for compression; smaller responses would hardly shrink.
const MIN_COMPRESSED_LENGTH: u64 = 1024;
/// The amount of compressed data that is sent at a time.
const CHUNK_SIZE: usize = 16 << 10;
/// The suffixes of compressible media types, besides `text/…`.
const COMPRESSIBLE_SUBTYPES: [&str; 8] = [
    "json",
    "javascript",
    "xml",
    "ecmascript",
    "wasm",
    "manifest",
    "x-font-ttf",
    "vnd.ms-fontobject",
];

/// A response body that is compressed while it streams.
#[derive(Debug)]
pub(in super::super) struct GzipBody {
    body: Incoming,
    /// The gzip encoder; `None` once the end of the body has been sent.
    encoder: Option<GzEncoder<Vec<u8>>>,
    /// Whether the encoder has buffered input that is not flushed yet.
    has_unflushed_data: bool,
}

/// Whether a client lists gzip as acceptable. A weight of zero (`gzip;q=0`) refuses it.
pub(in super::super) fn accepts_gzip(request_headers: &HeaderMap) -> bool {
    let is_zero_weight = |parameter: &str| {
        parameter.split_once('=').is_some_and(|(name, weight)| {
            name.trim().eq_ignore_ascii_case("q")
                && weight.trim().trim_matches(['0', '.']).is_empty()
        })
    };
    let values = request_headers.get_all(ACCEPT_ENCODING).iter().filter_map(|it| it.to_str().ok());
    values.flat_map(|it| it.split(',')).any(|coding| {
        let (name, parameter) = coding.split_once(';').unwrap_or((coding, ""));
        name.trim().eq_ignore_ascii_case("gzip") && !is_zero_weight(parameter)
    })
}

/// Whether a response is worth compressing and may be transformed.
fn should_compress(head: &Parts, body: &Incoming) -> bool {
    let headers = &head.headers;
    let is_text = |kind: &HeaderValue| {
        let kind = kind.to_str().unwrap_or_default().split(';').next().unwrap_or_default().trim();
        let is_stream = kind == "text/event-stream";
        !is_stream
            && (kind.starts_with("text/")
                || COMPRESSIBLE_SUBTYPES.iter().any(|it| kind.ends_with(it)))
    };
    let is_fixed = headers.get(CACHE_CONTROL).is_some_and(|it| contains(it, "no-transform"));
    head.status != StatusCode::PARTIAL_CONTENT
        && !body.is_end_stream()
        && body.size_hint().exact().is_none_or(|it| it >= MIN_COMPRESSED_LENGTH)
        && !headers.contains_key(CONTENT_ENCODING)
        && !is_fixed
        && headers.get(CONTENT_TYPE).is_some_and(is_text)
}

impl GzipBody {
    /// Starts compressing a response if that is worthwhile; otherwise returns the body unchanged.
    pub(in super::super) fn new(head: &mut Parts, body: Incoming) -> Result<Self, Incoming> {
        if !should_compress(head, &body) {
            return Err(body);
        }
        head.headers.remove(CONTENT_LENGTH);
        head.headers.remove(ACCEPT_RANGES);
        head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        // The body is no longer byte-identical, so the ETag becomes weak.
        if let Some(tag) = head.headers.get(ETAG).filter(|it| !it.as_bytes().starts_with(b"W/"))
            && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
        {
            head.headers.insert(ETAG, weak);
        }
        Ok(Self {
            body,
            encoder: Some(GzEncoder::new(Vec::new(), Compression::new(4))),
            has_unflushed_data: false,
        })
    }

    /// Polls for the next chunk of the compressed body.
    pub(in super::super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, BodyError>>> {
        loop {
            let Some(encoder) = &mut self.encoder else { return Poll::Ready(None) };
            let frame = match Pin::new(&mut self.body).poll_frame(cx) {
                // Flush the data received so far instead of waiting for more.
                Poll::Pending if self.has_unflushed_data => {
                    encoder.flush()?;
                    self.has_unflushed_data = false;
                    return Poll::Ready(Some(Ok(BodyFrame::data(
                        std::mem::take(encoder.get_mut()).into(),
                    ))));
                }
                frame => ready!(frame).transpose()?,
            };
            let Some(frame) = frame else {
                let rest =
                    self.encoder.take().map(GzEncoder::finish).transpose()?.unwrap_or_default();
                return Poll::Ready(Some(Ok(BodyFrame::data(rest.into()))));
            };
            let Ok(part) = frame.into_data() else { continue };
            encoder.write_all(&part)?;
            self.has_unflushed_data = true;
            if encoder.get_ref().len() >= CHUNK_SIZE {
                return Poll::Ready(Some(Ok(BodyFrame::data(
                    std::mem::take(encoder.get_mut()).into(),
                ))));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weight_of_zero_refuses_gzip() {
        let accepts = |value: &'static str| {
            accepts_gzip(&HeaderMap::from_iter([(
                ACCEPT_ENCODING,
                HeaderValue::from_static(value),
            )]))
        };
        for value in ["gzip", "br;q=0, GZIP", "gzip;q=0.001", "gzip; q=1.0"] {
            assert!(accepts(value), "{value}");
        }
        for value in ["", "br", "gzip;q=0", "br, gzip ; Q=0.000", "gzip;q=0, *"] {
            assert!(!accepts(value), "{value}");
        }
    }
}
