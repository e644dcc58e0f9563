//! The files of a task: resolver configuration, secrets, configs. The files are in memory (`/run`),
//! below a directory that only root may enter, and `runtime::spec` bind-mounts them into the
//! container.
//!
//! File names consist of IDs only, so no text of a user becomes a path. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};

use swarm_domain::TaskId;
use swarm_domain::container::{DnsConfig, EMBEDDED_DNS_SERVER, FileTarget};
use swarm_domain::task::TASK_FILES_DIRECTORY;
use swarm_env::ResolverConfig;
use swarm_runtime::spec::group::PAUSE_CONTAINER;
use swarm_runtime::spec::{
    file_names, image_mounts, secret_files, subpath_directory, subpath_mounts,
};
use swarm_runtime::template::{self, SecretsAndConfigs};
use swarm_runtime::{ContainerCreationInput, DesiredBridgeNetwork, RootUserMapping};

use super::subpaths;
use crate::task_assignment::TaskRunnerInputs;

/// Docker's file mode for a secret or config without a mode.
const DEFAULT_MODE: u32 = 0o444;

/// The directory with the files that are mounted into tasks' containers: secrets, configs and `resolv.conf`.
#[derive(Clone, Debug)]
pub(crate) struct TaskFiles {
    base: PathBuf,
    /// The directory with the mount points of the tasks' subpath mounts.
    subpaths: PathBuf,
}

impl TaskFiles {
    /// Creates the handle for the task files, which are kept in a subdirectory of the node's run directory.
    pub(crate) fn new(run_dir: &Path) -> Self {
        Self { base: run_dir.join(TASK_FILES_DIRECTORY), subpaths: subpath_directory(run_dir) }
    }

    /// The directory with the secret, config and `resolv.conf` files of one task.
    pub(crate) fn dir(&self, task: TaskId) -> PathBuf {
        self.base.join(task.to_string())
    }

    /// The directory with the secret, config and `resolv.conf` files of all tasks.
    pub(crate) fn base(&self) -> &Path {
        &self.base
    }

    /// Writes the secret, config and `resolv.conf` files of a task, and overwrites files that exist.
    pub(crate) fn write(
        &self,
        inputs: &TaskRunnerInputs,
        plan: &ContainerCreationInput,
        root: RootUserMapping,
    ) -> io::Result<()> {
        create_private_directory(&self.base, root)?;
        create_private_directory(&plan.files_dir, root)?;
        let parts = plan.parts().into_iter().filter(|part| part.part != PAUSE_CONTAINER);
        parts.into_iter().try_for_each(|part| {
            self.create_mount_points(&part, root)?;
            write_container_files(inputs, &part, root)
        })
    }

    /// Creates the mount points of a container's subpath and image mounts, which must exist when the engine creates the
    /// container.
    fn create_mount_points(
        &self,
        plan: &ContainerCreationInput,
        root: RootUserMapping,
    ) -> io::Result<()> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidInput, error);
        let subpaths = subpath_mounts(plan).map_err(invalid)?.into_iter().map(|it| it.mount_point);
        for mount_point in subpaths.chain(image_mounts(plan).into_iter().map(|it| it.mount_point)) {
            create_private_directory(&self.subpaths, root)?;
            create_private_directory(&self.subpaths.join(plan.task.id.to_string()), root)?;
            match fs::create_dir(&mount_point) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => created?,
            }
        }
        Ok(())
    }

    /// The tasks that have a directory of secret, config and `resolv.conf` files on this node.
    pub(crate) fn tasks(&self) -> BTreeSet<TaskId> {
        let Ok(entries) = fs::read_dir(&self.base) else { return BTreeSet::new() };
        entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect()
    }

    /// Removes the files and subpath mounts of a task; succeeds if the task has none.
    pub(crate) fn remove(&self, task: TaskId) -> io::Result<()> {
        let released = subpaths::release(&self.subpaths.join(task.to_string()));
        match fs::remove_dir_all(self.dir(task)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => released,
            other => other.and(released),
        }
    }
}

fn write_container_files(
    inputs: &TaskRunnerInputs,
    plan: &ContainerCreationInput,
    root: RootUserMapping,
) -> io::Result<()> {
    let dir = &plan.files_dir;
    let container = &plan.spec.task_template.container_spec;
    let secrets_and_configs =
        SecretsAndConfigs { secrets: &inputs.secrets, configs: &inputs.configs };
    let filled = |spec, data| {
        let content = template::content(spec, data, plan, secrets_and_configs);
        content.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
    };
    create_private_directory(dir, root)?;
    let owner = |file| owner(file, root);
    if let Some(network) = plan.networks.first() {
        let search = ResolverConfig::of_host().search;
        let text = resolv_conf(network, container.dns_config.as_ref(), &search);
        write_file(&dir.join("resolv.conf"), text.as_bytes(), &owner(None)?)?;
    }
    let secrets = dir.join("secrets");
    create_private_directory(&secrets, root)?;
    for (reference, name) in secret_files(container) {
        let Some(secret) = inputs.secrets.iter().find(|secret| secret.id == reference.secret_id)
        else {
            continue;
        };
        let owner = owner(reference.file.as_ref())?;
        let content = filled(&secret.spec, secret.data.expose())?;
        write_file(&secrets.join(name), &content, &owner)?;
    }
    let configs = dir.join("configs");
    create_private_directory(&configs, root)?;
    let names = file_names(container.configs.iter().map(|it| it.config_id.to_string()));
    for (reference, name) in container.configs.iter().zip(names) {
        let Some(config) = inputs.configs.iter().find(|config| config.id == reference.config_id)
        else {
            continue;
        };
        let owner = owner(reference.file.as_ref())?;
        let content = filled(&config.spec, &config.data)?;
        write_file(&configs.join(name), &content, &owner)?;
    }
    Ok(())
}

/// Creates a directory that only root may enter. If the engine remaps the containers' root user (`userns-remap`), that
/// user may traverse the directory too, since it mounts the files in it.
fn create_private_directory(path: &Path, root: RootUserMapping) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    if root == RootUserMapping::default() {
        return fs::set_permissions(path, fs::Permissions::from_mode(0o700));
    }
    std::os::unix::fs::chown(path, None, Some(root.gid))?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o710))
}

struct FileOwnership {
    uid: u32,
    gid: u32,
    mode: u32,
}

/// The owner that the spec sets for a secret or config file, converted to the host's UID and GID.
fn owner(file: Option<&FileTarget>, root: RootUserMapping) -> io::Result<FileOwnership> {
    let number = |text: &str, what: &str| match text {
        "" => Ok(0),
        text => text.parse::<u32>().map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("{what} {text:?} is not a number"))
        }),
    };
    Ok(match file {
        None => FileOwnership { uid: root.uid, gid: root.gid, mode: DEFAULT_MODE },
        Some(file) => FileOwnership {
            uid: root.uid.saturating_add(number(&file.uid, "the UID of a secret or config")?),
            gid: root.gid.saturating_add(number(&file.gid, "the GID of a secret or config")?),
            // Only permission bits: a task's file needs no setuid, setgid or sticky bit.
            mode: if file.mode == 0 { DEFAULT_MODE } else { file.mode & 0o777 },
        },
    })
}

/// Writes a file that is never, not even for a moment, readable by more users than `owner` allows.
/// An existing file keeps its inode, since a container may have it mounted. Symbolic links are not
/// followed, and a file with several hard links is not written.
fn write_file(path: &Path, content: &[u8], owner: &FileOwnership) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(0o600).custom_flags(nix::fcntl::OFlag::O_NOFOLLOW.bits());
    let mut file: File = options.open(path)?;
    let meta = file.metadata()?;
    if !meta.is_file() || meta.nlink() != 1 {
        let text = format!("{} already exists and is not a file of this task", path.display());
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
    }
    // While the new content is written, only root may read the file.
    file.set_permissions(fs::Permissions::from_mode(0o600))?;
    file.set_len(0)?;
    file.write_all(content)?;
    if (owner.uid, owner.gid) != (0, 0) {
        std::os::unix::fs::fchown(&file, Some(owner.uid), Some(owner.gid))?;
    }
    file.set_permissions(fs::Permissions::from_mode(owner.mode))
}

/// The content of `resolv.conf`: the node's gateway as name server, and the user's search domains or else the host's. With the
/// user's name servers it names the engine's DNS server, which queries the gateway first and then those.
fn resolv_conf(
    network: &DesiredBridgeNetwork,
    dns: Option<&DnsConfig>,
    host_search: &[String],
) -> String {
    let ours = DnsConfig::default();
    let dns = dns.unwrap_or(&ours);
    let server = if dns.nameservers.is_empty() { network.gateway } else { EMBEDDED_DNS_SERVER };
    let mut text = format!("nameserver {server}\n");
    let search = if dns.search.is_empty() { host_search } else { dns.search.as_slice() };
    if !search.is_empty() {
        text.push_str(&format!("search {}\n", search.join(" ")));
    }
    if dns.options.is_empty() {
        // `ndots:0` as in Docker: a service's name is resolved as it is before a search domain is appended. The two
        // seconds give the DNS server time to query the host's servers (`dns::upstream`).
        text.push_str("options ndots:0 timeout:2 attempts:2\n");
    } else {
        text.push_str(&format!("options {}\n", dns.options.join(" ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use swarm_domain::network::Subnet;

    use super::*;

    fn network() -> DesiredBridgeNetwork {
        DesiredBridgeNetwork {
            name: "swarm-default".to_owned(),
            bridge: "ov4097".to_owned(),
            subnet: Subnet { base: Ipv4Addr::new(10, 0, 0, 0), prefix: 16 },
            gateway: Ipv4Addr::new(10, 0, 0, 2),
            dual: None,
            mtu: 1450,
            is_internal: false,
        }
    }

    #[test]
    fn resolver_is_the_gateway_unless_the_user_names_servers() {
        let ours = "nameserver 10.0.0.2\noptions ndots:0 timeout:2 attempts:2\n";
        assert_eq!(resolv_conf(&network(), None, &[]), ours);
        let host = ["corp.example".to_owned()];
        let searched =
            "nameserver 10.0.0.2\nsearch corp.example\noptions ndots:0 timeout:2 attempts:2\n";
        assert_eq!(resolv_conf(&network(), None, &host), searched);
        let own = DnsConfig {
            nameservers: vec!["9.9.9.9".to_owned()],
            search: vec!["a".to_owned(), "b".to_owned()],
            options: vec!["ndots:2".to_owned()],
        };
        let text = "nameserver 127.0.0.11\nsearch a b\noptions ndots:2\n";
        assert_eq!(resolv_conf(&network(), Some(&own), &host), text);
    }

    #[test]
    fn file_gets_its_mode_and_is_rewritten_in_place() {
        use std::os::unix::fs::MetadataExt as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        write_file(&path, b"one", &FileOwnership { uid: 0, gid: 0, mode: 0o400 }).unwrap();
        let inode = fs::metadata(&path).unwrap().ino();
        write_file(&path, b"three", &FileOwnership { uid: 0, gid: 0, mode: 0o440 }).unwrap();
        let meta = fs::metadata(&path).unwrap();
        assert_eq!((meta.ino(), meta.mode() & 0o7777), (inode, 0o440));
        assert_eq!(fs::read(&path).unwrap(), b"three");
    }

    #[test]
    fn invalid_owner_is_refused_with_clear_message() {
        let file = FileTarget { uid: "root".to_owned(), ..FileTarget::default() };
        let error = owner(Some(&file), RootUserMapping::default()).err().unwrap();
        assert!(error.to_string().contains("\"root\" is not a number"));
    }
}
