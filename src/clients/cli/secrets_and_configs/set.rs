//! `swarm secret set` and `swarm config set`.

use std::io::IsTerminal as _;

use anyhow::ensure;
use clap::Args;
use swarm_api_types::secrets_and_configs::SetValueRequest;
use swarm_client::awaited_version::AwaitedVersion;
use swarm_client::follow::AwaitedServiceChange;
use swarm_domain::Nanos;
use swarm_domain::secret::SecretOrConfigKind;
use swarm_domain::text::{base64, duration};

use super::read_value;
use crate::command_context::CommandContext;
use crate::os;
use crate::service::follow::{SubmitAndWaitFlags, wait_for_convergence};

#[derive(Args, Clone, Debug)]
pub(crate) struct SetValueArgs {
    /// Name of the secret or config; with --stack, as the stack's file has it
    name: String,
    /// File to read the value from (default: "-", standard input)
    #[arg(value_name = "FILE|-")]
    file: Option<String>,
    /// Stack that owns the value; it need not be deployed yet
    #[arg(long, value_name = "STACK")]
    stack: Option<String>,
    /// Use 64 random hexadecimal digits, which are not shown
    #[arg(long, conflicts_with = "file")]
    generate: bool,
    /// Exit immediately instead of waiting for the services to converge
    #[arg(short, long)]
    detach: bool,
    /// Maximum time to wait for each service, such as 10m (default: as long as it makes progress)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    timeout: Option<Nanos>,
}

impl SetValueArgs {
    pub(super) async fn run(
        self,
        kind: SecretOrConfigKind,
        ctx: &mut CommandContext,
    ) -> anyhow::Result<()> {
        let response = ctx.client.set_value(kind, &self.name, &self.request(kind)?).await?;
        let (word, name) = (kind.singular(), &response.name);
        let verb = if response.created { "Created" } else { "Updated" };
        ctx.out.line(format!("{verb} {word} {name}"))?;
        response.warnings.iter().try_for_each(|it| ctx.out.warn(it))?;
        for job in &response.jobs {
            ctx.out.note(format!("service {job} gets the value with its next run"))?;
        }
        if self.detach {
            return Ok(());
        }
        // Ctrl-C ends the wait for all services, not only for the current one.
        let failures = tokio::select! {
            biased;
            () = os::interrupted() => return Ok(ctx.out.note("Operation continuing in background.")?),
            failures = Box::pin(self.wait(ctx, &response.services)) => failures?,
        };
        ensure!(
            failures.is_empty(),
            "{}\n{word} {name} has the new value, and no rollback restores the old one: repeat the command, with \
             another value if this one is wrong",
            failures.join("\n")
        );
        Ok(())
    }

    fn request(&self, kind: SecretOrConfigKind) -> anyhow::Result<SetValueRequest> {
        ensure!(
            self.generate || self.file.is_some() || !std::io::stdin().is_terminal(),
            "the value is missing: give a file, `-` for standard input, or `--generate`"
        );
        let file = (!self.generate).then(|| self.file.as_deref().unwrap_or("-"));
        let data = file.map(|it| read_value(kind, it)).transpose()?.map(|it| base64::encode(&it));
        Ok(SetValueRequest { stack: self.stack.clone(), data, generate: self.generate })
    }

    /// Waits for the services, and returns why some have not converged.
    async fn wait(
        &self,
        ctx: &mut CommandContext,
        services: &[String],
    ) -> anyhow::Result<Vec<String>> {
        let (flags, mut failures) = (SubmitAndWaitFlags::with_timeout(self.timeout), Vec::new());
        let mut versions = Vec::new();
        for name in services {
            let mut version = AwaitedVersion::unchanged(&ctx.client.inspect_service(name).await?);
            version.change = AwaitedServiceChange::NewValue;
            versions.push(version);
        }
        for (name, version) in services.iter().zip(versions) {
            ctx.out.line(format!("Waiting for service {name}"))?;
            if let Err(error) = wait_for_convergence(ctx, version, &flags).await {
                failures.push(format!("{name}: {error:#}"));
            }
        }
        Ok(failures)
    }
}
