//! A throwaway container: a running container's image and settings, on an empty volume and without a network. It cannot change
//! the original's data, and yields to it when processor time, I/O or memory are short.

use std::path::Path;

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, HealthConfig, HostConfig, HostConfigLogConfig,
    Mount, MountBindOptions, MountPoint, MountType,
};
use futures::future::BoxFuture;
use swarm_domain::labels::THROWAWAY;
use swarm_domain::task::LABEL_SECRET_VARIABLES;
use swarm_domain::volume::is_anonymous_name;

use crate::Error;

/// The lowest weights that the kernel has, and the process that it kills first.
const CPU_SHARES: i64 = 2;
const IO_WEIGHT: u16 = 10;
const OOM_SCORE: i64 = 1000;
/// Where servers put their sockets, if they are not there yet.
const SOCKET_DIRECTORIES: [&str; 3] = ["/run", "/var/run", "/tmp"];
/// The engine writes these files for a container without a network.
const NETWORK_FILES: [&str; 2] = ["/etc/hosts", "/etc/resolv.conf"];

/// Runs throwaway containers, one at a time.
pub trait ThrowawayRuntime: Send + Sync {
    /// Inspects any container by its ID.
    fn process<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<ContainerProcess, Error>>;

    /// Starts a throwaway container, and returns its ID.
    fn start_throwaway<'a>(
        &'a self,
        request: &'a ThrowawayRequest,
    ) -> BoxFuture<'a, Result<String, Error>>;

    /// The end of a container's output.
    fn last_output<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<Vec<u8>, Error>>;

    fn remove_throwaways(&self) -> BoxFuture<'_, Result<(), Error>>;
}

#[derive(Clone, Debug)]
pub struct ThrowawayRequest {
    /// The ID of the container whose image and settings are used.
    pub original: String,
    /// The volume that an empty one replaces.
    pub volume: String,
    /// Where the original mounts that volume. The engine knows a subpath only as a bind mount.
    pub volume_targets: Vec<String>,
    /// The names by which commands in the original reach its own server.
    pub host_names: Vec<String>,
    /// The memory limit in bytes, unless the original's is lower.
    pub max_memory: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerProcess {
    /// The ID of the container's image.
    pub image: String,
    pub pid: i64,
    /// `None` while the container runs or is paused.
    pub exit_code: Option<i64>,
    pub was_oom_killed: bool,
}

/// What a mount of the original has on the host, as far as it matters here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MountContent {
    File,
    Directory,
    Socket,
    /// A directory that has a socket, or could not be searched completely.
    DirectoryWithSocket,
}

/// Builds the request that creates a throwaway container. Settings are copied by name, so that no new one grants access.
pub(crate) fn create_body(
    request: &ThrowawayRequest,
    original: ContainerInspectResponse,
    content: impl Fn(&Path) -> MountContent,
) -> ContainerCreateBody {
    let (config, host) =
        (original.config.unwrap_or_default(), original.host_config.unwrap_or_default());
    let points = original.mounts.unwrap_or_default().into_iter();
    let mut mounts: Vec<_> = points.filter_map(|it| mount(request, it, &content)).collect();
    mounts.extend(host.mounts.into_iter().flatten().filter(|it| it.typ == Some(MountType::TMPFS)));
    let mut labels = config.labels.unwrap_or_default();
    labels.retain(|key, _| key == LABEL_SECRET_VARIABLES);
    labels.insert(THROWAWAY.to_owned(), request.volume.clone());
    let names = config.hostname.iter().chain(&request.host_names);
    let memory = host.memory.filter(|it| *it > 0).unwrap_or(i64::MAX).min(request.max_memory);
    let log_options = std::iter::once(("max-size".to_owned(), "1m".to_owned())).collect();
    let host_config = HostConfig {
        network_mode: Some("none".to_owned()),
        extra_hosts: Some(names.map(|name| format!("{name}:127.0.0.1")).collect()),
        mounts: Some(mounts),
        memory: Some(memory),
        memory_swap: Some(memory),
        oom_score_adj: Some(OOM_SCORE),
        cpu_shares: Some(CPU_SHARES),
        blkio_weight: Some(IO_WEIGHT),
        log_config: Some(HostConfigLogConfig {
            typ: Some("json-file".to_owned()),
            config: Some(log_options),
        }),
        nano_cpus: host.nano_cpus,
        pids_limit: host.pids_limit,
        ulimits: host.ulimits,
        shm_size: host.shm_size,
        tmpfs: host.tmpfs,
        init: host.init,
        cap_add: host.cap_add,
        cap_drop: host.cap_drop,
        group_add: host.group_add,
        readonly_rootfs: host.readonly_rootfs,
        security_opt: host.security_opt,
        runtime: host.runtime,
        ..HostConfig::default()
    };
    ContainerCreateBody {
        image: original.image,
        hostname: config.hostname,
        user: config.user,
        env: config.env,
        entrypoint: config.entrypoint,
        cmd: config.cmd,
        working_dir: config.working_dir,
        tty: config.tty,
        open_stdin: config.open_stdin,
        healthcheck: Some(HealthConfig {
            test: Some(vec!["NONE".to_owned()]),
            ..HealthConfig::default()
        }),
        labels: Some(labels),
        host_config: Some(host_config),
        ..ContainerCreateBody::default()
    }
}

/// Returns what replaces a volume or a bind mount of the original. A socket accepts connections also on a read-only mount, and
/// may be that of the live server, so none is passed on.
fn mount(
    request: &ThrowawayRequest,
    point: MountPoint,
    content: impl Fn(&Path) -> MountContent,
) -> Option<Mount> {
    let (target, source) = (point.destination?, point.source.filter(|it| !it.is_empty())?);
    if NETWORK_FILES.contains(&target.as_str()) {
        return None;
    }
    let path = Path::new(&target);
    let is_own =
        point.name.as_ref().is_some_and(|it| *it == request.volume || is_anonymous_name(it))
            || request.volume_targets.iter().any(|it| Path::new(it) == path);
    let is_for_sockets =
        point.rw != Some(false) && SOCKET_DIRECTORIES.iter().any(|it| path.starts_with(it));
    let empty = Mount { typ: Some(MountType::VOLUME), target: Some(target), ..Mount::default() };
    if is_own {
        return Some(empty);
    }
    match content(Path::new(&source)) {
        MountContent::Socket => None,
        MountContent::DirectoryWithSocket => Some(empty),
        MountContent::Directory if is_for_sockets => Some(empty),
        MountContent::Directory | MountContent::File => Some(match point.name {
            Some(name) => Mount { source: Some(name), read_only: Some(true), ..empty },
            None => Mount {
                typ: Some(MountType::BIND),
                source: Some(source),
                read_only: Some(true),
                // Before Docker 25, the mounts below a read-only one stay writable.
                bind_options: Some(MountBindOptions {
                    non_recursive: Some(true),
                    ..MountBindOptions::default()
                }),
                ..empty
            },
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn body(host: &Value, mounts: &Value) -> Value {
        let request = ThrowawayRequest {
            original: "live".to_owned(),
            volume: "db".to_owned(),
            volume_targets: vec!["/subpath/".to_owned()],
            host_names: vec!["shop_db".to_owned()],
            max_memory: 1000,
        };
        let config =
            json!({"Image": "db:1", "Env": ["A=b"], "Labels": {"com.docker.swarm.task.id": "t"}});
        let original =
            json!({"Image": "sha256:1", "Config": config, "HostConfig": host, "Mounts": mounts});
        let content = |path: &Path| match path.to_str().unwrap() {
            "/file" => MountContent::File,
            "/socket" => MountContent::Socket,
            "/sockets" => MountContent::DirectoryWithSocket,
            _ => MountContent::Directory,
        };
        json!(create_body(&request, serde_json::from_value(original).unwrap(), content))
    }

    #[test]
    fn no_mount_is_writable_or_has_a_socket_or_the_live_data() {
        for (name, source, target, wanted) in [
            (Some("db"), "/dir", "/data", "empty"),
            (None, "/dir", "/subpath", "empty"),
            (Some(&*"a".repeat(64)), "/dir", "/cache", "empty"),
            (Some("shared"), "/sockets", "/shared", "empty"),
            (Some("shared"), "/dir", "/var/run/postgresql", "empty"),
            (Some("shared"), "/dir", "/shared", "shared"),
            (None, "/dir", "/etc/mysql", "/dir"),
            (None, "/file", "/run/secrets/password", "/file"),
            (None, "/socket", "/docker.sock", "none"),
            (None, "/file", "/etc/hosts", "none"),
        ] {
            let point =
                json!([{"Name": name, "Source": source, "Destination": target, "RW": true}]);
            let mount = &body(&json!({}), &point)["HostConfig"]["Mounts"][0];
            let without_source = if mount.is_null() { "none" } else { "empty" };
            let found = mount["Source"].as_str().unwrap_or(without_source);
            assert_eq!(found, wanted, "{point}");
            assert_eq!(mount["ReadOnly"] == true, mount["Source"].is_string(), "{point}");
        }
    }

    #[test]
    fn it_is_no_task_and_gets_nothing_of_the_host() {
        for (memory, wanted) in [(0, 1000), (500, 500), (2000, 1000)] {
            let host = json!({
                "Memory": memory, "NetworkMode": "host", "Privileged": true, "PidMode": "host", "IpcMode": "container:a",
                "Devices": [{"PathOnHost": "/dev/sda"}], "Binds": ["db:/data"], "RestartPolicy": {"Name": "always"},
            });
            let body = body(&host, &json!([]));
            assert_eq!((&body["Image"], &body["Env"]), (&json!("sha256:1"), &json!(["A=b"])));
            assert_eq!(body["Labels"], json!({THROWAWAY: "db"}));
            let host = &body["HostConfig"];
            assert_eq!((&host["Memory"], &host["NetworkMode"]), (&json!(wanted), &json!("none")));
            for key in ["Privileged", "PidMode", "IpcMode", "Devices", "Binds", "RestartPolicy"] {
                assert!(host[key].is_null(), "{key}");
            }
        }
    }
}
