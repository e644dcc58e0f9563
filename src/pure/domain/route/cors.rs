//! Parses the CORS settings (`accesscontrol…`) of Traefik's `headers` middleware.

use super::CorsPolicy;
use super::labels::RoutingLabelGroup;
use super::middleware::is_valid_header;
use super::rule::pattern;

/// Parses the CORS settings of a middleware and removes them from its unparsed label settings; `None` if there are none. Fails
/// on an invalid value, so that other origins never get more access than intended.
pub(super) fn read(own: &mut RoutingLabelGroup) -> Result<Option<CorsPolicy>, String> {
    let has = |it: &String| it.starts_with("accesscontrol");
    if !own.0.keys().any(has) {
        own.take("addvaryheader");
        return Ok(None);
    }
    let mut origins = own.take_list("accesscontrolalloworiginlist");
    origins.extend(own.take("accesscontrolalloworigin").filter(|it| !it.is_empty()));
    let patterns = own.take_list("accesscontrolalloworiginlistregex").into_iter();
    let mut names = |setting: &str| own.take_list(&format!("accesscontrol{setting}")).join(",");
    let policy = CorsPolicy {
        methods: names("allowmethods"),
        headers: names("allowheaders"),
        exposed: names("exposeheaders"),
        patterns: patterns.map(pattern).collect::<Result<_, _>>()?,
        credentials: own.take_bool("accesscontrolallowcredentials"),
        max_age: own.take_number("accesscontrolmaxage")?.unwrap_or(0),
        vary: own.take_bool("addvaryheader"),
        origins,
    };
    let texts = [&policy.methods, &policy.headers, &policy.exposed];
    if let Some(bad) =
        texts.into_iter().chain(&policy.origins).find(|text| !is_valid_header("x", text))
    {
        return Err(format!("{bad:?} is not a valid header value"));
    }
    Ok(Some(policy))
}
