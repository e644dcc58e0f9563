//! The methods of [`Client`](super::Client) for the routes below `/x/v1`: one method for each route.

mod accounts;
pub(crate) mod audit;
pub(crate) mod cluster_backups;
mod images;
pub(crate) mod map;
mod network_rules;
mod routes;
pub(crate) mod services;
mod status;
mod usage;
pub(crate) mod volumes;

impl super::ApiPath {
    /// Appends the query parameters that have a value.
    fn optional_queries(self, parameters: &[(&str, Option<&str>)]) -> Self {
        let given = parameters.iter().filter_map(|(key, value)| Some((key, (*value)?)));
        given.fold(self, |path, (key, value)| path.query(key, value))
    }
}
