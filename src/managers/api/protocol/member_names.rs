//! Corrects the case of JSON field names in request bodies to Docker's spelling.
//!
//! Go ignores the case of member names, so clients really send `"replicated"`, `"global"` or
//! `"order"`; serde does not ignore it. Names are corrected only where a struct is expected: the
//! keys of user maps (labels, options, sysctls) are left alone. `null` means absent and is dropped.

use std::net::IpAddr;

use serde_json::{Map, Value};
use swarm_domain::text::base64;

/// The expected JSON type of a field in a request body. Types other than `Leaf`, `Struct` and `List` are for fields that
/// the daemon only stores, but that clients must be able to decode again.
#[derive(Clone, Copy, Debug)]
pub(crate) enum JsonFieldKind {
    /// A JSON value whose nested field names are not corrected. Its type is checked only when it is deserialized.
    Leaf,
    /// The JSON field must be a string.
    Text,
    /// The JSON field must be a base64-encoded string.
    Binary,
    /// The JSON field must be an integer.
    Number,
    /// The JSON field must be a non-negative integer.
    Count,
    /// The JSON field must be an integer that holds file permission bits.
    Mode,
    /// The JSON field must be a boolean.
    Flag,
    /// The JSON field must be a list of lists of strings.
    Options,
    /// The JSON field must be a list of IP addresses. This applies whether or not the daemon uses the field.
    Addresses,
    /// The JSON field must be a map with user-defined keys and string values.
    Texts,
    /// The JSON field is an object whose fields follow the given schema.
    Struct(Schema),
    List(Schema),
}

use JsonFieldKind::{
    Addresses, Binary, Count, Flag, Leaf, List, Mode, Number, Options, Struct, Text, Texts,
};

/// The known fields of a JSON object in a request body, each with Docker's spelling of its name and its expected type.
pub(crate) type Schema = &'static [(&'static str, JsonFieldKind)];

/// Corrects the member names of a value to the schema's spelling and drops `null`s, recursively. Fails with the first member
/// whose type clients could not decode, with its path and the expected type. One such member would make the list of all
/// services undecodable for clients.
pub(crate) fn normalise(value: &mut Value, schema: Schema) -> Result<(), String> {
    let Value::Object(members) = value else { return Ok(()) };
    let given = std::mem::take(members);
    let mut known = Map::new();
    for (name, mut member) in given {
        if member.is_null() {
            continue;
        }
        let Some((spelling, kind)) = find(schema, &name) else {
            known.entry(name).or_insert(member);
            continue;
        };
        normalise_member(&mut member, kind).map_err(|error| format!("{spelling}{error}"))?;
        let exact = name == spelling;
        if exact || !known.contains_key(spelling) {
            known.insert(spelling.to_owned(), member);
        }
    }
    *members = known;
    Ok(())
}

/// Normalises one field of a JSON object according to its schema. On failure, the caller puts the field's name in front
/// of the error message.
fn normalise_member(member: &mut Value, kind: JsonFieldKind) -> Result<(), String> {
    let inner =
        |member: &mut Value, schema| normalise(member, schema).map_err(|error| format!(".{error}"));
    match kind {
        Texts => {
            // Go decodes `null` in a map of strings as an empty string.
            let texts = member.as_object_mut().into_iter().flat_map(|all| all.values_mut());
            texts.filter(|it| it.is_null()).for_each(|it| *it = Value::String(String::new()));
        }
        Struct(schema) if member.is_object() => return inner(member, schema),
        List(schema) => {
            if let Value::Array(items) = member {
                items.retain(|item| !item.is_null());
                items.iter_mut().try_for_each(|item| inner(item, schema))?;
            }
        }
        _ => {}
    }
    match type_mismatch(member, kind) {
        None => Ok(()),
        Some(wanted) => Err(format!(": {wanted} is expected")),
    }
}

/// Returns a description of the expected type if a JSON field has a type that Docker clients could not decode. Nested
/// fields are not checked.
fn type_mismatch(member: &Value, kind: JsonFieldKind) -> Option<&'static str> {
    let all = |is_right: fn(&Value) -> bool| {
        member.as_array().is_some_and(|items| items.iter().all(is_right))
    };
    let (is_right, wanted) = match kind {
        Leaf => (true, ""),
        Text => (member.is_string(), "a string"),
        Binary => {
            let decoded = member.as_str().is_some_and(|text| base64::decode(text).is_ok());
            (decoded, "a base64-encoded string")
        }
        Number => (member.is_i64(), "an integer"),
        Count => (member.is_u64(), "an integer of 0 or more"),
        Mode => {
            let bits = member.as_u64().is_some_and(|bits| u32::try_from(bits).is_ok());
            (bits, "an integer of permission bits")
        }
        Flag => (member.is_boolean(), "true or false"),
        Options => {
            let is_option =
                |it: &Value| it.as_array().is_some_and(|words| words.iter().all(Value::is_string));
            (all(is_option), "a list of options, each a list of strings,")
        }
        Addresses => (all(is_address), "a list of IP addresses"),
        Texts => {
            let is_right = member.as_object().is_some_and(|all| all.values().all(Value::is_string));
            (is_right, "an object whose members are strings")
        }
        Struct(_) => (member.is_object(), "an object"),
        List(_) => (all(Value::is_object), "a list of objects"),
    };
    (!is_right).then_some(wanted)
}

/// Whether a value is an IP address as Go parses it, with or without an interface.
fn is_address(value: &Value) -> bool {
    let addr = value.as_str().map(|text| text.split_once('%').map_or(text, |(addr, _)| addr));
    addr.is_some_and(|addr| addr.parse::<IpAddr>().is_ok())
}

/// Recursively removes from a response the members that clients could not decode: an earlier release may have stored such
/// members, and clients would fail on the whole response.
pub(crate) fn remove_mistyped_members(value: &mut Value, schema: Schema) {
    let Value::Object(members) = value else { return };
    members.retain(|name, member| {
        let Some((_, kind)) = find(schema, name) else { return true };
        match (kind, &mut *member) {
            (Struct(schema), member) => remove_mistyped_members(member, schema),
            (List(schema), Value::Array(items)) => {
                items.iter_mut().for_each(|item| remove_mistyped_members(item, schema));
            }
            _ => {}
        }
        member.is_null() || type_mismatch(member, kind).is_none()
    });
}

fn find(schema: Schema, name: &str) -> Option<(&'static str, JsonFieldKind)> {
    schema.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).copied()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::protocol::schemas::{NODE, SERVICE};

    #[test]
    fn names_are_corrected_where_structs_are_and_nowhere_else() {
        let mut body = json!({
            "name": "web",
            "labels": {"MyLabel": "x", "name": "y"},
            "TASKTEMPLATE": {"containerspec": {"image": "a", "HealthCheck": {"retries": 3},
                "mounts": [{"volumeoptions": {"DriverConfig": {"name": "local",
                    "options": {"Type": "nfs"}}}}], "sysctls": {"net.Core": "1"}}},
            "Mode": {"replicated": {"replicas": 2}, "Global": null},
            "rollbackconfig": {"order": "start-first"},
            "SomethingNew": {"kept": true},
        });
        normalise(&mut body, SERVICE).unwrap();
        assert_eq!(
            body,
            json!({
                "Name": "web",
                "Labels": {"MyLabel": "x", "name": "y"},
                "TaskTemplate": {"ContainerSpec": {"Image": "a", "Healthcheck": {"Retries": 3},
                    "Mounts": [{"VolumeOptions": {"DriverConfig": {"Name": "local",
                        "Options": {"Type": "nfs"}}}}], "Sysctls": {"net.Core": "1"}}},
                "Mode": {"Replicated": {"Replicas": 2}},
                "RollbackConfig": {"Order": "start-first"},
                "SomethingNew": {"kept": true},
            })
        );
    }

    #[test]
    fn members_that_clients_could_not_decode_are_rejected() {
        let of_mount = |mount: Value| {
            let container = json!({"Image": "a", "Mounts": [{"Target": "/a"}, mount]});
            normalise(&mut json!({"TaskTemplate": {"ContainerSpec": container}}), SERVICE)
        };
        let labels = of_mount(json!({"VolumeOptions": {"labels": {"prio": 1}}}));
        let text = "TaskTemplate.ContainerSpec.Mounts.VolumeOptions.Labels: an object whose members \
             are strings is expected";
        assert_eq!(labels, Err(text.to_owned()));
        let options = of_mount(json!({"TmpfsOptions": "size=1m"}));
        let text = "TaskTemplate.ContainerSpec.Mounts.TmpfsOptions: an object is expected";
        assert_eq!(options, Err(text.to_owned()));
        assert_eq!(of_mount(json!({"BindOptions": {"Propagation": null}})), Ok(()));
        let mut flag = json!({"Name": "a", "Labels": {"flag": null}});
        normalise(&mut flag, SERVICE).unwrap();
        assert_eq!(flag["Labels"]["flag"], "");
    }

    #[test]
    fn members_that_newer_clients_decode_strictly_are_rejected_and_omitted() {
        for (place, wrong, right) in [
            (
                "/ContainerSpec/DNSConfig/Nameservers",
                json!(["ns.example"]),
                json!(["fe80::1%eth0"]),
            ),
            (
                "/ContainerSpec/Mounts/0/TmpfsOptions/Options",
                json!(["ro"]),
                json!([["uid", "1"], ["ro"]]),
            ),
            ("/ContainerSpec/Mounts/0/TmpfsOptions/Mode", json!(-1), json!(0o700)),
            ("/ContainerSpec/Privileges/Seccomp/Profile", json!("{}"), json!("e30=")),
            ("/Resources/SwapBytes", json!("1g"), json!(-1)),
            ("/Resources/MemorySwappiness", json!(0.5), json!(60)),
        ] {
            let template = |member: &Value| {
                let mut names: Vec<&str> = place.split('/').skip(1).collect();
                let wrap = |inner: Value, name: &str| match name {
                    "0" => json!([inner]),
                    _ => json!({ name: inner }),
                };
                names.reverse();
                json!({"TaskTemplate": names.into_iter().fold(member.clone(), wrap)})
            };
            assert_eq!(normalise(&mut template(&right), SERVICE), Ok(()), "{place}");
            let refused = normalise(&mut template(&wrong), SERVICE).unwrap_err();
            let field = format!("TaskTemplate{}: ", place.replace("/0", "").replace('/', "."));
            assert!(refused.starts_with(&field), "{refused}");
            let pointer = format!("/TaskTemplate{place}");
            let shown = |member: &Value| {
                let mut shown = template(member);
                remove_mistyped_members(&mut shown, SERVICE);
                shown.pointer(&pointer).cloned()
            };
            assert_eq!((shown(&wrong), shown(&right)), (None, Some(right)), "{place}");
        }
    }

    #[test]
    fn the_exact_spelling_wins_over_another() {
        let mut body = json!({"NAME": "wrong", "Name": "right", "name": "wrong too"});
        normalise(&mut body, NODE).unwrap();
        assert_eq!(body, json!({"Name": "right"}));
    }
}
