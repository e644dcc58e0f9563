//! `swarm login`: updates the registry credentials of all services whose images come from one registry.

use std::io::IsTerminal as _;

use anyhow::{Context as _, bail};
use clap::Args;
use serde_json::json;
use swarm_client::{ApiError, auth};
use swarm_domain::container::RegistryAuth;
use swarm_domain::container::registry::{display_name, registry_named};
use swarm_values::UsageError;

use crate::command_context::CommandContext;
use crate::os;

/// The maximum size of a password read from standard input, in bytes.
const MAX_PASSWORD_BYTES: usize = 64 << 10;

/// The arguments of `swarm login`, which updates the registry credentials that services use to pull images.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  docker login registry.example.com && swarm login registry.example.com
  swarm login --username ci --password-stdin registry.example.com < password.txt

All services with an image from the registry use the credentials for future pulls. Running tasks
are not restarted. Without --username, the credentials come from `docker login` or from the
credential helper in Docker's config.json.")]
pub(crate) struct LoginArgs {
    /// Registry server [default: Docker Hub]
    #[arg(value_name = "SERVER", default_value = "", hide_default_value = true)]
    server: String,
    /// Username
    #[arg(short, long, value_name = "NAME")]
    username: Option<String>,
    /// Take the password from stdin
    #[arg(long, requires = "username")]
    password_stdin: bool,
}

impl LoginArgs {
    /// Validates the credentials with the registry, and stores them for the services that use it.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        ctx.client.require_admin("login").await?;
        let registry = registry_named(&self.server);
        let name = display_name(registry);
        let credentials = match &self.username {
            Some(username) => {
                let password = self.password(ctx).await?;
                json!({"serveraddress": registry, "username": username, "password": password})
            }
            None => auth::credentials(registry).await?.with_context(|| {
                format!(
                    "no stored credentials for {name}: run `docker login {name}` first, or pass \
                     --username"
                )
            })?,
        };
        // The engine validates the credentials with the registry, as it does for `docker login`.
        if let Err(error) = ctx.client.check_registry_credentials(&credentials).await {
            let said = error.downcast_ref::<ApiError>().map(|refusal| refusal.message.clone());
            let said = said.unwrap_or_else(|| format!("{error:#}"));
            bail!("{name} rejected the credentials: {}; nothing was changed", said.trim());
        }
        let renewed = ctx.client.renew_registry_auth(&RegistryAuth::of(&credentials)).await?;
        if renewed.services.is_empty() && renewed.git_sources.is_empty() {
            let text = "no service uses an image from this registry; to send the credentials with a \
                 new service, use `swarm service create --with-registry-auth IMAGE`";
            return Ok(ctx.out.line(format_args!("{name}: {text}"))?);
        }
        for stack in renewed.git_sources {
            ctx.out.line(format_args!("{stack} (deployments from git)"))?;
        }
        for service in renewed.services {
            ctx.out.line(service)?;
        }
        Ok(ctx.out.note(format_args!("These now use the new credentials for {name}"))?)
    }

    async fn password(&self, ctx: &mut CommandContext) -> anyhow::Result<String> {
        let text = if self.password_stdin || !std::io::stdin().is_terminal() {
            let bytes =
                os::read_input("-", MAX_PASSWORD_BYTES).context("cannot read the password")?;
            String::from_utf8(bytes).context("the password is not valid UTF-8")?
        } else {
            ctx.out.text("Password: ")?;
            let typed = os::secret_line().await;
            ctx.out.line("")?;
            typed.context("cannot read the password")?
        };
        let password = text.trim_end_matches(['\r', '\n']);
        if password.is_empty() {
            bail!(UsageError("the password is empty".to_owned()));
        }
        Ok(password.to_owned())
    }
}
