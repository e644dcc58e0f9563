//! The query and headers of a request, and the decoding of JSON bodies.

use std::collections::BTreeMap;

use axum::extract::FromRequestParts;
use http::request::Parts;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_app::access::audit::AuditActor;
use swarm_app::{Caller, ChangeOrigin, ReadConsistency};
use swarm_domain::Revision;
use swarm_domain::container::RegistryAuth;
use swarm_domain::text::url;

use super::member_names::{self, Schema};
use crate::error::Error;

/// The largest request body that the API itself reads: a base64-encoded config of 1000 KiB, with a margin.
pub(crate) const MAX_BODY_BYTES: usize = 4 << 20;

/// The query parameters of a request. Unknown ones are ignored; if a name is repeated, the first value applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueryParams(BTreeMap<String, String>);

impl QueryParams {
    pub(crate) fn parse(query: &str) -> Self {
        let mut values = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            values.entry(url::unescape(name)).or_insert_with(|| url::unescape(value));
        }
        Self(values)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns a parameter's value, unless it is missing or empty.
    pub(crate) fn non_empty(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|text| !text.is_empty())
    }

    /// Parses a boolean query parameter as Docker does for most parameters: any value is true except those that mean
    /// false, such as `0` and `false`.
    pub(crate) fn flag(&self, name: &str) -> bool {
        let value = self.get(name).map(|value| value.trim().to_ascii_lowercase());
        !matches!(value.as_deref(), None | Some("" | "0" | "no" | "false" | "none"))
    }

    /// Parses a boolean query parameter strictly, as Docker does for some parameters with Go's `ParseBool`.
    pub(crate) fn strict_bool(&self, name: &str) -> Result<bool, Error> {
        match self.get(name).unwrap_or_default() {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
            "" | "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
            other => Err(Error::bad_request(format!(
                "invalid value for {name}: {other}: strconv.ParseBool: parsing {other:?}: invalid syntax"
            ))),
        }
    }

    /// Parses the mandatory `version` query parameter of an update, which is the object version that the client last
    /// read.
    pub(crate) fn version(&self, kind: &str) -> Result<Revision, Error> {
        let text = self.get("version").unwrap_or_default();
        text.parse().map(Revision).map_err(|_| {
            Error::bad_request(format!(
                "invalid {kind} version '{text}': strconv.ParseUint: parsing {text:?}: invalid syntax"
            ))
        })
    }
}

/// Returns the caller of a request; anonymous if the middleware has not authenticated it.
pub(crate) fn caller_of(extensions: &http::Extensions) -> Caller {
    extensions.get::<Caller>().cloned().unwrap_or_default()
}

/// A request extension: the caller has this API in place of its engine's, and gets no more than in Docker Swarm.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AtNodeSocket;

/// An extractor for what most handlers need from a request: the query, common headers and the requester.
#[derive(Clone, Debug, Default)]
pub(crate) struct ApiRequest {
    pub(crate) params: QueryParams,
    /// The requested read consistency: stale with `?stale=true` or `X-Swarm-Stale: 1`.
    pub(crate) freshness: ReadConsistency,
    /// The registry credentials from the request header `X-Registry-Auth`, unchanged.
    pub(crate) registry_auth: Option<RegistryAuth>,
    /// Whether the request comes from this project's own client rather than a Docker client. This project's client
    /// supports every setting of a spec, whereas Docker clients drop those that they do not know.
    pub(crate) is_own_client: bool,
    /// The origin of the request: the caller, and the value of the `Idempotency-Key` header.
    pub(crate) by: ChangeOrigin,
}

impl<S: Sync> FromRequestParts<S> for ApiRequest {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        let params = QueryParams::parse(parts.uri.query().unwrap_or_default());
        let header = |name: &str| {
            let value = parts.headers.get(name)?.to_str().ok()?;
            (!value.is_empty()).then(|| value.to_owned())
        };
        let stale = params.flag("stale") || header("x-swarm-stale").is_some_and(|it| it != "0");
        let reached = parts.extensions.get::<ReadConsistency>().copied().unwrap_or_default();
        let freshness = if stale { ReadConsistency::Stale } else { reached };
        let key = header("idempotency-key");
        let registry_auth = header("x-registry-auth").map(RegistryAuth::new);
        let caller = caller_of(&parts.extensions);
        let actor = parts.extensions.get::<AuditActor>().cloned();
        let is_own_client = is_own_client(&parts.headers);
        let import_id = params.get("importId").map(str::to_owned);
        let by = ChangeOrigin { caller, actor, key, import_id };
        Ok(Self { params, freshness, registry_auth, is_own_client, by })
    }
}

/// Decodes a JSON request body, whatever its content type, and corrects the letter case of its field names to Docker's
/// spelling.
pub(crate) fn json(body: &[u8], schema: Schema) -> Result<Value, Error> {
    let value: Value = parsed(body)?;
    if !value.is_object() {
        return Err(Error::bad_request("the body must be a JSON object"));
    }
    normalised(value, schema)
}

/// Corrects the letter case of JSON field names to Docker's spelling. Fails with 400 with the first member that has another
/// type than its schema says.
pub(crate) fn normalised(mut value: Value, schema: Schema) -> Result<Value, Error> {
    member_names::normalise(&mut value, schema).map_err(Error::bad_request)?;
    Ok(value)
}

/// Deserializes a JSON request body whose field names must be spelled exactly.
pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| Error::bad_request(error.to_string()))
}

/// Deserializes a body like [`decode`], and calls it `what` in the error message.
pub(crate) fn decode_named<T: DeserializeOwned>(body: &[u8], what: &str) -> Result<T, Error> {
    decode(body).map_err(|error| Error::bad_request(format!("invalid {what}: {}", error.message)))
}

/// Parses a JSON request body, with Go's messages for syntax errors.
pub(crate) fn parsed(body: &[u8]) -> Result<Value, Error> {
    serde_json::from_slice(body).map_err(|error| Error::bad_request(go_json_error(body, &error)))
}

/// Whether a request comes from this project's own client.
pub(crate) fn is_own_client(headers: &http::HeaderMap) -> bool {
    headers.get(http::header::USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"swarm/"))
}

/// Deserializes a JSON value whose field names have already been corrected to Docker's spelling. Fails with 400 with the path
/// of the member that does not fit the type.
pub(crate) fn typed<T: DeserializeOwned>(value: Value) -> Result<T, Error> {
    serde_path_to_error::deserialize(value).map_err(|error| Error::bad_request(error.to_string()))
}

/// Returns Go's error messages for the most common JSON mistakes, because clients' tests compare them.
pub(crate) fn go_json_error(text: &[u8], error: &serde_json::Error) -> String {
    let trimmed = text.trim_ascii_start();
    match trimmed {
        [] => "got EOF while reading request body".to_owned(),
        [b'{', rest @ ..] => match rest.trim_ascii_start() {
            [first, ..] if !matches!(first, b'"' | b'}') => format!(
                "invalid character '{}' looking for beginning of object key string",
                char::from(*first)
            ),
            _ => error.to_string(),
        },
        [b'n', second, ..] if *second != b'u' => {
            format!("invalid character '{}' in literal null (expecting 'u')", char::from(*second))
        }
        [first, ..] if !matches!(first, b'[' | b'"' | b't' | b'f' | b'n' | b'-' | b'0'..=b'9') => {
            format!("invalid character '{}' looking for beginning of value", char::from(*first))
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::schemas;

    #[test]
    fn query_is_decoded_and_booleans_match_go() {
        let params =
            QueryParams::parse("filters=%7B%22a%22%3A1%7D&a=1&b=0&c=False&d=True&e&f=x+y&a=0");
        assert_eq!(params.get("filters"), Some("{\"a\":1}"));
        assert!(params.flag("a") && params.flag("d"));
        assert!(!params.flag("b") && !params.flag("c") && !params.flag("e") && !params.flag("z"));
        assert_eq!(params.get("f"), Some("x y"));
    }

    #[test]
    fn strict_boolean_rejects_other_words_like_docker() {
        let params = QueryParams::parse("a=True&b=0&c=maybe");
        assert_eq!(params.strict_bool("a"), Ok(true));
        assert_eq!((params.strict_bool("b"), params.strict_bool("z")), (Ok(false), Ok(false)));
        let message = params.strict_bool("c").unwrap_err().message;
        assert!(message.starts_with("invalid value for c: maybe: strconv.ParseBool"), "{message}");
    }

    #[test]
    fn invalid_version_has_dockers_error_message() {
        let message =
            |query: &str| QueryParams::parse(query).version("service").unwrap_err().message;
        assert_eq!(
            message("version=x"),
            "invalid service version 'x': strconv.ParseUint: parsing \"x\": invalid syntax"
        );
        assert_eq!(
            message(""),
            "invalid service version '': strconv.ParseUint: parsing \"\": invalid syntax"
        );
    }

    #[test]
    fn type_error_names_the_field_path() {
        let complaint = |body: &Value| {
            let value = json(body.to_string().as_bytes(), schemas::SERVICE).unwrap();
            typed::<swarm_domain::ServiceSpec>(value).unwrap_err().message
        };
        let container =
            |member: Value| serde_json::json!({"TaskTemplate": {"ContainerSpec": member}});
        for (body, place) in [
            (
                container(serde_json::json!({"Healthcheck": {"test": "curl"}})),
                "TaskTemplate.ContainerSpec.Healthcheck.Test: ",
            ),
            (
                container(serde_json::json!({"Env": ["A=1", 2]})),
                "TaskTemplate.ContainerSpec.Env[1]: ",
            ),
            (
                serde_json::json!({"Mode": {"Replicated": {"Replicas": "3"}}}),
                "Mode.Replicated.Replicas: ",
            ),
            (
                serde_json::json!({"EndpointSpec": {"Ports": [{"HostIP": "here"}]}}),
                "EndpointSpec.Ports[0].HostIP: \"here\" is not an IP address",
            ),
        ] {
            let message = complaint(&body);
            assert!(message.starts_with(place), "{message}");
        }
    }

    #[test]
    fn invalid_json_has_gos_error_message() {
        let message = |body: &[u8]| json(body, schemas::NODE).unwrap_err().message;
        assert_eq!(
            message(b"{bad"),
            "invalid character 'b' looking for beginning of object key string"
        );
        assert_eq!(message(b"nope"), "invalid character 'o' in literal null (expecting 'u')");
        assert_eq!(message(b"<x"), "invalid character '<' looking for beginning of value");
        assert_eq!(message(b""), "got EOF while reading request body");
    }
}
