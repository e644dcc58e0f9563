//! Decodes the body of `POST /api/containers`: the members of a container spec, and a few of a service spec.
//!
//! The members are moved to their positions in a service spec and decoded as one, so that both APIs have the same
//! defaults and errors.

use serde_json::{Value, json};
use swarm_domain::ServiceSpec;

use crate::docker::service_spec;
use crate::error::Error;
use crate::protocol::{extract, schemas};

/// The body of `POST /api/containers`, checked for unknown JSON fields and rearranged into the structure of a service
/// spec.
#[derive(Debug)]
pub(super) struct CreateContainerBody(Value);

impl CreateContainerBody {
    pub(super) fn decode(body: &[u8]) -> Result<Self, Error> {
        let mut container = extract::json(body, schemas::CONTAINER)?;
        let mut spec = json!({ "Mode": {"Replicated": {"Replicas": 1}} });
        for (name, pointer) in [
            ("Name", "/Name"),
            ("Labels", "/Labels"),
            ("Replicas", "/Mode/Replicated/Replicas"),
            ("Ports", "/EndpointSpec/Ports"),
            ("Networks", "/TaskTemplate/Networks"),
            ("Resources", "/TaskTemplate/Resources"),
        ] {
            if let Some(member) = take(&mut container, name) {
                put(&mut spec, pointer, named(name, member));
            }
        }
        let known = |name: &str| schemas::CONTAINER.iter().any(|(known, _)| *known == name);
        if let Some(wrong) = container.as_object().and_then(|it| it.keys().find(|it| !known(it))) {
            return Err(Error::bad_request(format!("invalid {wrong}: there is no such member")));
        }
        if !spec["Mode"]["Replicated"]["Replicas"].is_u64() {
            return Err(Error::bad_request("invalid Replicas: a number such as 3 is expected"));
        }
        put(&mut spec, "/TaskTemplate/ContainerSpec", container);
        Ok(Self(spec))
    }

    /// Returns the spec of the service that runs the container. `name` is used if the body has none.
    pub(super) fn service(self, name: String) -> Result<ServiceSpec, Error> {
        service_spec::read(extract::normalised(self.0, schemas::SERVICE)?, Some(name))
    }
}

fn take(container: &mut Value, name: &str) -> Option<Value> {
    let members = container.as_object_mut()?;
    let found = members.keys().find(|it| it.eq_ignore_ascii_case(name))?.clone();
    members.remove(&found)
}

/// Expands the entries of the field `Networks` that are plain names to objects of the form `{"Target": NAME}`. Other
/// fields are returned unchanged.
fn named(name: &str, mut member: Value) -> Value {
    if name == "Networks" {
        for network in member.as_array_mut().into_iter().flatten().filter(|it| it.is_string()) {
            *network = json!({ "Target": network });
        }
    }
    member
}

fn put(spec: &mut Value, pointer: &str, member: Value) {
    let mut at = spec;
    for name in pointer.split('/').skip(1) {
        at = &mut at[name];
    }
    *at = member;
}
