//! Preserves settings that Docker clients do not know. Such clients read a service's spec, change a part and write it
//! back without these settings, which must not remove them.

use serde_json::{Map, Value, json};
use swarm_domain::ServiceSpec;
use swarm_domain::container::Mount;
use swarm_domain::volume::host_path::HostPathOptions;
use swarm_domain::volume::image_mount::IMAGE_OPTIONS;

use crate::protocol::extract;

/// Copies settings that a service update omits from the service's current spec into the update's body, and returns the
/// merged body. The settings are sidecar and init containers, secret environment variables, CDI devices, the options
/// of image mounts, and mount options that come from Kubernetes manifests.
pub(crate) fn merge_into_update(body: &[u8], current: &ServiceSpec) -> Option<Vec<u8>> {
    let template = &current.task_template;
    let variables: Vec<_> =
        template.container_spec.secrets.iter().filter(|it| it.env.is_some()).collect();
    let mounts: Vec<_> =
        template.container_spec.mounts.iter().filter(|it| has_extensions(it)).collect();
    let devices = template.resources.as_ref().map(|it| it.device_requests()).unwrap_or_default();
    if template.companions.is_empty()
        && variables.is_empty()
        && mounts.is_empty()
        && devices.is_empty()
    {
        return None;
    }
    let mut wanted: Value = serde_json::from_slice(body).ok()?;
    let task = wanted.get_mut("TaskTemplate")?.as_object_mut()?;
    if !template.companions.is_empty() {
        task.entry("Companions").or_insert_with(|| json!(template.companions));
    }
    if !devices.is_empty() {
        let reservations =
            nested_object(task, "Resources").and_then(|it| nested_object(it, "Reservations"))?;
        reservations.entry("CDIDevices").or_insert_with(|| json!(devices));
    }
    let sent = task.get_mut("ContainerSpec").and_then(|it| it.get_mut("Mounts"));
    for mount in sent.and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(restored) = restore_mount(mount, &mounts) {
            *mount = json!(restored);
        }
    }
    let secrets = task.get_mut("ContainerSpec").and_then(|it| it.get_mut("Secrets"));
    let secrets = secrets.and_then(Value::as_array_mut).into_iter().flatten();
    for secret in secrets.filter_map(Value::as_object_mut) {
        let is_file = secret.get("File").is_some_and(|it| !it.is_null());
        let id = secret.get("SecretID").and_then(Value::as_str).unwrap_or_default();
        let known = variables.iter().find(|it| it.secret_id.to_string() == id);
        if let Some(known) = known.filter(|_| !is_file) {
            secret.entry("Env").or_insert_with(|| json!(known.env));
        }
    }
    serde_json::to_vec(&wanted).ok()
}

/// Returns the object in a member, which is created if the member is absent or null; `None` if it has another type.
fn nested_object<'a>(
    parent: &'a mut Map<String, Value>,
    name: &str,
) -> Option<&'a mut Map<String, Value>> {
    let member = parent.entry(name).or_insert(Value::Null);
    if member.is_null() {
        *member = json!({});
    }
    member.as_object_mut()
}

/// Whether a mount has options that Docker's clients drop: those of an image mount before Docker 28, and those that are
/// set only when a Kubernetes manifest is converted to a service.
fn has_extensions(mount: &Mount) -> bool {
    mount.created_subpath().is_some()
        || mount.extra.contains_key(IMAGE_OPTIONS)
        || mount.host_path_options().is_ok_and(|it| it != HostPathOptions::default())
}

/// Returns a mount from a service update, with the options restored that the client dropped when it read and resubmitted
/// the service's current spec. Clients before Docker 26 also drop the subpath, without which the container would get the
/// whole volume.
fn restore_mount(sent: &Value, current: &[&Mount]) -> Option<Mount> {
    let mut mount: Mount = extract::typed(sent.clone()).ok()?;
    // A mount that the user has replaced with `--mount-add` lacks the labels of the manifest's volume.
    let identity = |it: &Mount| {
        let labels = it.extra.get("VolumeOptions").map(|options| options["Labels"].clone());
        (it.kind, it.source.clone(), it.target.clone(), labels)
    };
    let known = current.iter().find(|it| identity(it) == identity(&mount))?;
    if let Some(subpath) = known.created_subpath() {
        let subpath = mount.subpath().unwrap_or(subpath).to_owned();
        mount.set_created_subpath(&subpath);
    }
    if let Some(options) = known.extra.get(IMAGE_OPTIONS) {
        mount.extra.entry(IMAGE_OPTIONS.to_owned()).or_insert_with(|| options.clone());
    }
    mount.set_host_path_options(&known.host_path_options().ok()?);
    Some(mount)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_of_a_manifest_keep_their_subpath_and_host_path_type() {
        let spec = |mounts: &Value| json!({"TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}});
        let sent = json!([
            {"Type": "volume", "Source": "data", "Target": "/a", "VolumeOptions": {"Labels": {"a": "b"}}},
            {"Type": "bind", "Source": "/srv", "Target": "/b"},
            {"Type": "cluster", "Source": "swarm.invalid/shop/file", "Target": "/c"},
        ]);
        let mut full = sent.clone();
        full[0]["VolumeOptions"]["Subpath"] = "db".into();
        full[0]["CreateSubpath"] = true.into();
        full[1]["HostPathOptions"] = json!({"Type": "DirectoryOrCreate"});
        full[2]["ImageOptions"] = json!({"Subpath": "file"});
        let current: ServiceSpec = serde_json::from_value(spec(&full)).unwrap();
        let merged = |mounts: &Value| {
            let body = merge_into_update(spec(mounts).to_string().as_bytes(), &current).unwrap();
            serde_json::from_slice::<Value>(&body).unwrap()
        };
        assert_eq!(merged(&sent), spec(&full));
        let replaced = json!([{"Type": "volume", "Source": "data", "Target": "/a"}]);
        assert_eq!(merged(&replaced), spec(&replaced));
    }

    #[test]
    fn devices_are_preserved_unless_the_update_lists_them() {
        let spec = |resources: Value| json!({"TaskTemplate": {"Resources": resources}});
        let reserving = |devices: Value| spec(json!({"Reservations": {"CDIDevices": devices}}));
        let full = reserving(json!([{"Kind": "gpu", "Count": 1}]));
        let current: ServiceSpec = serde_json::from_value(full.clone()).unwrap();
        let merged = |sent: Value| {
            let body = merge_into_update(sent.to_string().as_bytes(), &current).unwrap();
            serde_json::from_slice::<Value>(&body).unwrap()
        };
        assert_eq!(merged(spec(Value::Null)), full);
        assert_eq!(merged(reserving(json!([]))), reserving(json!([])));
    }

    #[test]
    fn fields_unknown_to_the_client_are_preserved() {
        let id = "0123456789abcdefghijklmno";
        let secret = json!({"SecretID": id, "SecretName": "db", "Env": "PASSWORD"});
        let container = json!({"Image": "app", "Secrets": [secret]});
        let auxiliary = json!({"Name": "logs", "ContainerSpec": {"Image": "logs"}});
        let full = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": container, "Companions": [auxiliary]}});
        let current: ServiceSpec = serde_json::from_value(full).unwrap();
        let said = |auxiliaries: Option<Value>| {
            let secret = json!({"SecretID": id, "SecretName": "db", "File": null});
            let mut body = json!({"TaskTemplate": {"ContainerSpec": {"Secrets": [secret]}}});
            if let Some(auxiliaries) = auxiliaries {
                body["TaskTemplate"]["Companions"] = auxiliaries;
            }
            let restored = merge_into_update(body.to_string().as_bytes(), &current).unwrap();
            serde_json::from_slice::<Value>(&restored).unwrap()["TaskTemplate"].take()
        };
        assert_eq!(said(None)["Companions"][0]["Name"], "logs");
        assert_eq!(said(None)["ContainerSpec"]["Secrets"][0]["Env"], "PASSWORD");
        assert_eq!(said(Some(json!([])))["Companions"], json!([]), "removed on purpose");
    }
}
