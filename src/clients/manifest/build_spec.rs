//! How the image of a service is built: the `build` section of a Compose file.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use swarm_domain::cluster_image::ImagePlatform;

/// The settings of one image build. Equal settings give the same image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BuildSpec {
    /// The source of the files that the build can read.
    pub context: BuildContext,
    pub dockerfile: DockerfileSource,
    /// The values of the Dockerfile's `ARG` variables.
    pub args: BTreeMap<String, String>,
    /// The stage of the Dockerfile to build; `None` for the last one.
    pub target: Option<String>,
    /// The secrets that `RUN --mount=type=secret` can use, by their IDs.
    pub secrets: BTreeMap<String, BuildSecret>,
    /// The SSH keys that `RUN --mount=type=ssh` can use, by their IDs: the path of a key or socket, or `None` for the user's
    /// SSH agent.
    pub ssh: BTreeMap<String, Option<String>>,
    /// Further contexts that the Dockerfile can name.
    pub additional_contexts: BTreeMap<String, BuildContext>,
    /// The platforms to build for; empty for those of the nodes.
    pub platforms: Vec<ImagePlatform>,
    pub labels: BTreeMap<String, String>,
    /// The network of the `RUN` instructions, such as `host`.
    pub network: Option<String>,
    pub no_cache: bool,
    /// Whether to pull the base images even if the builder has them.
    pub pull: bool,
    /// The images or other sources of cached layers.
    pub cache_from: Vec<String>,
    /// Additional entries of `/etc/hosts` during the build, as `NAME:ADDRESS`.
    pub extra_hosts: Vec<String>,
    /// The size of `/dev/shm` during the build, such as `2gb`.
    pub shm_size: Option<String>,
    /// The reasons why this build cannot run. They are errors only if the image is built rather than pulled.
    pub obstacles: Vec<String>,
}

/// A set of files that a build can read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BuildContext {
    /// An absolute path on the client's machine.
    Directory(PathBuf),
    /// A URL that the builder fetches, such as that of a Git repository, or `docker-image://NAME`.
    Url(String),
}

impl Default for BuildContext {
    fn default() -> Self {
        Self::Directory(PathBuf::new())
    }
}

impl fmt::Display for BuildContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Url(url) => f.write_str(url),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DockerfileSource {
    /// The file `Dockerfile` in the context.
    #[default]
    Default,
    /// A path that is absolute, or relative to the context.
    File(String),
    Inline(String),
}

/// A secret that a build can read, and that does not end up in the image.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("BuildSecret({file:?})")]
pub struct BuildSecret {
    pub data: Vec<u8>,
    /// The file that the content was read from, if any.
    pub file: Option<PathBuf>,
}
