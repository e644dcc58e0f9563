//! The methods of [`Client`](super::Client) for the routes below `/x/v1`: one method for each route.

mod accounts;
mod audit;
mod cluster_backups;
mod images;
mod login;
mod map;
mod network_rules;
mod routes;
mod services;
mod status;
mod usage;
mod volumes;
