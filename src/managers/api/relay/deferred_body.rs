//! The body of a client's request, which stays unread until the daemon asks for it (`Expect: 100-continue`). Until then the
//! request can go to another daemon or to the engine, whatever its size, without a copy in memory.

use std::sync::Arc;

use axum::body::Body;
use futures::TryStreamExt as _;
use http::{HeaderValue, Request, header, request};
use hyper::body::{Body as _, Incoming};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A request's body; the default is that of a request without one.
#[derive(Clone, Default)]
pub(super) struct DeferredBody(Option<Arc<Mutex<Option<Incoming>>>>);

/// The offer of a body to one daemon. Dropping it before the daemon has asked closes that connection.
pub(super) struct BodyOffer {
    accepted: CancellationToken,
    _withdrawal: DropGuard,
}

impl BodyOffer {
    /// Sends the body unasked, because a server that has begun its response can no longer ask.
    pub(super) fn send_now(self) {
        self.accepted.cancel();
    }
}

impl DeferredBody {
    pub(super) fn new(body: Incoming) -> Self {
        Self((!body.is_end_stream()).then(|| Arc::new(Mutex::new(Some(body)))))
    }

    pub(super) fn is_unread(&self) -> bool {
        self.0.as_ref().is_none_or(|it| it.lock().is_some())
    }

    pub(super) fn take(&self) -> Body {
        let body = self.0.as_ref().and_then(|it| it.lock().take());
        body.map_or_else(Body::empty, Body::new)
    }

    /// Builds a request that sends the body when the server asks for it.
    pub(super) fn offer(&self, mut head: request::Parts) -> (Request<Body>, BodyOffer) {
        let (accepted, withdrawn) = (CancellationToken::new(), CancellationToken::new());
        let offer =
            BodyOffer { accepted: accepted.clone(), _withdrawal: withdrawn.clone().drop_guard() };
        if self.0.is_none() {
            return (Request::from_parts(head, Body::empty()), offer);
        }
        head.headers.insert(header::EXPECT, HeaderValue::from_static("100-continue"));
        let (body, asked) = (self.clone(), accepted.clone());
        let content = futures::stream::once(async move {
            tokio::select! {
                biased;
                () = asked.cancelled() => Ok(body.take().into_data_stream()),
                () = withdrawn.cancelled() => Err(axum::Error::new("the body was not needed")),
            }
        });
        let mut request = Request::from_parts(head, Body::from_stream(content.try_flatten()));
        hyper::ext::on_informational(&mut request, move |_| accepted.cancel());
        (request, offer)
    }
}
