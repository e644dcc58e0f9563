//! Deploys, inspects, stops and removes stacks.

use std::fmt::Arguments;
use std::io;
use std::path::{Path, PathBuf};

use swarm_manifest::StackLoadOptions;

use crate::engine_api::secrets_and_configs::SecretOrConfigKind;
use crate::observer::{ClientWithOutputObserver, Observer};
use crate::stack::build::{BuildOutput, BuildPolicy, DockerBuilder};
use crate::stack::deploy::DeployOptions;
use crate::stack::files::StackFiles;
use crate::stack::plan::OrphanedServicePolicy;
use crate::stack::remove::{self, ServiceRemovalOrder};
use crate::stack::request::{BuildMode, DeployRequest, ImageResolution};
use crate::stack::{rollback, stack_filter};
use crate::{Client, Error, ServiceInfo};

/// The files and options of a deployment, equivalent to the arguments of `swarm stack deploy`.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the options of `swarm stack deploy`")]
pub struct StackDeploy {
    /// Compose files, of which later ones override earlier ones; or Kubernetes manifests, or directories of manifests.
    pub files: Vec<PathBuf>,
    /// The stack's name. Defaults to the name in the files, else to the name of the first file's directory.
    pub name: Option<String>,
    /// Whether to remove services that are no longer in the files.
    pub prune: bool,
    /// Whether to roll back the whole deployment if a service fails to converge.
    pub atomic: bool,
    /// Whether to return without waiting for the services to converge.
    pub detach: bool,
    /// Whether to use image tags as they are, without resolving them to digests in the registry.
    pub keep_tags: bool,
    /// Whether to send the caller's registry credentials, from Docker's `config.json`, to the nodes.
    pub with_registry_auth: bool,
}

/// A deployed stack with its services, networks and secrets.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct StackInfo {
    /// The stack's name.
    pub name: String,
    /// The number of deployments that have changed the stack.
    pub deploys: u64,
    /// The stack's services.
    pub services: Vec<ServiceInfo>,
    /// The names of the stack's networks.
    pub networks: Vec<String>,
    /// The names of the stack's secrets.
    pub secrets: Vec<String>,
}

/// The result of deploying a stack: the changes that were made, and any warnings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeployReport {
    /// The stack's name.
    pub name: String,
    /// The changes that the stack deployment has made, such as `Creating service shop_web`.
    pub changes: Vec<String>,
    /// The warnings of the stack deployment, such as about settings that have no effect or images without a digest.
    pub notes: Vec<String>,
}

impl Observer for DeployReport {
    fn line(&mut self, what: Arguments<'_>) -> io::Result<()> {
        self.changes.push(what.to_string());
        Ok(())
    }

    fn note(&mut self, text: Arguments<'_>) -> io::Result<()> {
        self.notes.push(text.to_string());
        Ok(())
    }
}

impl Client {
    /// Creates or updates a stack from its files, and waits until its services converge. The images of services with
    /// `build` are built with the `docker` program and pushed to the cluster first, as by `swarm stack deploy`.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] with all errors in the files, each with its line number.
    pub async fn deploy(&self, stack: &StackDeploy) -> Result<DeployReport, Error> {
        let mut report = DeployReport::default();
        let request =
            StackLoadOptions { files: stack.files.clone(), ..StackLoadOptions::default() };
        let fallback = stack.files.first().and_then(|file| name_from_directory(file));
        let files = StackFiles { request, fallback, ..StackFiles::default() };
        let mut session = ClientWithOutputObserver { client: self, out: &mut report };
        let read = files.stack(&mut session, stack.name.as_deref()).await;
        let read = read.map_err(|error| match Error::from(error) {
            Error::Failed(text) => Error::Invalid(text),
            of_request => of_request,
        });
        let mut request = DeployRequest::new(self, read?);
        report.name.clone_from(&request.stack.name);
        if stack.keep_tags {
            request.resolution = ImageResolution::Never;
        }
        if stack.prune {
            request.orphans = OrphanedServicePolicy::Pruned;
        }
        let mut builder = DockerBuilder::new(BuildOutput::Captured);
        let builds = BuildMode::Build(BuildPolicy::Automatic, &mut builder);
        let StackDeploy { atomic, detach, with_registry_auth, .. } = *stack;
        let options = DeployOptions { detach, atomic, with_registry_auth, timeout: None };
        let mut session = ClientWithOutputObserver { client: self, out: &mut report };
        request.deploy(&mut session, builds, options).await?;
        Ok(report)
    }

    /// Returns a stack with its services, networks and secrets.
    ///
    /// # Errors
    /// Fails with status 404 if the stack has no services.
    pub async fn stack(&self, name: &str) -> Result<StackInfo, Error> {
        let mine = stack_filter(name);
        let services = self.list_services_with_status(&mine).await?;
        if services.is_empty() {
            return Err(stack_not_found(name));
        }
        let networks = self.list_networks(&mine.clone().with("scope", "swarm")).await?;
        let secrets = self.list_payloads(SecretOrConfigKind::Secret, &mine).await?;
        Ok(StackInfo {
            name: name.to_owned(),
            deploys: services
                .iter()
                .map(|it| rollback::deploy_number(&it.spec))
                .max()
                .unwrap_or_default(),
            services: services.into_iter().map(Into::into).collect(),
            networks: networks.into_iter().map(|it| it.name).collect(),
            secrets: secrets.into_iter().map(|it| it.spec.name).collect(),
        })
    }

    /// Stops a stack's containers, dependent services before their dependencies. The next deployment starts them again.
    ///
    /// # Errors
    /// Fails if the stack does not exist or a service cannot be stopped.
    pub async fn stop_stack(&self, name: &str) -> Result<(), Error> {
        if remove::stop_stack(self, name).await? { Ok(()) } else { Err(stack_not_found(name)) }
    }

    /// Removes a stack, dependent services before their dependencies. Volumes are kept.
    ///
    /// # Errors
    /// Fails if the stack does not exist or one of its objects cannot be removed.
    pub async fn remove_stack(&self, name: &str) -> Result<(), Error> {
        let mut report = DeployReport::default();
        let mut session = ClientWithOutputObserver { client: self, out: &mut report };
        let removed =
            remove::remove_stack(&mut session, name, ServiceRemovalOrder::DependentsFirst).await?;
        Ok(crate::combine_failures(&removed.ok_or_else(|| stack_not_found(name))?)?)
    }
}

fn stack_not_found(name: &str) -> Error {
    Error::Refused { status: 404, message: format!("nothing found in stack: {name}") }
}

/// Derives a stack name from the name of a file's directory, as `docker compose` does.
fn name_from_directory(file: &Path) -> Option<String> {
    let folder = std::path::absolute(file).ok()?;
    let name = folder.parent()?.file_name()?.to_str()?.to_lowercase();
    let is_part = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let name: String = name.chars().filter(is_part).collect();
    Some(name.trim_start_matches(['-', '_']).to_owned()).filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_name_defaults_to_its_directory() {
        let named = |path: &str| name_from_directory(Path::new(path));
        assert_eq!(named("/srv/My Shop.1/app.yml").as_deref(), Some("myshop1"));
        assert_eq!(named("/app.yml"), None);
    }
}
