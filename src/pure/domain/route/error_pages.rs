//! Parses Traefik's `errors` middleware, which serves error pages from another pool.

use super::Middleware;
use super::labels::RoutingLabelGroup;

/// Parses the settings of Traefik's `errors` middleware and removes them from the unparsed label settings. Invalid
/// settings are left unparsed, and clients then see the task's own error pages.
pub(super) fn read(own: &mut RoutingLabelGroup) -> Option<Middleware> {
    let texts = own.0.get("status")?.split(',').map(str::trim);
    let statuses: Option<Vec<_>> = texts.map(range).collect();
    let (statuses, pool) = (statuses?, own.0.get("service").filter(|it| !it.is_empty())?.clone());
    let path = own.take("query").unwrap_or_default();
    let path = format!("/{}", path.trim_start_matches('/'));
    own.take("status");
    own.take("service");
    Some(Middleware::ErrorPages { statuses, pool, path })
}

/// Parses a status range: `500-599` or `404`.
fn range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| text.trim().parse().ok().filter(|it| (100..1000).contains(it));
    Some((number(first)?, number(last)?))
}
