//! Reads the spec files of the Container Device Interface (CDI), to find the devices that the engine can add to containers.
//!
//! The engine lists only the names of its devices, and only from version 28.2 on. Which names mean the same hardware shows
//! in the device nodes of the spec files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use swarm_domain::container::device_request::DeviceRequest;
use swarm_domain::node::device::{Device, DeviceSource};
use swarm_yaml::{ParsedYamlFile, YamlNode, YamlValue};

/// The maximum size of a spec file. NVIDIA's file for eight partitioned GPUs has a few hundred kilobytes.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// The parts of a CDI spec file that identify its devices.
#[derive(Deserialize)]
struct CdiSpecFile {
    kind: String,
    devices: Vec<CdiDevice>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CdiDevice {
    name: String,
    container_edits: Option<ContainerEdits>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerEdits {
    device_nodes: Option<Vec<DeviceNode>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeviceNode {
    /// The path in the container, which is also the path on the host unless `host_path` is set.
    path: String,
    host_path: Option<String>,
}

/// Returns the devices that the spec files in the engine's CDI directories define, sorted by their qualified names.
///
/// As in the engine, a later directory overrides an earlier one, and a name that one directory defines twice is unusable.
/// Blocks the calling thread.
pub(super) fn read_devices(directories: &[String]) -> Vec<Device> {
    let mut devices = BTreeMap::new();
    for directory in directories {
        let mut found: BTreeMap<String, Option<Device>> = BTreeMap::new();
        let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
        for path in files {
            let read = read_file(&path).inspect_err(|error| {
                tracing::debug!(%error, path = %path.display(), "cannot read a CDI spec file");
            });
            for device in read.unwrap_or_default() {
                found.entry(device.to_string()).and_modify(|it| *it = None).or_insert(Some(device));
            }
        }
        devices.extend(found);
    }
    devices.into_values().flatten().collect()
}

/// Returns the devices of one file; none if the file is not a spec file by its extension.
fn read_file(path: &Path) -> io::Result<Vec<Device>> {
    let extension = path.extension().and_then(|it| it.to_str()).unwrap_or_default();
    // Opening a named pipe would block.
    if !matches!(extension, "json" | "yaml") || !path.is_file() {
        return Ok(Vec::new());
    }
    let mut text = String::new();
    fs::File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_string(&mut text)?;
    if u64::try_from(text.len()).unwrap_or(u64::MAX) > MAX_FILE_BYTES {
        return Err(io::Error::other("the file is larger than 4 MiB"));
    }
    let spec: CdiSpecFile = match extension {
        "json" => serde_json::from_str(&text)?,
        _ => serde_json::from_value(parse_yaml(&text)?)?,
    };
    let CdiSpecFile { kind, devices } = spec;
    let device = |it: CdiDevice| {
        DeviceRequest::named(kind.parse()?, &it.name)?;
        let nodes = it.container_edits.and_then(|edits| edits.device_nodes).unwrap_or_default();
        let host_paths: BTreeSet<String> = nodes
            .into_iter()
            .map(|node| node.host_path.filter(|path| !path.is_empty()).unwrap_or(node.path))
            .collect();
        Ok(Device { source: DeviceSource::Cdi, kind: kind.clone(), name: it.name, host_paths })
    };
    devices.into_iter().map(device).collect::<Result<_, String>>().map_err(io::Error::other)
}

/// Parses the first document of a YAML file.
fn parse_yaml(text: &str) -> io::Result<Value> {
    let ParsedYamlFile { documents, errors } = swarm_yaml::parse(text, 0);
    match errors.first() {
        Some((at, message)) => Err(io::Error::other(format!("line {}: {message}", at.line))),
        None => Ok(documents.first().map(json_with_string_scalars).unwrap_or_default()),
    }
}

/// Converts a YAML tree to JSON. Scalars stay strings, because a device may be named `0` without quotes.
fn json_with_string_scalars(node: &YamlNode<()>) -> Value {
    match &node.value {
        YamlValue::Null => Value::Null,
        YamlValue::Text { text, .. } => text.as_str().into(),
        YamlValue::List(items) => items.iter().map(json_with_string_scalars).collect(),
        YamlValue::Map(map) => {
            map.iter().map(|(key, it)| (key.clone(), json_with_string_scalars(&it.node))).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const GPUS: &str = "---
cdiVersion: 0.5.0
kind: example.com/gpu
containerEdits:
  deviceNodes: [{path: /dev/control}]
devices:
- name: \"0\"
  containerEdits: &first
    deviceNodes:
    - path: /dev/gpu0
- {name: GPU-1f, containerEdits: *first}
- name: 1
  containerEdits:
    deviceNodes: [{path: /dev/gpu, hostPath: /dev/gpu1}]
";

    fn read(directories: &[&[(&str, &str)]]) -> Vec<Device> {
        let root = tempfile::tempdir().unwrap();
        let mut paths = vec![root.path().join("missing").display().to_string()];
        for (number, files) in directories.iter().enumerate() {
            let directory = root.path().join(number.to_string());
            fs::create_dir(&directory).unwrap();
            for (name, text) in *files {
                fs::write(directory.join(name), text).unwrap();
            }
            paths.push(directory.display().to_string());
        }
        read_devices(&paths)
    }

    #[test]
    fn devices_are_identified_by_their_own_nodes_on_the_host() {
        let files = [
            ("a.yaml", GPUS),
            ("b.yml", GPUS),
            ("broken.json", "{"),
            ("deep.yaml", &"- ".repeat(999)),
        ];
        let expected = [("0", "/dev/gpu0"), ("1", "/dev/gpu1"), ("GPU-1f", "/dev/gpu0")]
            .map(|(name, path)| Device::cdi(&format!("example.com/gpu={name}"), &[path]));
        assert_eq!(read(&[&files]), expected);
    }

    #[test]
    fn a_later_directory_overrides_and_a_duplicate_in_one_directory_is_dropped() {
        let edits = json!({"deviceNodes": [{"path": "/dev/other"}]});
        let other =
            json!({"kind": "example.com/gpu", "devices": [{"name": "0", "containerEdits": edits}]});
        let other = other.to_string();
        let (first, second) = (("a.yaml", GPUS), ("b.json", other.as_str()));
        assert_eq!(
            read(&[&[first], &[second]])[0],
            Device::cdi("example.com/gpu=0", &["/dev/other"])
        );
        let names: Vec<_> = read(&[&[first, second]]).into_iter().map(|it| it.name).collect();
        assert_eq!(names, ["1", "GPU-1f"]);
    }
}
