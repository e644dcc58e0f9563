//! The dashboard's files, and the routes below `/x/v1` that exist for its pages.

pub(crate) mod cluster_stream;
pub(crate) mod download_tickets;
pub(crate) mod files;
mod health_report;
pub(crate) mod recent_events;
pub(crate) mod service_detail;
pub(crate) mod task_details;
pub(crate) mod terminal;
pub(crate) mod usage_series;
pub(crate) mod view_history;
