//! Runs the user's `docker` program against the engine that builds and holds the user's images.
//!
//! That engine is the one that `docker` would use anyway, unless it is a swarm: many users point Docker's client at their
//! cluster. Docker's default context is used then, or else Docker Desktop's. `SWARM_DOCKER_CONTEXT` overrides all of this.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use swarm_domain::cluster_image::{ContentDigest, ImageLayer, ImagePlatform};
use swarm_values::env;
use tokio::process::Command;

use super::extract::BlobExtractor;
use super::loopback_registry::LoopbackRegistry;
use super::spool::{SpooledBlob, on_thread};
use super::{AvailableBlobs, EngineExport, ImageOrigin, SourceImage};
use crate::os;

const CONTEXT_VARIABLE: &str = "SWARM_DOCKER_CONTEXT";
/// The Docker contexts that are tried, in this order, if Docker's client points at a swarm.
const FALLBACK_CONTEXTS: [&str; 2] = ["default", "desktop-linux"];
/// The environment variables that would redirect a Docker context or send it the swarm's credentials.
const ENDPOINT_VARIABLES: [&str; 5] =
    ["DOCKER_CERT_PATH", "DOCKER_CUSTOM_HEADERS", "DOCKER_HOST", "DOCKER_TLS", "DOCKER_TLS_VERIFY"];
/// The timeout of a `docker` command that only asks the engine something.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long `docker save` may take to exit after its output was found incomplete.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The user's `docker` program, directed at an engine that is not a swarm.
#[derive(Clone, Debug, Default)]
pub struct LocalDocker {
    /// The Docker context to use; `None` leaves the choice to `docker`.
    context: Option<String>,
    /// The version of the `docker` program, such as `28.2.2`.
    pub(crate) client_version: String,
    /// The engine's processor architecture, such as `amd64`; empty if `docker version` does not show it.
    pub(crate) architecture: String,
}

/// The output of `docker version`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerVersions {
    client: DockerVersion,
    server: Option<DockerVersion>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerVersion {
    name: String,
    version: String,
    arch: String,
    components: Option<Vec<Self>>,
}

/// The output of `docker image inspect` for one image.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InspectedImage {
    id: String,
    repo_tags: Option<Vec<String>>,
    os: String,
    architecture: String,
    variant: Option<String>,
    #[serde(rename = "RootFS")]
    root_fs: InspectedRootFs,
    /// The image's manifest or index; only the containerd image store shows it.
    descriptor: Option<InspectedDescriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InspectedRootFs {
    layers: Option<Vec<ContentDigest>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct InspectedDescriptor {
    annotations: BTreeMap<String, String>,
}

impl LocalDocker {
    pub async fn find() -> anyhow::Result<Self> {
        let chosen = env::caller(CONTEXT_VARIABLE).filter(|name| !name.is_empty());
        let found = Self::probe(chosen.clone()).await.with_context(|| {
            format!(
                "cannot use Docker on this machine (start it, or set {CONTEXT_VARIABLE} to the \
                 Docker context of another engine)"
            )
        })?;
        match (found, chosen) {
            (Some(docker), _) => return Ok(docker),
            (None, Some(name)) => bail!(
                "{CONTEXT_VARIABLE} names the Docker context {name:?}, which is a swarm: name the \
                 context of an engine that can build images"
            ),
            (None, None) => {}
        }
        for context in FALLBACK_CONTEXTS {
            if let Ok(Some(docker)) = Self::probe(Some(context.to_owned())).await {
                return Ok(docker);
            }
        }
        bail!(
            "Docker's client points at a swarm, and no engine responds in its default context: \
             start Docker on this machine, or set {CONTEXT_VARIABLE} to the Docker context of an \
             engine (see `docker context ls`)"
        )
    }

    /// Asks the daemon of a Docker context for its version. Returns `None` if it is a swarm.
    async fn probe(context: Option<String>) -> anyhow::Result<Option<Self>> {
        let docker = Self { context, ..Self::default() };
        let versions: DockerVersions = docker.query(&["version", "--format", "{{json .}}"]).await?;
        let server = versions.server.unwrap_or_default();
        let is_swarm = server.components.iter().flatten().any(|it| it.name == "Swarm");
        let (client_version, architecture) = (versions.client.version, server.arch);
        Ok((!is_swarm).then_some(Self { client_version, architecture, ..docker }))
    }

    /// Returns a `docker` command without arguments and input, which is killed when it is dropped.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new("docker");
        command.stdin(Stdio::null()).kill_on_drop(true);
        if let Some(context) = &self.context {
            command.env("DOCKER_CONTEXT", context);
            for variable in ENDPOINT_VARIABLES {
                command.env_remove(variable);
            }
        }
        command
    }

    /// Runs a short `docker` command, and returns its output.
    pub(crate) async fn output(&self, arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
        let words = arguments.iter().copied().take_while(|word| !word.starts_with('-'));
        let name = words.collect::<Vec<_>>().join(" ");
        let output = os::timeout(QUERY_TIMEOUT, self.command().args(arguments).output()).await;
        let output = output.with_context(|| format!("`docker {name}` timed out"))?;
        let output = output.map_err(|error| not_started(&error))?;
        if !output.status.success() {
            bail!("`docker {name}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(output.stdout)
    }

    async fn query<T: DeserializeOwned>(&self, arguments: &[&str]) -> anyhow::Result<T> {
        serde_json::from_slice(&self.output(arguments).await?)
            .with_context(|| format!("cannot parse the output of `docker {}`", arguments.join(" ")))
    }

    /// Returns an image of the engine, for its default platform.
    pub async fn image(&self, name: &str) -> anyhow::Result<SourceImage> {
        self.inspect(&["image", "inspect", "--", name]).await
    }

    /// Returns another platform of an image; `None` if the engine lacks it, or cannot hold several platforms under one name.
    pub async fn other_platform(
        &self,
        image: &SourceImage,
        platform: &ImagePlatform,
    ) -> Option<SourceImage> {
        let (id, name) = (image.id.to_string(), platform.to_string());
        let found = self.inspect(&["image", "inspect", "--platform", &name, &id]).await.ok()?;
        let is_present = found.platform.architecture == platform.architecture;
        // Only the ID of the whole image can be saved.
        is_present.then_some(SourceImage { id: image.id, ..found })
    }

    async fn inspect(&self, arguments: &[&str]) -> anyhow::Result<SourceImage> {
        let [image]: [InspectedImage; 1] = self.query(arguments).await?;
        let id = ContentDigest::from_hex(image.id.trim_start_matches("sha256:"))
            .with_context(|| format!("the image ID {:?} is not a SHA-256 digest", image.id))?;
        // An engine in a virtual machine cannot reach this machine's loopback address, and the classic store would compress
        // every layer. Removing the temporary name of an image that has no other would remove the image.
        let is_named = image.repo_tags.is_some_and(|tags| !tags.is_empty());
        let can_push = cfg!(target_os = "linux") && image.descriptor.is_some() && is_named;
        // The classic image store names an image by its config. In the containerd store, BuildKit adds this annotation.
        let annotations = image.descriptor.unwrap_or_default().annotations;
        let config_digest = annotations.get("config.digest").and_then(|it| it.parse().ok());
        Ok(SourceImage {
            origin: ImageOrigin::Engine(
                self.clone(),
                if can_push { EngineExport::Push } else { EngineExport::Save },
            ),
            id,
            config_digest: config_digest.unwrap_or(id),
            platform: ImagePlatform {
                os: image.os,
                architecture: image.architecture,
                variant: image.variant.unwrap_or_default(),
            },
            diff_ids: image.root_fs.layers.unwrap_or_default(),
        })
    }

    /// Makes the engine push an image to this process, except for the known layers, and returns the blobs that have arrived.
    pub(super) async fn push(
        &self,
        id: ContentDigest,
        known: Vec<ImageLayer>,
    ) -> anyhow::Result<Vec<SpooledBlob>> {
        let registry = LoopbackRegistry::bind(known).await?;
        let name = registry.image_name();
        self.output(&["tag", &id.to_string(), &name]).await?;
        let arguments = ["push", "--quiet", &name];
        let pushed = tokio::select! {
            pushed = self.output(&arguments) => pushed,
            error = registry.serve() => Err(error.into()),
        };
        self.output(&["rmi", "--no-prune", &name]).await?;
        pushed.map(|_| registry.into_blobs())
    }

    /// Lets the extractor read the output of `docker save`, and ends that command as soon as nothing is missing.
    pub(super) async fn save(
        &self,
        ids: &BTreeSet<ContentDigest>,
        extractor: BlobExtractor,
    ) -> anyhow::Result<AvailableBlobs> {
        let (archive, output) = io::pipe()?;
        let mut command = self.command();
        command.arg("save").args(ids.iter().map(ContentDigest::to_string));
        let process = command.stdout(output).stderr(Stdio::piped()).spawn();
        // The command holds the writing end of the pipe, which would keep the archive from ending.
        drop(command);
        let process = process.map_err(|error| not_started(&error))?;
        let error = match on_thread(move || extractor.run(archive)).await {
            Ok(available) => return Ok(available),
            Err(error) => error,
        };
        let ended = os::timeout(EXIT_TIMEOUT, process.wait_with_output()).await;
        let message = ended.and_then(Result::ok).map(|it| it.stderr).unwrap_or_default();
        match String::from_utf8_lossy(&message).trim() {
            message if message.is_empty() || message.contains("broken pipe") => Err(error),
            message => bail!("`docker save` failed: {message}"),
        }
    }
}

/// Returns the error for a `docker` program that cannot be started.
pub(crate) fn not_started(error: &io::Error) -> anyhow::Error {
    match error.kind() {
        io::ErrorKind::NotFound => {
            anyhow!("the program `docker` is not in the PATH: install Docker")
        }
        _ => anyhow!("cannot run the program `docker`: {error}"),
    }
}
