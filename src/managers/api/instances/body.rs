//! Decodes the body of `POST /api/services/register`.
//!
//! Besides the fields of a [`Registration`], the body may have those that service registries commonly use: `id`,
//! `endpoint` for `Address`, `health_check` for `Healthcheck`, and `metadata` for `Labels`.

use std::net::SocketAddrV4;

use serde_json::{Map, Value};
use swarm_domain::Labels;
use swarm_domain::container::Healthcheck;
use swarm_domain::service::instance::{ExternalInstanceIdAndUrl, Registration};

use crate::error::Error;
use crate::protocol::{extract, schemas};

/// The maximum length, in bytes, of the ID or URL with which an instance of an external service is registered.
const MAX_ALIAS_BYTES: usize = 255;
/// Alternative field names that are accepted when an external service instance is registered, in the style of other
/// service registries. Each is paired with the [`Registration`] field that it stands for.
const SYNONYMS: [(&str, &str); 3] =
    [("endpoint", "Address"), ("health_check", "Healthcheck"), ("metadata", "Labels")];

fn invalid(field: &str, reason: &str) -> Error {
    Error::bad_request(format!("invalid {field}: {reason}"))
}

/// Decodes and validates the request body that registers an instance of an external service.
pub(super) fn decode(body: &[u8]) -> Result<(Registration, ExternalInstanceIdAndUrl), Error> {
    let Value::Object(mut members) = extract::json(body, &[])? else {
        return Err(Error::bad_request("the body must be a JSON object"));
    };
    let id = text("id", take(&mut members, "id"))?;
    let given = SYNONYMS.map(|(name, _)| take(&mut members, name));
    let used: Vec<_> = SYNONYMS
        .into_iter()
        .zip(&given)
        .filter(|(_, it)| it.is_some())
        .map(|(names, _)| names)
        .collect();
    if let Some((name, other)) = used.iter().find(|(_, other)| take(&mut members, other).is_some())
    {
        return Err(invalid(name, &format!("{other} sets the same thing: give only one of them")));
    }
    let [endpoint, health_check, metadata] = given;
    let (endpoint, health_check) =
        (text("endpoint", endpoint)?, text("health_check", health_check)?);
    let mut registration: Registration =
        extract::typed(extract::normalised(members.into(), schemas::REGISTRATION)?)?;
    if let Some(field) = registration.extra.keys().next() {
        let known = "id, name, version, endpoint, health_check, metadata, Address, Labels, Networks, Healthcheck, TTL";
        return Err(invalid(field, &format!("unknown field: expected one of {known}")));
    }
    if !endpoint.is_empty() {
        registration.address = address_of(&endpoint)?;
    } else if registration.address.is_empty() {
        return Err(invalid(
            "endpoint",
            "give a URL such as http://192.0.2.7:8080, or Address such as 192.0.2.5:5432",
        ));
    }
    if !health_check.is_empty() {
        registration.healthcheck = Some(http_check(&health_check, &endpoint)?);
    }
    if let Some(metadata) = metadata {
        let labels = serde_json::from_value::<Labels>(metadata);
        registration.labels = labels
            .map_err(|_| invalid("metadata", "expected an object whose values are strings"))?;
    }
    if !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte))
        || ["map", "register"].contains(&id.as_str())
    {
        return Err(invalid(
            "id",
            "use only letters, digits and -_.:@, and neither \"map\" nor \"register\"",
        ));
    }
    registration.read().map_err(|error| {
        let synonym = used.iter().find(|(_, other)| error.field.starts_with(other));
        invalid(synonym.map_or(error.field.as_str(), |(name, _)| name), &error.reason)
    })?;
    Ok((registration, ExternalInstanceIdAndUrl { id, endpoint }))
}

/// Removes a field from a JSON object, whatever the letter case of its name, and returns its value. `null` counts as
/// absent.
fn take(members: &mut Map<String, Value>, name: &str) -> Option<Value> {
    let key = members.keys().find(|key| key.eq_ignore_ascii_case(name))?.clone();
    members.remove(&key).filter(|value| !value.is_null())
}

fn text(field: &str, value: Option<Value>) -> Result<String, Error> {
    match value {
        None => Ok(String::new()),
        Some(Value::String(text))
            if text.len() <= MAX_ALIAS_BYTES && !text.contains(char::is_control) =>
        {
            Ok(text)
        }
        Some(_) => Err(invalid(
            field,
            &format!("expected a string of at most {MAX_ALIAS_BYTES} printable characters"),
        )),
    }
}

/// Splits a URL into its lower-case scheme, which may be missing, its host with the port, and the rest.
fn split_url(url: &str) -> (String, &str, &str) {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    (scheme.to_ascii_lowercase(), authority, path)
}

/// Returns the host and port of an endpoint's URL.
fn address_of(endpoint: &str) -> Result<String, Error> {
    let (scheme, authority, _) = split_url(endpoint);
    if authority.contains('@') {
        return Err(invalid(
            "endpoint",
            "remove the user name and password, since every viewer can read the URL",
        ));
    }
    match scheme.as_str() {
        _ if authority.contains(':') => Ok(authority.to_owned()),
        "http" => Ok(format!("{authority}:80")),
        "https" => Ok(format!("{authority}:443")),
        _ => Err(invalid(
            "endpoint",
            "the port is missing: give a URL such as http://192.0.2.7:8080",
        )),
    }
}

/// Converts a path, or a URL on the endpoint's host and port, to an HTTP health check.
fn http_check(check: &str, endpoint: &str) -> Result<Healthcheck, Error> {
    let (scheme, _, path) =
        if check.starts_with('/') { (split_url(endpoint).0, "", check) } else { split_url(check) };
    if scheme == "https" {
        let reason = r#"HTTPS checks are not supported: replace the field with "Healthcheck": {"Test": ["TCP"]}"#;
        return Err(invalid("health_check", reason));
    }
    let address = |url: &str| address_of(url).ok()?.parse::<SocketAddrV4>().ok();
    let is_on_endpoint =
        check.starts_with('/') || address(check).is_some_and(|it| Some(it) == address(endpoint));
    if !is_on_endpoint
        || !path.starts_with('/')
        || !path.bytes().all(|byte| byte.is_ascii_graphic())
    {
        return Err(invalid("health_check", "expected a path on the endpoint, such as /health"));
    }
    Ok(Healthcheck { test: vec!["HTTP".to_owned(), path.to_owned()], ..Healthcheck::default() })
}
