//! The directories in which the engine keeps its data, each of which may have a disk of its own.

use std::path::PathBuf;

use bollard::models::SystemInfo;
use swarm_domain::node::usage::DataDirectoryKind;

/// A directory of the engine or the daemon, and what it holds.
pub type DataDirectory = (DataDirectoryKind, PathBuf);

/// The settings file of a containerd that the engine has not started itself.
pub(crate) const CONTAINERD_SETTINGS: &str = "/etc/containerd/config.toml";

/// Returns an engine's directories. With the containerd image store, images and the containers' layers are in containerd's
/// root directory, whatever the engine's own is.
pub(crate) fn of_engine(info: SystemInfo, containerd_settings: &str) -> Vec<DataDirectory> {
    let Some(root) = info.docker_root_dir.map(PathBuf::from) else { return Vec::new() };
    let mut status = info.driver_status.iter().flatten().flatten();
    let uses_containerd = status.any(|it| it.starts_with("io.containerd.snapshotter"));
    let mut top_level =
        containerd_settings.lines().map(str::trim).take_while(|it| !it.starts_with('['));
    let configured = top_level.find_map(|line| {
        line.strip_prefix("root")?.trim_start().strip_prefix('=')?.split(['"', '\'']).nth(1)
    });
    let images = uses_containerd
        .then(|| (DataDirectoryKind::Engine, configured.unwrap_or("/var/lib/containerd").into()));
    let volumes = (DataDirectoryKind::Volumes, root.join("volumes"));
    [(DataDirectoryKind::Engine, root), volumes].into_iter().chain(images).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_of_containerd_counts_only_with_its_image_store() {
        let paths = |driver: &str, settings| {
            let driver_status = Some(vec![vec!["driver-type".to_owned(), driver.to_owned()]]);
            let info = SystemInfo {
                docker_root_dir: Some("/d".to_owned()),
                driver_status,
                ..SystemInfo::default()
            };
            of_engine(info, settings)
                .iter()
                .map(|it| it.1.display().to_string())
                .collect::<Vec<_>>()
                .join(" ")
        };
        let containerd = "io.containerd.snapshotter.v1";
        assert_eq!(paths("extfs", "root = \"/c\""), "/d /d/volumes");
        assert_eq!(paths(containerd, "version = 2\nroot = '/c' # moved"), "/d /d/volumes /c");
        assert_eq!(
            paths(containerd, "#root = \"/c\"\n[plugins]\nroot = \"/p\""),
            "/d /d/volumes /var/lib/containerd"
        );
    }
}
