//! Refuses the names of mounted volumes that every engine would refuse, so that no task is rejected for one again and again.

use swarm_domain::ServiceSpec;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::task::Slot;
use swarm_domain::volume::{is_valid_name, volume_name};

use crate::Error;
use crate::error::GrpcStatusCode;

/// Checks the volume names in a spec that a client has sent. Names that the service's current spec has are accepted, so that
/// such a service can still be scaled and updated.
pub(crate) fn check(spec: &ServiceSpec, current: Option<&ServiceSpec>) -> Result<(), Error> {
    let is_new = |mount: &Mount| {
        current.into_iter().flat_map(local_volumes).all(|it| it.source != mount.source)
    };
    let names = local_volumes(spec).filter(|it| is_new(it));
    let mut names = names.filter_map(|it| volume_name(&it.source, &spec.name, Slot::Number(1)));
    let Some(name) = names.find(|name| name.len() < 2 || !is_valid_name(name)) else {
        return Ok(());
    };
    let text = format!(
        "Mounts.Source: invalid volume name {name:?}: use at least two letters, digits, dots, \
         hyphens or underscores, and begin with a letter or digit"
    );
    Err(Error::control(GrpcStatusCode::InvalidArgument, text))
}

/// Returns the mounts of named volumes of the engine's own driver. Plugins have their own rules for names.
fn local_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.task_template.containers().flat_map(|it| &it.mounts).filter(|mount| {
        let options = mount.extra.get("VolumeOptions");
        let driver = options.and_then(|it| it.pointer("/DriverConfig/Name")?.as_str());
        mount.kind == MountKind::Volume
            && !mount.source.is_empty()
            && matches!(driver, None | Some("" | "local"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(source: &str, driver: &str) -> ServiceSpec {
        let options = json!({"DriverConfig": {"Name": driver}});
        let mount = json!({"Type": "volume", "Source": source, "VolumeOptions": options});
        let task = json!({"ContainerSpec": {"Mounts": [mount]}});
        serde_json::from_value(json!({"Name": "db", "TaskTemplate": task})).unwrap()
    }

    #[test]
    fn only_new_names_that_the_local_driver_refuses_are_refused() {
        for source in ["d", "my data", "-data", "{{.Task.Slot}}"] {
            let spec = spec(source, "");
            assert!(check(&spec, None).is_err() && check(&spec, Some(&spec)).is_ok(), "{source}");
        }
        for source in ["", "db", "d{{.Task.Slot}}", "{{.Task.ID}}"] {
            assert!(check(&spec(source, "local"), None).is_ok(), "{source}");
        }
        assert!(check(&spec("d", "rexray"), None).is_ok());
    }
}
