//! The middleware for cross-origin resource sharing (CORS).

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response};
use regex_automata::meta::Regex;
use swarm_domain::route::CorsPolicy;

use super::super::matcher::compile;
use super::super::pages::LocalResponse;

/// A CORS policy with its origin patterns compiled.
#[derive(Debug)]
pub(in super::super) struct CorsHandler {
    policy: CorsPolicy,
    patterns: Vec<Regex>,
}

impl CorsHandler {
    pub(super) fn new(policy: &CorsPolicy) -> Result<Self, String> {
        let patterns = policy.patterns.iter().map(|it| compile(it)).collect::<Result<_, _>>()?;
        Ok(Self { policy: policy.clone(), patterns })
    }

    /// Returns the response to a preflight request; `None` for any other request.
    pub(super) fn preflight_response(&self, head: &Parts) -> Option<LocalResponse> {
        let origin = head.headers.get(ORIGIN)?;
        if head.method != Method::OPTIONS
            || !head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        {
            return None;
        }
        let mut response = LocalResponse::new(Response::default());
        let headers = response.headers_mut();
        self.add_cors_headers(headers, Some(origin));
        for (name, allowed, requested) in [
            (ACCESS_CONTROL_ALLOW_METHODS, &self.policy.methods, ACCESS_CONTROL_REQUEST_METHOD),
            (ACCESS_CONTROL_ALLOW_HEADERS, &self.policy.headers, ACCESS_CONTROL_REQUEST_HEADERS),
        ] {
            // For requests with credentials, browsers take `*` literally.
            if !self.policy.credentials || !allowed.split(',').any(|it| it == "*") {
                set(headers, name, allowed);
            } else if let Some(requested) = head.headers.get(requested) {
                headers.insert(name, requested.clone());
            }
        }
        if self.policy.max_age != 0 {
            headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from(self.policy.max_age));
        }
        Some(response)
    }

    pub(super) fn add_cors_headers(&self, headers: &mut HeaderMap, origin: Option<&HeaderValue>) {
        // Also without `Origin`, because a cache may reuse the response for a request that has one.
        if self.policy.origins.iter().any(|it| it == "*") {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
        } else if let Some(origin) = origin.filter(|it| self.allows(it)) {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        }
        if self.policy.credentials {
            headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        set(headers, ACCESS_CONTROL_EXPOSE_HEADERS, &self.policy.exposed);
        if self.policy.vary {
            headers.append(VARY, HeaderValue::from_static("Origin"));
        }
    }

    fn allows(&self, origin: &HeaderValue) -> bool {
        let text = origin.to_str().unwrap_or_default();
        self.policy.origins.iter().any(|it| it == text)
            || self.patterns.iter().any(|it| it.is_match(text))
    }
}

fn set(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let (false, Ok(value)) = (value.is_empty(), HeaderValue::from_str(value)) {
        headers.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[test]
    fn listed_origins_are_allowed() {
        let policy = CorsPolicy {
            origins: vec!["https://a.test".to_owned()],
            patterns: vec![r"^https://[a-z]+\.b\.test$".to_owned()],
            methods: "GET,PUT".to_owned(),
            max_age: 60,
            ..CorsPolicy::default()
        };
        let sharing = CorsHandler::new(&policy).unwrap();
        let ask = |method: &str, origin: &str| {
            let request = Request::builder().method(method).uri("/").header(ORIGIN, origin);
            let request = request.header(ACCESS_CONTROL_REQUEST_METHOD, "PUT").body(()).unwrap();
            sharing.preflight_response(&request.into_parts().0)
        };
        for (origin, is_named) in
            [("https://a.test", true), ("https://x.b.test", true), ("https://evil.test", false)]
        {
            let response = ask("OPTIONS", origin).unwrap();
            let named = response.headers().get(ACCESS_CONTROL_ALLOW_ORIGIN);
            assert_eq!(named.is_some_and(|it| it == origin), is_named, "{origin}");
            assert_eq!(response.headers()[ACCESS_CONTROL_ALLOW_METHODS], "GET,PUT");
        }
        assert!(ask("GET", "https://a.test").is_none());
    }
}
