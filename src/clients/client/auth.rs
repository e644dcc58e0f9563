//! The caller's credentials for an image registry, from Docker's config or from the credential helper that the config names
//! (`docker-credential-…`).

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;
use swarm_domain::ServiceSpec;
use swarm_domain::container::RegistryAuth;
use swarm_domain::container::registry::{self, CredentialHelperOutput, DockerConfig};
use swarm_values::local_path::HOME_VARIABLE;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::os;

/// The timeout of a credential helper, which may prompt the user to unlock a keychain.
const CREDENTIAL_HELPER_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the `X-Registry-Auth` header for an image, or `None` if the caller has no credentials.
pub(crate) async fn header(image: &str) -> anyhow::Result<Option<String>> {
    let found = credentials(registry::registry_of(image)).await?;
    Ok(found.map(|found| RegistryAuth::of(&found).expose().to_owned()))
}

/// Returns the `X-Registry-Auth` header for all images of a service.
pub async fn header_of_service(spec: &ServiceSpec) -> anyhow::Result<Option<String>> {
    let template = &spec.task_template;
    let registries: BTreeSet<&str> =
        template.containers().map(|it| registry::registry_of(&it.image)).collect();
    let mut found = Vec::new();
    for registry in registries {
        found.extend(credentials(registry).await?);
    }
    let all = RegistryAuth::of_all(&template.container_spec.image, found);
    Ok(all.map(|all| all.expose().to_owned()))
}

pub async fn credentials(registry: &str) -> anyhow::Result<Option<Value>> {
    let Some(path) = config_path() else { return Ok(None) };
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
    };
    let config =
        DockerConfig::parse(&text).with_context(|| format!("cannot read {}", path.display()))?;
    match config.helper(registry) {
        Some(helper) => run_credential_helper(Command::new(&helper), &helper, registry).await,
        None => Ok(config.stored(registry)?),
    }
}

/// Returns the path of Docker's configuration file. Without a home directory there is none: a relative path would let the
/// files of a deployment choose the credential helper.
fn config_path() -> Option<PathBuf> {
    let directory = |name| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let in_home = || Some(directory(HOME_VARIABLE)?.join(".docker"));
    Some(directory("DOCKER_CONFIG").or_else(in_home)?.join("config.json"))
}

/// Runs a Docker credential helper program, which reads a registry's name from standard input and writes the credentials
/// as JSON.
async fn run_credential_helper(
    mut command: Command,
    helper: &str,
    registry: &str,
) -> anyhow::Result<Option<Value>> {
    command.arg("get").kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let asked = async {
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            match stdin.write_all(registry.as_bytes()).await {
                // A helper may exit without reading its input; its output and exit status explain the error better.
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        child.wait_with_output().await
    };
    let Output { status, stdout, stderr } = os::timeout(CREDENTIAL_HELPER_TIMEOUT, asked)
        .await
        .with_context(|| {
            format!("{helper} did not respond within {} s", CREDENTIAL_HELPER_TIMEOUT.as_secs())
        })?
        .with_context(|| format!("cannot run {helper} to get the credentials for {registry}"))?;
    let response =
        CredentialHelperOutput { is_success: status.success(), output: &stdout, stderr: &stderr };
    Ok(response.credentials(helper, registry)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    async fn run_script_helper(script: &str) -> anyhow::Result<Option<Value>> {
        let mut command = Command::new("sh");
        command.args(["-c", script, "helper"]);
        run_credential_helper(command, "docker-credential-x", "r.io").await
    }

    #[tokio::test]
    async fn credential_helper_output_and_errors_are_returned() {
        let script = r#"[ "$1" = get ] && printf '{"ServerURL":"%s","Username":"me","Secret":"pw"}' "$(cat)""#;
        let auth = json!({"password": "pw", "serveraddress": "r.io", "username": "me"});
        assert_eq!(run_script_helper(script).await.unwrap(), Some(auth));
        let token = r#"echo '{"Username":"<token>","Secret":"t"}'"#;
        let auth = json!({"identitytoken": "t", "serveraddress": "r.io"});
        assert_eq!(run_script_helper(token).await.unwrap(), Some(auth));
        let none = "echo credentials not found in native keychain; exit 1";
        assert_eq!(run_script_helper(none).await.unwrap(), None);
        let error =
            run_script_helper("echo the keychain is locked; exit 1").await.unwrap_err().to_string();
        assert_eq!(error, "docker-credential-x has no credentials of r.io: the keychain is locked");
        let error = run_script_helper("echo no JSON").await.unwrap_err().to_string();
        assert!(error.contains("docker-credential-x"), "{error}");
    }
}
