//! Delegates the authorization of a request to another service, like Traefik's `forwardauth`. Fails closed if that
//! service does not respond.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::{CONTENT_LENGTH, EXPECT, HOST, LOCATION, SET_COOKIE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri};
use hyper::body::{Body as _, Incoming};
use regex_automata::meta::Regex;
use swarm_domain::route::{BackendScheme, ForwardAuth};
use swarm_domain::text::url;

use super::super::context::RequestContext;
use super::super::forward::forward;
use super::super::headers;
use super::super::matcher::{MatchInput, compile};
use super::super::pages::{self, LocalResponse, ProxyError, RedirectKind};
use super::super::state::PoolName;
use super::{RequestInfo, path_and_query, request_url};

const FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
/// How long the auth service may take to respond.
const AUTH_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest response body of the auth service that is passed on to a client.
const MAX_AUTH_BODY_BYTES: usize = 1 << 20;

/// The client for a route's auth service.
#[derive(Debug)]
pub(in super::super) struct ForwardAuthClient {
    /// The name of the backend pool with the auth service's tasks; `None` if the auth service is instead reached through
    /// one of the reverse proxy's own routes.
    pool: Option<String>,
    host: HeaderValue,
    address: Uri,
    spec: ForwardAuth,
    response_header_pattern: Option<Regex>,
}

impl ForwardAuthClient {
    pub(super) fn new(spec: &ForwardAuth) -> Result<Self, String> {
        let bad = |_| format!("{}{} is not a valid URL", spec.host, spec.path);
        Ok(Self {
            pool: spec.pool(),
            host: HeaderValue::from_str(&spec.host).map_err(|it| bad(it.to_string()))?,
            address: spec.path.parse().map_err(|it: http::uri::InvalidUri| bad(it.to_string()))?,
            response_header_pattern: spec.answer_pattern.as_deref().map(compile).transpose()?,
            spec: spec.clone(),
        })
    }

    /// Lets a request pass if the auth service allows it. `Err` is the response for the client.
    pub(super) async fn authorize(
        &self,
        context: &mut RequestContext,
        request_info: RequestInfo<'_>,
        head: &mut Parts,
    ) -> Result<(), LocalResponse> {
        let mut subrequest = context.subrequest();
        let clock = Arc::clone(&subrequest.worker.clock);
        let auth_future = self.call_auth_service(&mut subrequest, request_info, head);
        let Ok(Some((response, page))) = clock.timeout(AUTH_TIMEOUT, auth_future).await else {
            let text = "The authentication service is not responding.";
            let status = StatusCode::SERVICE_UNAVAILABLE;
            return Err(ProxyError::Denied(status, text, Some(5)).page(request_info.page_format));
        };
        drop(subrequest);
        if !response.status().is_success() {
            let address = request_url(request_info, head);
            return Err(self.denial_response(head, &address, response, page));
        }
        self.copy_auth_headers(&mut head.headers, response.headers());
        let cookies = response.headers().get_all(SET_COOKIE).iter();
        let given = cookies.filter(|it| {
            cookie_name(it).is_some_and(|name| self.spec.cookies.iter().any(|it| it == name))
        });
        context.cookies.extend(given.cloned());
        Ok(())
    }

    /// Returns the auth service's response with its body; `None` if there is no response or the body is too large.
    async fn call_auth_service(
        &self,
        subrequest: &mut RequestContext,
        request_info: RequestInfo<'_>,
        head: &Parts,
    ) -> Option<(Response<()>, Bytes)> {
        let mut auth_request = self.build_auth_request(head);
        let pool = match &self.pool {
            Some(pool) => pool.clone(),
            None => {
                let snapshot = subrequest.worker.shared.snapshot.load_full();
                let (host, client) = (self.spec.name(), request_info.client);
                let secure = self.spec.scheme == BackendScheme::Https;
                let input = MatchInput { head: &auth_request, host, client, secure };
                let route = snapshot.routes.find(input)?;
                // Forwarding directly to the pool would bypass the route's own access control.
                (!route.has_access_control).then(|| route.pool.clone())?
            }
        };
        let (response, mut body) =
            forward(subrequest, PoolName::Route(&pool), &mut auth_request).await.ok()?.into_parts();
        let page = read(&mut body).await?;
        subrequest.is_response_complete = true;
        Some((Response::from_parts(response, ()), page))
    }

    /// Builds the request to the auth service: the client's request without its body.
    fn build_auth_request(&self, head: &Parts) -> Parts {
        let (mut auth_request, ()) = Request::new(()).into_parts();
        auth_request.uri.clone_from(&self.address);
        if self.spec.keeps_method {
            auth_request.method.clone_from(&head.method);
        }
        let only = &self.spec.asked_fields;
        let is_shown = |name: &str| {
            only.is_empty() || name.starts_with("x-forwarded-") || only.iter().any(|it| it == name)
        };
        let headers = &mut auth_request.headers;
        for (name, value) in head.headers.iter().filter(|(name, _)| is_shown(name.as_str())) {
            headers.append(name, value.clone());
        }
        headers::remove_hop_by_hop(headers);
        for name in [CONTENT_LENGTH, EXPECT] {
            headers.remove(name);
        }
        headers.insert(HOST, self.host.clone());
        let mut set_header = |name: HeaderName, value: &str| {
            let is_known = self.spec.trusts_fields && headers.contains_key(&name);
            if let (false, Ok(value)) = (is_known, HeaderValue::from_str(value)) {
                headers.insert(name, value);
            }
        };
        set_header(FORWARDED_METHOD, head.method.as_str());
        set_header(FORWARDED_URI, path_and_query(head));
        auth_request
    }

    /// Copies the selected headers of the auth response to the request, replacing any that the client sent.
    fn copy_auth_headers(&self, headers: &mut HeaderMap, response: &HeaderMap) {
        let names = &self.spec.answer_fields;
        let is_named = |name: &str| {
            names.iter().any(|it| it == name)
                || self
                    .response_header_pattern
                    .as_ref()
                    .is_some_and(|it| it.is_match(&*canonical(name)))
        };
        // CGI-style programs treat `Remote_User` like `Remote-User`.
        let spoofable = headers.keys().filter(|it| is_named(&it.as_str().replace('_', "-")));
        for header_name in spoofable.cloned().collect::<Vec<_>>() {
            headers.remove(header_name);
        }
        for (name, value) in response.iter().filter(|(name, _)| is_named(name.as_str())) {
            headers.append(name, value.clone());
        }
    }

    fn denial_response(
        &self,
        head: &Parts,
        address: &str,
        response: Response<()>,
        page: Bytes,
    ) -> LocalResponse {
        if let Some(sign_in) = self.spec.sign_in.as_ref()
            && response.status() == StatusCode::UNAUTHORIZED
        {
            let location = sign_in.replace("{url}", &url::escape(address));
            return pages::redirect(head, &location, RedirectKind::Temporary);
        }
        let (mut response, ()) = response.into_parts();
        headers::remove_hop_by_hop(&mut response.headers);
        // The length is also sent in response to a HEAD request.
        if response.headers.remove(CONTENT_LENGTH).is_some() {
            response.headers.insert(CONTENT_LENGTH, HeaderValue::from(page.len()));
        }
        // Make a relative redirect absolute, unless the auth service's host name only resolves inside the cluster.
        if self.pool.is_none() && !self.spec.keeps_location {
            let path = response.headers.get(LOCATION).and_then(|it| it.to_str().ok());
            let path = path.filter(|it| it.starts_with('/') && !it.starts_with("//"));
            let whole = path.map(|path| format!("https://{}{path}", self.spec.host));
            if let Some(Ok(whole)) = whole.map(|it| HeaderValue::from_str(&it)) {
                response.headers.insert(LOCATION, whole);
            }
        }
        Box::new(Response::from_parts(response, page))
    }
}

/// Reads a whole body; `None` if it is too large or incomplete.
async fn read(body: &mut Incoming) -> Option<Bytes> {
    let mut page = BytesMut::new();
    loop {
        let next = std::future::poll_fn(|cx| std::pin::Pin::new(&mut *body).poll_frame(cx)).await;
        let Some(frame) = next else { return Some(page.freeze()) };
        if let Ok(part) = frame.ok()?.into_data() {
            page.extend_from_slice(&part);
        }
        if page.len() > MAX_AUTH_BODY_BYTES {
            return None;
        }
    }
}

/// Returns a header name in the canonical case that patterns expect: `X-Auth-User`.
fn canonical(name: &str) -> String {
    let parts = name.split('-').map(|part| {
        let mut part = part.to_owned();
        part.get_mut(..1).map(str::make_ascii_uppercase);
        part
    });
    parts.collect::<Vec<_>>().join("-")
}

/// Sets a cookie of the auth service on a response, replacing the task's cookie of the same name.
pub(in super::super) fn set_auth_cookie(headers: &mut HeaderMap, cookie: HeaderValue) {
    let others = headers.get_all(SET_COOKIE).iter();
    let others = others.filter(|it| cookie_name(it) != cookie_name(&cookie)).cloned();
    let others: Vec<HeaderValue> = others.collect();
    headers.remove(SET_COOKIE);
    for cookie in others.into_iter().chain([cookie]) {
        headers.append(SET_COOKIE, cookie);
    }
}

/// Returns the name of the cookie in a `Set-Cookie` header.
fn cookie_name(field: &HeaderValue) -> Option<&str> {
    field.to_str().ok()?.split('=').next().map(str::trim)
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    fn auth_client(spec: ForwardAuth) -> ForwardAuthClient {
        let (host, path) = ("auth:9091".to_owned(), "/verify?rd=x".to_owned());
        ForwardAuthClient::new(&ForwardAuth { host, path, ..spec }).unwrap()
    }

    fn head() -> Parts {
        let request = Request::post("/a/b?c=d")
            .header("host", "app.test")
            .header("content-length", "5")
            .header("cookie", "session=1")
            .header("x-forwarded-host", "app.test")
            .header("remote_user", "root")
            .header("x-auth-name", "root")
            .header("x-other", "stays");
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn auth_service_receives_the_original_request() {
        let auth_future = auth_client(ForwardAuth::default()).build_auth_request(&head());
        assert_eq!(
            (auth_future.method, auth_future.uri.to_string()),
            (Method::GET, "/verify?rd=x".to_owned())
        );
        let said = |name: &str| auth_future.headers.get(name).map(|it| it.to_str().unwrap());
        assert_eq!(said("host"), Some("auth:9091"));
        assert_eq!(said("x-forwarded-host"), Some("app.test"));
        assert_eq!(said("x-forwarded-method"), Some("POST"));
        assert_eq!(said("x-forwarded-uri"), Some("/a/b?c=d"));
        assert_eq!((said("cookie"), said("content-length")), (Some("session=1"), None));
        let asked_fields = vec!["cookie".to_owned()];
        let keeps_method = true;
        let some = ForwardAuth { asked_fields, keeps_method, ..ForwardAuth::default() };
        let auth_future = auth_client(some).build_auth_request(&head());
        assert!(
            auth_future.headers.contains_key("cookie")
                && !auth_future.headers.contains_key("x-other")
        );
        assert_eq!(auth_future.method, Method::POST);
    }

    #[test]
    fn client_cannot_spoof_auth_headers() {
        let spec = ForwardAuth {
            answer_fields: vec!["remote-user".to_owned()],
            answer_pattern: Some("^X-Auth-".to_owned()),
            ..ForwardAuth::default()
        };
        let mut headers = head().headers;
        let response = [("remote-user", "ann"), ("x-auth-groups", "staff"), ("x-more", "1")];
        let response = response
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        auth_client(spec).copy_auth_headers(&mut headers, &response.into_iter().collect());
        assert!(headers["remote-user"] == "ann" && headers["x-auth-groups"] == "staff");
        for gone in ["remote_user", "x-auth-name", "x-more"] {
            assert!(!headers.contains_key(gone), "{gone}");
        }
        assert_eq!(headers["x-other"], "stays");
    }

    #[test]
    fn unauthenticated_client_is_redirected_to_sign_in() {
        let response = |status: StatusCode, location: &str| {
            Response::builder().status(status).header(LOCATION, location).body(()).unwrap()
        };
        let sent = |spec: &ForwardAuth, response| {
            let response = auth_client(spec.clone()).denial_response(
                &head(),
                "https://a.test/?b",
                response,
                Bytes::new(),
            );
            (response.status().as_u16(), response.headers()[LOCATION].to_str().unwrap().to_owned())
        };
        let inside = ForwardAuth { service: Some("auth".to_owned()), ..ForwardAuth::default() };
        let found = response(StatusCode::FOUND, "/login");
        assert_eq!(sent(&inside, found.clone()), (302, "/login".to_owned()));
        let outside = ForwardAuth::default();
        assert_eq!(sent(&outside, found), (302, "https://auth:9091/login".to_owned()));
        let sign_in = Some("https://in.test?rd={url}".to_owned());
        let spec = ForwardAuth { sign_in, ..inside };
        let unknown = response(StatusCode::UNAUTHORIZED, "/login");
        assert_eq!(
            sent(&spec, unknown),
            (307, "https://in.test?rd=https:%2F%2Fa.test%2F%3Fb".to_owned())
        );
    }
}
