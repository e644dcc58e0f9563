//! The CSI drivers among the engine's managed plugins, and where their sockets and mounts are on the host.

use std::path::{Path, PathBuf};

use http::{Request, header};
use http_body_util::Empty;
use serde_json::Value;
use swarm_domain::cluster_volume::csi::CsiService;

use super::version::prefix;
use super::{Act, DockerRuntime, FAST_REQUEST_TIMEOUT};
use crate::Error;
use crate::docker::request;

/// The directory of the plugins' sockets, whatever the engine's `exec-root` is.
const SOCKET_DIRECTORY: &str = "/run/docker/plugins";
/// The directory in a plugin's container below which Docker Swarm has volumes staged.
pub const STAGING_DIRECTORY: &str = "/data/staged";
/// The directory in a plugin's container below which Docker Swarm has volumes published.
pub const PUBLISH_DIRECTORY: &str = "/data/published";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagedCsiPlugin {
    /// The name or alias that the engine lists, with its tag.
    pub name: String,
    pub is_enabled: bool,
    /// The services that the plugin declares; never empty.
    pub services: &'static [CsiService],
    pub socket: PathBuf,
    /// The engine's directory for the plugin, which contains its mounts.
    pub directory: PathBuf,
    /// The host's path for [`PUBLISH_DIRECTORY`]; `None` if that is outside the plugin's propagated mount.
    pub publish_directory: Option<PathBuf>,
}

fn services(plugin: &Value) -> Option<&'static [CsiService]> {
    let types = plugin["Config"]["Interface"]["Types"].as_array()?;
    let has = |name: &str| types.iter().filter_map(Value::as_str).any(|it| it.starts_with(name));
    match (has("docker.csinode/"), has("docker.csicontroller/")) {
        (true, true) => Some(&[CsiService::Node, CsiService::Controller]),
        (true, false) => Some(&[CsiService::Node]),
        (false, true) => Some(&[CsiService::Controller]),
        (false, false) => None,
    }
}

fn convert(plugin: &Value, engine_root: &Path) -> Option<ManagedCsiPlugin> {
    let (id, config) = (plugin["Id"].as_str()?, &plugin["Config"]);
    let socket = config["Interface"]["Socket"].as_str()?.trim_start_matches('/');
    let directory = engine_root.join("plugins").join(id);
    let propagated = config["PropagatedMount"].as_str().filter(|it| !it.is_empty());
    let relative = propagated.and_then(|it| Path::new(PUBLISH_DIRECTORY).strip_prefix(it).ok());
    Some(ManagedCsiPlugin {
        name: plugin["Name"].as_str()?.to_owned(),
        is_enabled: plugin["Enabled"].as_bool()?,
        services: services(plugin)?,
        socket: Path::new(SOCKET_DIRECTORY).join(id).join(socket),
        publish_directory: relative.map(|it| directory.join("propagated-mount").join(it)),
        directory,
    })
}

impl DockerRuntime {
    /// Reads only the fields that it needs, so that the config of an unrelated plugin cannot make it fail.
    pub(super) async fn list_csi_plugins(&self) -> Result<Vec<ManagedCsiPlugin>, Error> {
        let path = format!("{}/plugins", prefix(&self.client().await?));
        let list = Request::get(path).header(header::HOST, "docker").body(Empty::new());
        let list = list.map_err(|error| Error::Permanent(error.to_string()))?;
        let response = async {
            request::read(request::send(&self.settings.socket, &self.scope, list).await?).await
        };
        let all: Option<Vec<Value>> =
            self.measured(Act::Query, FAST_REQUEST_TIMEOUT, response).await?;
        if all.iter().flatten().all(|it| services(it).is_none()) {
            return Ok(Vec::new());
        }
        let info = self
            .call(Act::Query, FAST_REQUEST_TIMEOUT, |docker| async move { docker.info().await })
            .await?;
        let root = PathBuf::from(info.docker_root_dir.unwrap_or_default());
        Ok(all.iter().flatten().filter_map(|it| convert(it, &root)).collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn plugin(kind: &str, propagated: &str) -> Option<ManagedCsiPlugin> {
        let interface = json!({"Types": [kind], "Socket": "csi.sock"});
        let config = json!({"Interface": interface, "PropagatedMount": propagated});
        convert(
            &json!({"Id": "1f", "Name": "a:2", "Enabled": true, "Config": config}),
            "/d".as_ref(),
        )
    }

    #[test]
    fn a_plugin_has_only_the_services_that_it_declares() {
        assert_eq!(plugin("docker.volumedriver/1.0", ""), None);
        assert_eq!(plugin("docker.csinode/1.0", "").unwrap().services, [CsiService::Node]);
        assert_eq!(
            plugin("docker.csicontroller/1.0", "").unwrap().services,
            [CsiService::Controller]
        );
    }

    #[test]
    fn published_volumes_reach_the_host_only_through_the_propagated_mount() {
        for (propagated, expected) in [
            ("/data/published", Some("/d/plugins/1f/propagated-mount")),
            ("/data/", Some("/d/plugins/1f/propagated-mount/published")),
            ("/data/pub", None),
            ("/mnt", None),
            ("", None),
        ] {
            let found = plugin("docker.csinode/1.0", propagated).unwrap().publish_directory;
            assert_eq!(found, expected.map(PathBuf::from), "{propagated}");
        }
    }
}
