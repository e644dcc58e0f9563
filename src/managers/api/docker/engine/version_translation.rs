//! Translates requests whose meaning differs between the client's and the engine's API version. All other requests only
//! get a different version in their path.
//!
//! This API announces at least 1.44, whatever the engine's version, since some clients reject every older one.
//! Features that an older engine lacks are rejected with the Docker CLI's error message.

use std::collections::BTreeMap;

use axum::body::{Body, Bytes};
use axum::response::Response;
use http::{Method, Request, StatusCode, header, request};
use serde_json::{Map, Value, json};
use swarm_domain::Labels;
use swarm_domain::text::url::escape;

use super::{LocalEngineClient, MAX_RESPONSE_BYTES};
use crate::error::Error;
use crate::protocol::extract::{MAX_BODY_BYTES, QueryParams};
use crate::protocol::filter::FilterMap;
use crate::protocol::json_response;
use crate::protocol::version::ApiVersion;

/// Docker Engine API version 1.42. From this version on, pruning keeps named volumes, and stop and restart accept a
/// signal.
const V42: ApiVersion = ApiVersion::new(1, 42);
const V43: ApiVersion = ApiVersion::new(1, 43);
/// Docker Engine API version 1.44. From this version on, a container can be created in several networks, and images have
/// only one size field.
const V44: ApiVersion = ApiVersion::new(1, 44);

/// The API version of a client's request, and the version in which it is sent to the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VersionTranslation {
    pub(super) from: ApiVersion,
    pub(super) to: ApiVersion,
}

impl VersionTranslation {
    /// Whether a feature that was introduced in API version `since` exists in the client's version but not in the
    /// engine's.
    fn loses(self, since: ApiVersion) -> bool {
        self.from >= since && self.to < since
    }

    /// Whether a feature that was introduced in API version `since` exists in the engine's version but not in the
    /// client's.
    fn gains(self, since: ApiVersion) -> bool {
        self.from < since && self.to >= since
    }

    /// Returns the error for a setting that the engine's version lacks.
    fn unsupported(self, what: &str, since: ApiVersion) -> Error {
        Error::bad_request(format!(
            "\"{what}\" requires API version {since}, but the Docker daemon API version is {}",
            self.to
        ))
    }
}

/// Forwards a request to the Docker Engine in an API version other than the client's, translating the request so that its
/// meaning is preserved.
pub(super) async fn forward(
    engine: &LocalEngineClient,
    mut request: Request<Body>,
    translation: VersionTranslation,
) -> Result<Response, Error> {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let words: Vec<&str> = path.split('/').skip(1).collect();
    match (&method, words.as_slice()) {
        (&Method::POST, ["containers", "create"]) if translation.loses(V44) => {
            create(engine, request, translation).await
        }
        (&Method::POST, ["containers", _, "stop" | "restart"]) => {
            let params = QueryParams::parse(request.uri().query().unwrap_or_default());
            if translation.loses(V42) && params.get("signal").is_some_and(|it| !it.is_empty()) {
                return Err(translation.unsupported("signal", V42));
            }
            engine.forward_verbatim(request, Some(translation.to)).await
        }
        (&Method::POST, ["networks", "create"]) if translation.loses(V44) => {
            let (parts, body) = read(request).await?;
            let body = edit_json(&body, |wanted| {
                // Newer engines never make a second network with the same name.
                wanted.insert("CheckDuplicate".to_owned(), true.into());
            });
            engine
                .forward_verbatim(
                    Request::from_parts(parts, Body::from(body)),
                    Some(translation.to),
                )
                .await
        }
        (&Method::POST, ["volumes", "prune"]) => prune(engine, request, translation).await,
        (&Method::GET, ["images", .., "json"] | ["system", "df"]) if translation.gains(V44) => {
            request.extensions_mut().remove::<super::EngineRedirect>();
            let response = engine.forward_verbatim(request, Some(translation.to)).await?;
            let (mut parts, body) = response.into_parts();
            parts.headers.remove(header::CONTENT_LENGTH);
            let body = axum::body::to_bytes(body, MAX_RESPONSE_BYTES).await;
            let body = body.map_err(|error| Error::bad_gateway(&error))?;
            let sized = serde_json::from_slice(&body).map(|mut shown: Value| {
                add_virtual_sizes(&mut shown);
                Bytes::from(shown.to_string())
            });
            Ok(Response::from_parts(parts, Body::from(sized.unwrap_or(body))))
        }
        _ => engine.forward_verbatim(request, Some(translation.to)).await,
    }
}

/// Reads a request's whole body. The content length is dropped, because the body may be rewritten.
async fn read(request: Request<Body>) -> Result<(request::Parts, Bytes), Error> {
    let (mut parts, body) = request.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    let body = axum::body::to_bytes(body, MAX_BODY_BYTES).await;
    Ok((parts, body.map_err(|error| Error::bad_request(error.to_string()))?))
}

/// Edits a JSON object body. Any other body is left unchanged for the engine to reject.
fn edit_json(body: &Bytes, change: impl FnOnce(&mut Map<String, Value>)) -> Bytes {
    match serde_json::from_slice(body) {
        Ok(Value::Object(mut members)) => {
            change(&mut members);
            Value::Object(members).to_string().into()
        }
        _ => body.clone(),
    }
}

/// Adds `VirtualSize`, which images had in older API versions, with the value of `Size`.
fn add_virtual_sizes(shown: &mut Value) {
    let add = |image: &mut Value| {
        if let Some(size) = image.get("Size").cloned() {
            image["VirtualSize"] = size;
        }
    };
    match shown {
        Value::Array(images) => images.iter_mut().for_each(add),
        Value::Object(members) if members.contains_key("Images") => {
            members.get_mut("Images").into_iter().for_each(add_virtual_sizes);
        }
        image => add(image),
    }
}

/// Creates a container on a Docker Engine whose API version accepts only one network at creation: creates it in its first
/// network, then connects it to the others.
async fn create(
    engine: &LocalEngineClient,
    request: Request<Body>,
    translation: VersionTranslation,
) -> Result<Response, Error> {
    let (parts, body) = read(request).await?;
    let mut rest = BTreeMap::new();
    let body = match serde_json::from_slice::<Value>(&body) {
        Ok(mut wanted) if wanted.is_object() => {
            reject_unsupported_settings(&wanted, translation)?;
            rest = downgrade_create_request(&mut wanted, translation);
            wanted.to_string().into()
        }
        // The engine rejects an invalid body with its own error message.
        _ => body,
    };
    let response = engine
        .forward_verbatim(Request::from_parts(parts, Body::from(body)), Some(translation.to))
        .await?;
    if rest.is_empty() || !response.status().is_success() {
        return Ok(response);
    }
    let (mut parts, body) = response.into_parts();
    let body = axum::body::to_bytes(body, MAX_RESPONSE_BYTES).await;
    let body = body.map_err(|error| Error::bad_gateway(&error))?;
    let created = serde_json::from_slice::<Value>(&body).unwrap_or_default();
    let id = created["Id"].as_str().unwrap_or_default();
    for (network, endpoint) in rest {
        let path = format!("/networks/{}/connect", escape(&network));
        let joined = json!({ "Container": id, "EndpointConfig": endpoint });
        let joined = send_json(engine, Method::POST, &path, &joined, translation.to).await?;
        if !joined.status().is_success() {
            let path = format!("/containers/{id}?force=1");
            send_json(engine, Method::DELETE, &path, &Value::Null, translation.to).await?;
            return Ok(joined);
        }
    }
    parts.headers.remove(header::CONTENT_LENGTH);
    Ok(Response::from_parts(parts, Body::from(body)))
}

async fn send_json(
    engine: &LocalEngineClient,
    method: Method,
    path: &str,
    body: &Value,
    version: ApiVersion,
) -> Result<Response, Error> {
    let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
    let request = Request::builder().method(method).uri(path);
    let request = request.header(header::CONTENT_TYPE, "application/json").body(body);
    engine
        .forward_verbatim(
            request.map_err(|error| Error::internal(error.to_string()))?,
            Some(version),
        )
        .await
}

/// Rejects a container creation request with settings that the Docker Engine's older API version would silently ignore.
fn reject_unsupported_settings(
    wanted: &Value,
    translation: VersionTranslation,
) -> Result<(), Error> {
    let interval = wanted["Healthcheck"]["StartInterval"].as_i64();
    let notes = wanted["HostConfig"]["Annotations"].as_object();
    let mut mounts = wanted["HostConfig"]["Mounts"].as_array().into_iter().flatten();
    let settings = [
        (interval.is_some_and(|it| it != 0), "specify health-check start interval", V44),
        (notes.is_some_and(|it| !it.is_empty()), "annotation", V43),
        (
            mounts.any(|it| it["BindOptions"]["ReadOnlyForceRecursive"] == true),
            "bind-recursive=readonly",
            V44,
        ),
    ];
    let lost = settings.into_iter().find(|(is_set, _, since)| *is_set && translation.loses(*since));
    lost.map_or(Ok(()), |(_, what, since)| Err(translation.unsupported(what, since)))
}

/// Rewrites a container creation request for an older API version. Returns the networks to which the container must be
/// connected afterwards, with its endpoint settings.
fn downgrade_create_request(
    wanted: &mut Value,
    translation: VersionTranslation,
) -> BTreeMap<String, Value> {
    let mode = wanted["HostConfig"]["NetworkMode"].as_str().unwrap_or_default().to_owned();
    let mut rest = BTreeMap::new();
    let endpoints = wanted.pointer_mut("/NetworkingConfig/EndpointsConfig");
    if let Some(endpoints) = endpoints.and_then(Value::as_object_mut) {
        let named = endpoints.keys().find(|name| **name == mode);
        let first = named.or_else(|| endpoints.keys().next());
        let first = first.cloned().unwrap_or_default();
        let all = std::mem::take(endpoints).into_iter();
        let (one, others): (Vec<_>, Vec<_>) = all.partition(|(name, _)| *name == first);
        endpoints.extend(one);
        rest.extend(others);
        // In older versions the MAC address is a setting of the container, not of its endpoint.
        let mac = endpoints.get(&first).map(|it| it["MacAddress"].clone());
        if let Some(mac) = mac.filter(|mac| mac.as_str().is_some_and(|mac| !mac.is_empty())) {
            wanted["MacAddress"] = mac;
        }
    }
    if let Some(host) = wanted.get_mut("HostConfig").filter(|_| translation.loses(V42)) {
        convert_mounts_to_binds(host);
    }
    rest
}

/// Converts bind mounts that create their source directory to `Binds`, because older engines create missing host
/// directories only for that form.
fn convert_mounts_to_binds(host: &mut Value) {
    let Some(mounts) = host.get_mut("Mounts").and_then(Value::as_array_mut) else { return };
    let mut binds = Vec::new();
    mounts.retain(|mount| {
        let (from, to) = (mount["Source"].as_str(), mount["Target"].as_str());
        let is_made = mount["BindOptions"]["CreateMountpoint"] == true;
        let Some((from, to)) = from.zip(to).filter(|_| is_made) else { return true };
        let mode = if mount["ReadOnly"] == true { "ro" } else { "rw" };
        let propagation = mount["BindOptions"]["Propagation"].as_str().filter(|it| !it.is_empty());
        let propagation = propagation.map(|it| format!(",{it}")).unwrap_or_default();
        binds.push(Value::from(format!("{from}:{to}:{mode}{propagation}")));
        false
    });
    if !binds.is_empty() {
        let known = host["Binds"].as_array().cloned().unwrap_or_default();
        host["Binds"] = known.into_iter().chain(binds).collect();
    }
}

/// Prunes volumes with the semantics of the client's API version: all unused volumes in older versions, only anonymous
/// ones in newer versions.
async fn prune(
    engine: &LocalEngineClient,
    mut request: Request<Body>,
    translation: VersionTranslation,
) -> Result<Response, Error> {
    let filters = FilterMap::parse(&QueryParams::parse(request.uri().query().unwrap_or_default()))?;
    let wants_all = filters.values("all").iter().any(|it| it == "true" || it == "1");
    let filters = if translation.gains(V42) {
        filters.or("all", "true")
    } else if !translation.loses(V42) {
        return engine.forward_verbatim(request, Some(translation.to)).await;
    } else if wants_all {
        filters.without("all")
    } else {
        return prune_anonymous(engine, &filters, translation.to).await;
    };
    let path = format!("/volumes/prune?filters={}", escape(&filters.to_json().to_string()));
    *request.uri_mut() = path.parse().map_err(|_| Error::no_route())?;
    engine.forward_verbatim(request, Some(translation.to)).await
}

/// Removes unused anonymous volumes one by one, because an older engine's prune would also remove named ones.
async fn prune_anonymous(
    engine: &LocalEngineClient,
    filters: &FilterMap,
    version: ApiVersion,
) -> Result<Response, Error> {
    let used = send_json(engine, Method::GET, "/system/df", &Value::Null, version).await?;
    if !used.status().is_success() {
        return Ok(used);
    }
    let body = axum::body::to_bytes(used.into_body(), MAX_RESPONSE_BYTES).await;
    let body = body.map_err(|error| Error::bad_gateway(&error))?;
    let used: Value = serde_json::from_slice(&body).map_err(|error| Error::bad_gateway(&error))?;
    let (mut removed, mut freed) = (Vec::new(), 0);
    for volume in used["Volumes"].as_array().into_iter().flatten() {
        let Some(name) = volume["Name"].as_str().filter(|_| is_pruned(volume, filters)) else {
            continue;
        };
        let path = format!("/volumes/{}", escape(name));
        if send_json(engine, Method::DELETE, &path, &Value::Null, version)
            .await?
            .status()
            .is_success()
        {
            removed.push(name);
            freed += volume["UsageData"]["Size"].as_i64().unwrap_or_default().max(0);
        }
    }
    let response = json!({ "VolumesDeleted": removed, "SpaceReclaimed": freed });
    Ok(json_response::json(StatusCode::OK, &response))
}

/// Whether a volume is unused, anonymous, and matches the filters.
fn is_pruned(volume: &Value, filters: &FilterMap) -> bool {
    let name = volume["Name"].as_str().unwrap_or_default();
    let is_anonymous = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let labels = serde_json::from_value::<Labels>(volume["Labels"].clone()).unwrap_or_default();
    let is_spared = !filters.values("label!").is_empty() && filters.labels("label!", &labels);
    is_anonymous
        && volume["UsageData"]["RefCount"] == 0
        && filters.labels("label", &labels)
        && !is_spared
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOWN: VersionTranslation = VersionTranslation { from: V44, to: ApiVersion::new(1, 41) };

    #[test]
    fn create_request_is_downgraded_for_an_older_engine() {
        let mut wanted = json!({
            "HostConfig": {
                "NetworkMode": "back",
                "Mounts": [
                    {"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": true, "BindOptions": {"CreateMountpoint": true}},
                    {"Type": "volume", "Source": "v", "Target": "/v"},
                ],
            },
            "NetworkingConfig": {"EndpointsConfig": {
                "api": {"Aliases": ["x"]},
                "back": {"MacAddress": "02:42:0a:00:00:07"},
            }},
        });
        assert_eq!(reject_unsupported_settings(&wanted, DOWN), Ok(()));
        let rest = downgrade_create_request(&mut wanted, DOWN);
        assert_eq!(rest, [("api".to_owned(), json!({"Aliases": ["x"]}))].into());
        assert_eq!(wanted["MacAddress"], "02:42:0a:00:00:07");
        let endpoints = wanted["NetworkingConfig"]["EndpointsConfig"].as_object().unwrap();
        assert_eq!(endpoints.keys().collect::<Vec<_>>(), ["back"]);
        assert_eq!(wanted["HostConfig"]["Binds"], json!(["/a:/b:ro"]));
        assert_eq!(wanted["HostConfig"]["Mounts"].as_array().unwrap().len(), 1);
    }

    #[test]
    fn settings_that_an_older_engine_would_ignore_are_rejected() {
        let refused =
            |wanted: Value| reject_unsupported_settings(&wanted, DOWN).unwrap_err().message;
        assert_eq!(
            refused(json!({"Healthcheck": {"StartInterval": 5_000_000}})),
            "\"specify health-check start interval\" requires API version 1.44, but the Docker daemon API version is 1.41"
        );
        assert!(refused(json!({"HostConfig": {"Annotations": {"a": "b"}}})).contains("1.43"));
        let same = VersionTranslation { from: V44, to: V44 };
        assert_eq!(
            reject_unsupported_settings(&json!({"Healthcheck": {"StartInterval": 5}}), same),
            Ok(())
        );
    }

    #[test]
    fn images_have_the_size_that_older_clients_read() {
        let sized = |mut shown: Value| {
            add_virtual_sizes(&mut shown);
            shown
        };
        assert_eq!(sized(json!([{"Size": 7}])), json!([{"Size": 7, "VirtualSize": 7}]));
        assert_eq!(sized(json!({"Size": 7})), json!({"Size": 7, "VirtualSize": 7}));
        let used = sized(json!({"Images": [{"Size": 7}], "Volumes": []}));
        assert_eq!(used["Images"][0]["VirtualSize"], 7);
        assert_eq!(sized(json!({"message": "no"})), json!({"message": "no"}));
    }

    #[test]
    fn only_unused_anonymous_volumes_are_pruned() {
        let volume = |name: String, count: i64, labels: Value| json!({"Name": name, "Labels": labels, "UsageData": {"RefCount": count}});
        let filters = |text: &str| {
            FilterMap::parse(&QueryParams::parse(&format!("filters={}", escape(text)))).unwrap()
        };
        let (all, hex) = (FilterMap::default(), "0f".repeat(32));
        assert!(is_pruned(&volume(hex.clone(), 0, Value::Null), &all));
        assert!(!is_pruned(&volume(hex.clone(), 1, Value::Null), &all));
        assert!(!is_pruned(&volume("data".to_owned(), 0, Value::Null), &all));
        let kept = volume(hex, 0, json!({"keep": "yes"}));
        assert!(!is_pruned(&kept, &filters("{\"label!\":[\"keep\"]}")));
        assert!(is_pruned(&kept, &filters("{\"label\":[\"keep=yes\"]}")));
        assert!(!is_pruned(&kept, &filters("{\"label\":[\"other\"]}")));
    }
}
