//! This node's own credentials for image registries: those of root's `docker login`, or of the credential helper that
//! root's Docker config names. A helper refreshes credentials by itself, whereas a password in a service's spec
//! eventually expires.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use swarm_domain::container::RegistryAuth;
use swarm_domain::container::registry::{CredentialHelperOutput, DockerConfig, registry_of};
use swarm_env::{Env, ProgramError, SubprocessLimits, run_program};
use tokio::process::Command;

/// Timeout for a credential helper: some call a cloud service.
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);
/// Root's home directory, which is needed because systemd does not set `HOME` for services.
const ROOT_HOME: &str = "/root";

pub(super) fn config_path() -> PathBuf {
    let folder = std::env::var_os("DOCKER_CONFIG").filter(|it| !it.is_empty());
    folder.map_or_else(|| Path::new(ROOT_HOME).join(".docker"), PathBuf::from).join("config.json")
}

/// This node's credentials for the registry of an image; `None` if there are none.
pub(super) async fn for_image(env: &Env, config: &Path, image: &str) -> Option<RegistryAuth> {
    let text = tokio::fs::read_to_string(config).await.ok()?;
    let registry = registry_of(image);
    let found = match DockerConfig::parse(&text) {
        Ok(config) => match config.helper(registry) {
            Some(helper) => run_helper(env, &helper, registry).await,
            None => config.stored(registry).map_err(|error| error.to_string()),
        },
        Err(error) => Err(error.to_string()),
    };
    match found {
        Ok(found) => found.map(|found| RegistryAuth::of(&found)),
        Err(error) => {
            tracing::warn!(%error, registry, "cannot use this node's credentials for a registry");
            None
        }
    }
}

async fn run_helper(
    env: &Env,
    helper: &str,
    registry: &str,
) -> Result<Option<serde_json::Value>, String> {
    let mut command = Command::new(helper);
    command.arg("get").stdout(Stdio::piped()).stderr(Stdio::piped());
    if std::env::var_os("HOME").is_none() {
        command.env("HOME", ROOT_HOME);
    }
    let limits = SubprocessLimits {
        timeout: HELPER_TIMEOUT,
        max_output_bytes: None,
        kills_process_group: false,
    };
    let Output { status, stdout, stderr } =
        run_program(env, &mut command, Some(registry.as_bytes()), limits).await.map_err(
            |error| match error {
                ProgramError::Io(error) => format!("cannot run {helper}: {error}"),
                ProgramError::TimedOut(timeout) => {
                    format!("{helper} did not respond within {} s", timeout.as_secs())
                }
            },
        )?;
    let answer =
        CredentialHelperOutput { is_success: status.success(), output: &stdout, stderr: &stderr };
    answer.credentials(helper, registry).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn node_uses_docker_login_of_root() {
        let (dir, env) = (tempfile::tempdir().unwrap(), Env::system());
        let config = dir.path().join("config.json");
        assert_eq!(for_image(&env, &config, "r.io/app:1").await, None);
        std::fs::write(&config, r#"{"auths": {"r.io": {"auth": "bWU6cHc="}}}"#).unwrap();
        let found = for_image(&env, &config, "r.io/app:1").await.unwrap();
        assert_eq!(found.registry().as_deref(), Some("r.io"));
        assert_eq!(for_image(&env, &config, "other.io/app:1").await, None);
        // A helper that is not installed is no reason to fail: the image may be public.
        std::fs::write(&config, r#"{"credHelpers": {"r.io": "that-is-nowhere"}}"#).unwrap();
        assert_eq!(for_image(&env, &config, "r.io/app:1").await, None);
    }
}
