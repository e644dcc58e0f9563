//! What a node checks or creates at the source of a bind mount: `hostPath` of Kubernetes, `create_host_path` of Compose.

use serde::{Deserialize, Serialize};

use super::subpath;
use crate::container::{Mount, MountKind};

/// The field of a mount that holds its [`HostPathOptions`]. Docker has no such field.
const HOST_PATH_OPTIONS: &str = "HostPathOptions";

/// The kind of file that a host path must be, as `hostPath.type` of Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostPathType {
    /// A directory, which is created with its parents if it does not exist.
    DirectoryOrCreate,
    Directory,
    /// A regular file, which is created empty if it does not exist. Its directory must exist.
    FileOrCreate,
    File,
    Socket,
    CharDevice,
    BlockDevice,
}

/// The requirements on the source of a bind mount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct HostPathOptions {
    /// The kind of file that the source, without [`Self::subpath`], must be; any kind if absent.
    #[serde(rename = "Type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<HostPathType>,
    /// The trailing components of the bind mount's source path. They are created if missing, and must not resolve to a
    /// location outside the directory that the leading components name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subpath: String,
}

impl HostPathOptions {
    /// Returns the source of a bind mount without the subpath; `None` if the source does not end with the subpath.
    pub fn root<'a>(&self, source: &'a str) -> Option<&'a str> {
        if self.subpath.is_empty() {
            return Some(source);
        }
        source.strip_suffix(&self.subpath).filter(|root| root.ends_with('/'))
    }
}

#[doc(hidden)]
impl Mount {
    /// The requirements on the source of a bind mount; the default for other mounts.
    pub fn host_path_options(&self) -> Result<HostPathOptions, String> {
        let given = self.extra.get(HOST_PATH_OPTIONS).filter(|_| self.kind == MountKind::Bind);
        let Some(given) = given else { return Ok(HostPathOptions::default()) };
        let options = HostPathOptions::deserialize(given).map_err(|error| error.to_string())?;
        subpath::check(&options.subpath)?;
        if options.root(&self.source).is_none() {
            return Err(format!("the source must end with the subpath {:?}", options.subpath));
        }
        Ok(options)
    }

    /// Sets the requirements on the source of a bind mount. The default adds nothing to the spec.
    pub fn set_host_path_options(&mut self, options: &HostPathOptions) {
        if *options != HostPathOptions::default() {
            self.extra.insert(HOST_PATH_OPTIONS.to_owned(), serde_json::json!(options));
        }
    }

    /// Whether a missing source of a bind mount is created as a directory (`BindOptions.CreateMountpoint`).
    pub fn creates_mountpoint(&self) -> bool {
        self.extra.get("BindOptions").is_some_and(|options| options["CreateMountpoint"] == true)
    }
}
