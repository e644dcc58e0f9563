//! Turns a request's body into a service spec, and refuses unsupported members by name.

use serde_json::Value;
use swarm_domain::ServiceSpec;

use crate::error::{Error, GrpcStatusCode};
use crate::protocol::{extract, schemas};

/// The query parameters that some clients (dockerode) repeat in the body; they are not part of a
/// spec.
const QUERY_ECHOES: [&str; 4] = ["version", "rollback", "registryAuthFrom", "force"];

pub(crate) fn decode(body: &[u8]) -> Result<ServiceSpec, Error> {
    read(extract::json(body, schemas::SERVICE)?, None)
}

/// Reads a service spec from a JSON body whose field names have been corrected to Docker's spelling. `name` is the
/// service name if the body has none.
pub(crate) fn read(mut value: Value, name: Option<String>) -> Result<ServiceSpec, Error> {
    if let (Some(name), Some(members)) = (name, value.as_object_mut())
        && members.get("Name").is_none_or(|it| it.is_null() || it == "")
    {
        members.insert("Name".to_owned(), Value::String(name));
    }
    if let Some(members) = value.as_object_mut() {
        QUERY_ECHOES.iter().for_each(|name| drop(members.remove(*name)));
        normalise_mode(members)?;
    }
    normalise_keywords(&mut value);
    if !value.pointer("/TaskTemplate/ContainerSpec").is_some_and(Value::is_object) {
        return Err(Error::bad_request("mismatched Runtime and *Spec fields"));
    }
    let image = value.pointer("/TaskTemplate/ContainerSpec/Image").and_then(Value::as_str);
    if image.is_none_or(str::is_empty) {
        let text = "ContainerSpec: image reference must be provided";
        return Err(Error::rpc(GrpcStatusCode::InvalidArgument, text));
    }
    let mut spec: ServiceSpec = extract::typed(value)?;
    if spec.task_template.networks.is_empty() {
        spec.task_template.networks = std::mem::take(&mut spec.networks);
    }
    spec.networks.clear();
    spec.task_template.containers_mut().for_each(|it| it.pull_options = None);
    spec.fill_in();
    spec.validate().map_err(|error| Error::rpc(GrpcStatusCode::InvalidArgument, error))?;
    Ok(spec)
}

/// Checks that `Mode` names one mode at most; an absent mode means one replica.
fn normalise_mode(members: &mut serde_json::Map<String, Value>) -> Result<(), Error> {
    let Some(mode) = members.get("Mode").and_then(Value::as_object) else { return Ok(()) };
    match mode.len() {
        0 => drop(members.remove("Mode")),
        1 => {}
        _ => return Err(Error::bad_request("must specify only one service mode")),
    }
    Ok(())
}

/// Normalises the enum values in a service spec's ports and mounts. Docker accepts these values in any letter case, and
/// treats an empty one as the default.
fn normalise_keywords(spec: &mut Value) {
    for (pointer, names) in [
        ("/EndpointSpec/Ports", &["Protocol", "PublishMode"][..]),
        ("/TaskTemplate/ContainerSpec/Mounts", &["Type"]),
    ] {
        let items = spec.pointer_mut(pointer).and_then(Value::as_array_mut);
        for item in items.into_iter().flatten() {
            for name in names {
                if let Some(Value::String(word)) = item.get_mut(name) {
                    word.make_ascii_lowercase();
                }
            }
        }
    }
    if let Some(Value::String(mode)) = spec.pointer_mut("/EndpointSpec/Mode") {
        mode.make_ascii_lowercase();
    }
    for (pointer, name) in [
        ("/TaskTemplate/RestartPolicy", "Condition"),
        ("/EndpointSpec", "Mode"),
        ("/UpdateConfig", "Order"),
        ("/UpdateConfig", "FailureAction"),
        ("/RollbackConfig", "Order"),
        ("/RollbackConfig", "FailureAction"),
    ] {
        let members = spec.pointer_mut(pointer).and_then(Value::as_object_mut);
        if let Some(members) = members.filter(|it| it.get(name).is_some_and(|word| word == "")) {
            members.remove(name);
        }
    }
}
