//! The output of `inspect` commands: the daemon's objects as JSON or formatted with a template. Objects that exist are
//! printed even if others are missing.

use bytes::Bytes;
use serde_json::{Map, Value};
use swarm_client::ApiError;
use swarm_template::{MissingFieldBehavior, OMITTED, Template};

use super::command_context::OutputStreams;
use super::text::{json, rows};

/// The results of an `inspect` command for several names: the objects that were found, and the errors for the others.
#[derive(Debug, Default)]
pub(crate) struct InspectResults {
    /// The JSON text of each object that the `inspect` command has found.
    pub(crate) objects: Vec<String>,
    /// The daemon's error message for each name given to the `inspect` command that matches no object.
    failures: Vec<String>,
}

impl InspectResults {
    /// Records the daemon's response to the inspect request for one object name. Fails if the daemon is unreachable, since
    /// requests for other names would fail as well.
    pub(crate) fn add(&mut self, response: anyhow::Result<Bytes>) -> anyhow::Result<()> {
        match response {
            Ok(raw) => self.objects.push(String::from_utf8_lossy(&raw).trim().to_owned()),
            Err(error) if error.is::<ApiError>() => self.failures.push(format!("{error:#}")),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Prints the objects as a JSON array (on one line for the format `json`), or one line per object with a template.
    pub(crate) fn print(
        &self,
        out: &mut OutputStreams,
        format: Option<&str>,
    ) -> anyhow::Result<()> {
        Ok(out.line(self.text(format)?)?)
    }

    fn text(&self, format: Option<&str>) -> anyhow::Result<String> {
        match rows::explicit_format(format) {
            None => Ok(json::array(&self.objects)),
            Some("json") => Ok(format!("[{}]", self.objects.join(","))),
            Some(template) => {
                let template = Template::parse(template)?;
                let lines = self.objects.iter().map(|object| render_template(&template, object));
                Ok(lines.collect::<anyhow::Result<Vec<_>>>()?.join("\n"))
            }
        }
    }

    /// Returns an error if any of the inspected objects does not exist.
    pub(crate) fn end(&self) -> anyhow::Result<()> {
        super::combine_failures(&self.failures)
    }
}

/// Formats the JSON text of a single object: unchanged for the format `json`, otherwise with the template.
pub(crate) fn format_one(format: &str, object: &str) -> anyhow::Result<String> {
    if format == "json" {
        return Ok(object.to_owned());
    }
    render_template(&Template::parse(format)?, object)
}

fn render_template(template: &Template, object: &str) -> anyhow::Result<String> {
    let mut value: Value = serde_json::from_str(object)?;
    add_omitted_fields(&mut value, &omitempty_fields());
    Ok(template.render(&value, MissingFieldBehavior::Shown)?)
}

/// Adds the empty fields that Docker's JSON omits to an object, so that `--format` templates can refer to them.
fn add_omitted_fields(value: &mut Value, known: &Value) {
    let (Some(members), Some(known)) = (value.as_object_mut(), known.as_object()) else { return };
    let mut omitted = Map::new();
    for (name, empty) in known {
        let has_members = empty.as_object().is_some_and(|it| !it.is_empty());
        match members.get_mut(name) {
            Some(member) if has_members => add_omitted_fields(member, empty),
            None if !has_members => {
                omitted.insert(name.clone(), empty.clone());
            }
            // The field is present, or its parent object is absent.
            Some(_) | None => {}
        }
    }
    members.insert(OMITTED.to_owned(), Value::Object(omitted));
}

/// Returns the fields that Docker omits from the JSON of nodes, services, secrets and configs when they are empty.
/// Templates can still use these fields in Docker's client, because it renders typed values.
fn omitempty_fields() -> Value {
    let spec = serde_json::json!({
        "Name": "",
        "TaskTemplate": {
            "ContainerSpec": {
                "Labels": {}, "Command": [], "Args": [], "Hostname": "", "Env": [], "Dir": "",
                "User": "", "Groups": [], "StopSignal": "", "TTY": false, "OpenStdin": false,
                "ReadOnly": false, "Mounts": [], "Hosts": [], "Secrets": [], "Configs": [],
                "Sysctls": {}, "CapabilityAdd": [], "CapabilityDrop": [], "Ulimits": [],
            },
            "Resources": {
                "Limits": {"NanoCPUs": 0, "MemoryBytes": 0, "Pids": 0},
                "Reservations": {"NanoCPUs": 0, "MemoryBytes": 0, "GenericResources": []},
            },
            "Placement": {"Constraints": [], "Preferences": [], "MaxReplicas": 0, "Platforms": []},
            "Networks": [],
        },
        "EndpointSpec": {"Ports": []},
    });
    serde_json::json!({
        "Spec": spec,
        "PreviousSpec": spec,
        "Endpoint": {"Ports": [], "VirtualIPs": []},
        "Description": {"Engine": {"Labels": {}, "Plugins": []}},
        "Status": {"Message": "", "Addr": ""},
        "ManagerStatus": {"Leader": false},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(objects: &[&str]) -> InspectResults {
        let mut found = InspectResults::default();
        for object in objects {
            found.add(Ok(Bytes::copy_from_slice(object.as_bytes()))).unwrap();
        }
        found
    }

    #[test]
    fn objects_are_printed_as_an_array_or_one_per_line() {
        let found = found(&["{\"ID\":\"a\"}\n", "{\"ID\":\"b\"}\n"]);
        let text = |format| found.text(format).unwrap();
        assert_eq!(text(Some("json")), r#"[{"ID":"a"},{"ID":"b"}]"#);
        assert_eq!(text(Some("{{.ID}}")), "a\nb");
        assert!(text(None).starts_with("[\n    {\n"));
        assert_eq!(text(Some("")), text(None), "an empty format is none");
    }

    #[test]
    fn existing_objects_are_printed_when_others_are_missing() {
        let mut found = found(&["{}"]);
        let message = "no such service: web".to_owned();
        found
            .add(Err(ApiError {
                status: 404,
                message,
                code: swarm_api_types::errors::ErrorCode::NotFound,
            }
            .into()))
            .unwrap();
        assert_eq!(found.text(Some("json")).unwrap(), "[{}]");
        let error = found.end().unwrap_err().to_string();
        assert_eq!(error, "Error response from daemon: no such service: web");
        let unreachable = found.add(Err(anyhow::anyhow!("cannot reach the swarm daemon")));
        assert!(unreachable.is_err(), "nobody can be asked about the others");
    }

    #[test]
    fn omitted_fields_are_empty_in_templates() {
        let object = r#"{"Endpoint":{"Spec":{}},"Spec":{"Labels":{},"Role":"worker"}}"#;
        for (template, expected) in [
            ("<{{.Spec.Name}}{{printf \"%s\" .Spec.Name}}{{with .Spec}}{{.Name}}{{end}}>", "<>"),
            ("{{.Endpoint.Ports}} {{json .Endpoint.Ports}} {{len .Endpoint.Ports}}", "[] null 0"),
            ("{{json .}}", object),
            ("{{.Name}}", "<no value>"),
            ("{{.Spec.Nmae}}", "<no value>"),
            ("{{.Spec.Labels.Name}}", "<no value>"),
            ("{{.Spec.TaskTemplate.Networks}}", "<no value>"),
        ] {
            assert_eq!(found(&[object]).text(Some(template)).unwrap(), expected, "{template}");
        }
    }

    #[test]
    fn leader_field_of_a_follower_is_false_in_templates() {
        let template = "{{.ManagerStatus.Leader}}";
        let shown = |object| found(&[object]).text(Some(template)).unwrap();
        assert_eq!(shown(r#"{"ManagerStatus":{"Reachability":"reachable"}}"#), "false");
        assert_eq!(shown(r#"{"ManagerStatus":{"Leader":true}}"#), "true");
        assert_eq!(shown(r#"{"ID":"worker"}"#), "<no value>");
    }
}
