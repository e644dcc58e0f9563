//! Builds images with the user's `docker` program: with Buildx if it is installed, otherwise with `docker build`.
//!
//! The engine is that of `SWARM_DOCKER_CONTEXT`; or the one that `docker` would use, unless that is a cluster; or that of the
//! context `default`, or else `desktop-linux`. It keeps each service's latest build as `swarm-build.invalid/STACK/SERVICE`.
//! Only a local Linux engine with the containerd image store exports just the layers that the cluster lacks.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Context as _, bail, ensure};
use futures::future::{BoxFuture, join};
use swarm_domain::cluster_image::reference::BUILD_REGISTRY;
use swarm_manifest::{BuildContext, BuildSpec, DockerfileSource};
use swarm_values::env;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::output::BuildOutput;
use super::{BuildRequest, ImageBuilder};
use crate::observer::{ClientWithOutputObserver, Observer};
use crate::push::SourceImage;
use crate::push::local_docker::{LocalDocker, not_started};

/// The first major version of Docker's client that needs the Buildx plugin in order to use BuildKit.
const FIRST_CLIENT_WITHOUT_BUILDKIT: u32 = 23;

/// The builder that the user's `docker` program offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DockerBuilderKind {
    Buildx,
    /// The BuildKit support that is built into Docker's client before version 23.
    BuiltInBuildKit,
    /// The builder from before BuildKit.
    Legacy,
}

/// An [`ImageBuilder`] that uses the Docker Engine of the user's machine. It looks for that engine at its first build.
#[derive(Debug)]
pub struct DockerBuilder {
    output: BuildOutput,
    found: Option<(LocalDocker, DockerBuilderKind)>,
}

/// The command line of a build, with the input and the environment variables that carry its data.
#[derive(Debug, Default)]
pub(super) struct BuildCommand {
    pub(super) arguments: Vec<String>,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) input: Option<String>,
}

impl ImageBuilder for DockerBuilder {
    fn build<'a>(
        &'a mut self,
        session: &'a mut ClientWithOutputObserver<'_>,
        request: BuildRequest<'a>,
    ) -> BoxFuture<'a, anyhow::Result<SourceImage>> {
        Box::pin(async move {
            let BuildRequest { repository, spec, platform } = request;
            if let BuildContext::Directory(path) = &spec.context {
                ensure!(path.is_dir(), "the build context {} is not a directory", path.display());
            }
            let (docker, kind) = self.docker().await?;
            let tag = platform.to_string().replace('/', "-");
            let name = format!("{BUILD_REGISTRY}/{repository}:{tag}");
            let command = BuildCommand::new(request, kind, &name)?;
            session.out.note(format_args!("Building {repository} for {platform}"))?;
            if ![platform.architecture.as_str(), ""].contains(&docker.architecture.as_str()) {
                session.out.note(format_args!(
                    "this machine's engine is {}, so the RUN instructions for {platform} are \
                     emulated, which is slower and can crash",
                    docker.architecture
                ))?;
            }
            command.run(docker.command(), self.output, session.out).await?;
            let image = docker.image(&name).await?;
            ensure!(
                image.platform.architecture == platform.architecture,
                "the build for {platform} gave an image for {}: use a base image for {platform}",
                image.platform
            );
            Ok(image)
        })
    }
}

impl DockerBuilder {
    pub const fn new(output: BuildOutput) -> Self {
        Self { output, found: None }
    }

    async fn docker(&mut self) -> anyhow::Result<(LocalDocker, DockerBuilderKind)> {
        if let Some(found) = &self.found {
            return Ok(found.clone());
        }
        // The plugin's version needs no engine, so both questions can be asked at once.
        let any_context = LocalDocker::default();
        let (docker, buildx) =
            join(LocalDocker::find(), any_context.output(&["buildx", "version"])).await;
        let docker = docker?;
        let major = docker.client_version.split('.').next().and_then(|it| it.parse::<u32>().ok());
        let kind = if env::caller("DOCKER_BUILDKIT").is_some_and(|it| it == "0") {
            DockerBuilderKind::Legacy
        } else if buildx.is_ok() {
            DockerBuilderKind::Buildx
        } else if major.is_some_and(|major| major < FIRST_CLIENT_WITHOUT_BUILDKIT) {
            DockerBuilderKind::BuiltInBuildKit
        } else {
            DockerBuilderKind::Legacy
        };
        Ok(self.found.insert((docker, kind)).clone())
    }
}

impl BuildCommand {
    /// Returns the `docker` command that builds an image and stores it in the engine under `name`.
    pub(super) fn new(
        request: BuildRequest<'_>,
        kind: DockerBuilderKind,
        name: &str,
    ) -> anyhow::Result<Self> {
        let spec = request.spec;
        check_builder_supports(spec, kind)?;
        let (words, variable): (&[&str], _) = match kind {
            // Attestations differ from build to build, and are not pushed.
            DockerBuilderKind::Buildx => {
                (&["buildx", "build", "--load"], ("BUILDX_NO_DEFAULT_ATTESTATIONS", "1"))
            }
            DockerBuilderKind::BuiltInBuildKit => (&["build"], ("DOCKER_BUILDKIT", "1")),
            DockerBuilderKind::Legacy => (&["build", "--force-rm"], ("DOCKER_BUILDKIT", "0")),
        };
        let mut command = Self {
            arguments: words.iter().map(|word| (*word).to_owned()).collect(),
            variables: BTreeMap::from([(variable.0.to_owned(), variable.1.to_owned())]),
            input: None,
        };
        command.add("tag", [name]);
        command.add("platform", [request.platform]);
        match (&spec.dockerfile, &spec.context) {
            (DockerfileSource::Default, _) => {}
            (DockerfileSource::File(file), BuildContext::Directory(context)) => {
                command.add("file", [context.join(file).display()]);
            }
            (DockerfileSource::File(file), BuildContext::Url(_)) => command.add("file", [file]),
            (DockerfileSource::Inline(text), _) => {
                command.add("file", ["-"]);
                command.input = Some(text.clone());
            }
        }
        command.add("build-arg", spec.args.iter().map(|(key, value)| format!("{key}={value}")));
        command.add("label", spec.labels.iter().map(|(key, value)| format!("{key}={value}")));
        let contexts = spec.additional_contexts.iter();
        command.add("build-context", contexts.map(|(key, value)| format!("{key}={value}")));
        for (id, path) in &spec.ssh {
            command
                .add("ssh", [path.as_ref().map_or_else(|| id.clone(), |it| format!("{id}={it}"))]);
        }
        command.add_secrets(spec)?;
        command.add("target", &spec.target);
        command.add("network", &spec.network);
        command.add("cache-from", &spec.cache_from);
        command.add("add-host", &spec.extra_hosts);
        command.add("shm-size", &spec.shm_size);
        command.arguments.extend(spec.no_cache.then(|| "--no-cache".to_owned()));
        command.arguments.extend(spec.pull.then(|| "--pull".to_owned()));
        command.arguments.extend(["--".to_owned(), spec.context.to_string()]);
        Ok(command)
    }

    fn add(&mut self, flag: &str, values: impl IntoIterator<Item = impl std::fmt::Display>) {
        self.arguments.extend(values.into_iter().map(|value| format!("--{flag}={value}")));
    }

    /// Adds the secrets as paths or environment variables, so that their content is not in the command line.
    fn add_secrets(&mut self, spec: &BuildSpec) -> anyhow::Result<()> {
        let quoted = |field: String| format!("\"{}\"", field.replace('"', "\"\""));
        for (number, (id, secret)) in spec.secrets.iter().enumerate() {
            let source = if let Some(file) = &secret.file {
                format!("src={}", file.display())
            } else {
                let variable = format!("SWARM_BUILD_SECRET_{number}");
                let value = String::from_utf8(secret.data.clone()).ok();
                let value = value.with_context(|| format!("the build secret {id} is not text"))?;
                self.variables.insert(variable.clone(), value);
                format!("env={variable}")
            };
            self.add("secret", [format!("{},{}", quoted(format!("id={id}")), quoted(source))]);
        }
        Ok(())
    }

    async fn run(
        self,
        mut docker: Command,
        output: BuildOutput,
        out: &mut dyn Observer,
    ) -> anyhow::Result<()> {
        docker.args(&self.arguments).envs(&self.variables);
        output.configure(&mut docker);
        if self.input.is_some() {
            docker.stdin(Stdio::piped());
        }
        let mut process = docker.spawn().map_err(|error| not_started(&error))?;
        if let Some((mut pipe, text)) = process.stdin.take().zip(self.input) {
            // If `docker` exits without reading its input, its own error says why.
            pipe.write_all(text.as_bytes()).await.ok();
        }
        output.follow(process, out).await
    }
}

fn check_builder_supports(spec: &BuildSpec, kind: DockerBuilderKind) -> anyhow::Result<()> {
    let unsupported = match kind {
        DockerBuilderKind::Buildx => return Ok(()),
        _ if !spec.additional_contexts.is_empty() => "additional_contexts",
        DockerBuilderKind::Legacy if !spec.secrets.is_empty() => "secrets",
        DockerBuilderKind::Legacy if !spec.ssh.is_empty() => "ssh",
        DockerBuilderKind::Legacy | DockerBuilderKind::BuiltInBuildKit => return Ok(()),
    };
    bail!("`{unsupported}` in `build` needs Docker's Buildx plugin: install docker-buildx")
}
