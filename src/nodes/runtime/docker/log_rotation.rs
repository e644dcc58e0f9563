//! Gives containers log rotation, unless their service or the engine's settings limit the log or choose another driver.
//!
//! The engine's API does not show its default log options, and options in a request override them. They appear only in a
//! container, so the first one is created without rotation, and again with it if it needs that.

use std::collections::BTreeMap;

use bollard::models::{ContainerCreateBody, ContainerCreateResponse, HostConfigLogConfig};
use bollard::query_parameters as query;

use super::{Act, DockerRuntime, SLOW_REQUEST_TIMEOUT};
use crate::Error;

/// The only driver whose files grow without a limit by default.
const JSON_FILE: &str = "json-file";
const MAX_SIZE: &str = "max-size";
const MAX_FILES: &str = "max-file";
const ROTATION: [LogOption; 2] = [(MAX_SIZE, "10m"), (MAX_FILES, "3")];

type LogOption = (&'static str, &'static str);

/// The options that containers lack with the engine's present settings.
pub(super) type MissingLogOptions = BTreeMap<RequestedLogConfig, Vec<LogOption>>;

/// What a create request says about a log that may have no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestedLogConfig {
    names_driver: bool,
    has_max_files: bool,
}

fn has_option(config: Option<&HostConfigLogConfig>, name: &str) -> bool {
    config.and_then(|it| it.config.as_ref()).is_some_and(|it| it.contains_key(name))
}

impl RequestedLogConfig {
    /// Returns `None` if the request limits the log, or has another driver.
    fn of(body: &ContainerCreateBody) -> Option<Self> {
        let config = body.host_config.as_ref().and_then(|it| it.log_config.as_ref());
        let driver = config.and_then(|it| it.typ.as_deref());
        (driver.is_none_or(|it| it == JSON_FILE) && !has_option(config, MAX_SIZE)).then(|| Self {
            names_driver: driver.is_some(),
            has_max_files: has_option(config, MAX_FILES),
        })
    }
}

fn with_options(mut body: ContainerCreateBody, options: &[LogOption]) -> ContainerCreateBody {
    for (name, value) in options {
        let config = body.host_config.get_or_insert_default().log_config.get_or_insert_default();
        config.typ = Some(JSON_FILE.to_owned());
        config.config.get_or_insert_default().insert((*name).to_owned(), (*value).to_owned());
    }
    body
}

impl DockerRuntime {
    /// Creates a container whose log has a limit.
    pub(super) async fn create_with_log_rotation(
        &self,
        name: &str,
        mut body: ContainerCreateBody,
    ) -> Result<ContainerCreateResponse, Error> {
        if let Some(host) = &mut body.host_config {
            let version = self.client().await?.client_version();
            super::tmpfs_options::adapt(host, (version.major_version, version.minor_version));
        }
        let create = |body| {
            let options = query::CreateContainerOptionsBuilder::default().name(name).build();
            self.call(Act::Create, SLOW_REQUEST_TIMEOUT, |docker| async move {
                docker.create_container(Some(options), body).await
            })
        };
        let Some(request) = RequestedLogConfig::of(&body) else { return create(body).await };
        let cache = || self.missing_log_options.lock();
        let known = cache().get(&request).cloned();
        if let Some(options) = known {
            return create(with_options(body, &options)).await;
        }
        let created = create(body.clone()).await?;
        let options = self.missing_log_options(&created.id).await?;
        cache().insert(request, options.clone());
        if options.is_empty() {
            return Ok(created);
        }
        self.remove_one(created.id).await?;
        create(with_options(body, &options)).await
    }

    /// Returns the options that a container lacks for log rotation; none if its log has a limit.
    pub(super) async fn missing_log_options(&self, id: &str) -> Result<Vec<LogOption>, Error> {
        let config = self.inspect_raw(id).await?.host_config.and_then(|it| it.log_config);
        let config = config.as_ref();
        let is_unlimited = config.is_some_and(|it| it.typ.as_deref() == Some(JSON_FILE))
            && !has_option(config, MAX_SIZE);
        Ok(ROTATION.into_iter().filter(|it| is_unlimited && !has_option(config, it.0)).collect())
    }
}
