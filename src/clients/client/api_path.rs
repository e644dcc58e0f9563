//! Builds the paths of API requests.

use swarm_domain::text::url;

use super::filters::FilterArgs;

/// A URL path and query string relative to the API's root, with all parts percent-encoded.
#[derive(Clone, Debug)]
pub(crate) struct ApiPath {
    pub(super) path: String,
    separator: char,
}

impl ApiPath {
    /// Builds a path from segments, such as `["services", "web", "update"]`. Each segment is percent-encoded.
    pub(crate) fn new<const N: usize>(parts: [&str; N]) -> Self {
        Self { path: String::new(), separator: '?' }.join(parts)
    }

    /// Appends percent-encoded segments to the path.
    #[must_use]
    pub(crate) fn join<'a>(mut self, parts: impl IntoIterator<Item = &'a str>) -> Self {
        for part in parts {
            self.path.push('/');
            self.path.push_str(&url::escape(part));
        }
        self
    }

    #[must_use]
    pub(crate) fn query(mut self, key: &str, value: &str) -> Self {
        self.path.push(self.separator);
        self.separator = '&';
        self.path.push_str(&url::escape(key));
        self.path.push('=');
        self.path.push_str(&url::escape(value));
        self
    }

    #[must_use]
    pub(crate) fn optional_query(self, key: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.query(key, value),
            None => self,
        }
    }

    #[must_use]
    pub(crate) fn optional_queries(self, parameters: &[(&str, Option<&str>)]) -> Self {
        parameters.iter().fold(self, |path, (key, value)| path.optional_query(key, *value))
    }

    /// Appends a query parameter, if `is_set` is true.
    #[must_use]
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub(crate) fn flag(self, key: &str, value: &str, is_set: bool) -> Self {
        self.optional_query(key, is_set.then_some(value))
    }

    #[must_use]
    pub(crate) fn filters(self, filters: &FilterArgs) -> Self {
        if filters.is_empty() { self } else { self.query("filters", &filters.to_json()) }
    }
}
