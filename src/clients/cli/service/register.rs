//! `swarm service register` and `deregister`: external services, which run outside the swarm.

use anyhow::bail;
use clap::Args;
use swarm_domain::Nanos;
use swarm_domain::container::Healthcheck;
use swarm_domain::service::instance::Registration;
use swarm_domain::text::duration;
use swarm_values::{UsageError, env};

use crate::command_context::CommandContext;

/// The arguments of `swarm service register`, which registers an instance of a service that runs outside the swarm.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service register db --address 192.0.2.5:5432 --health-tcp
  swarm service register db --address 192.0.2.6:5432 --health-tcp      add a second instance
  swarm service register api --address 192.0.2.7:80 --version 1.4 --health-http /healthz
  swarm service register job --address 192.0.2.8:90 --ttl 30s          expires unless renewed
  swarm service ps db                                                  show instance health")]
pub(crate) struct RegisterExternalServiceArgs {
    /// Service name, which tasks resolve through DNS
    name: String,
    /// Address of the instance, which must be reachable from all nodes
    #[arg(long, value_name = "HOST:PORT")]
    address: String,
    /// Version that the instance runs
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
    /// Service labels
    #[arg(short, long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Networks on which the service can be resolved (default: the swarm's default network)
    #[arg(long = "network", value_name = "NETWORK")]
    networks: Vec<String>,
    /// HTTP health check: healthy if this path returns a status from 200 to 399
    #[arg(long, value_name = "PATH", group = "check")]
    health_http: Option<String>,
    /// TCP health check: healthy if the instance accepts connections
    #[arg(long, group = "check")]
    health_tcp: bool,
    /// Command health check: healthy if the command exits with 0. It runs on the leader, with SERVICE_ADDRESS and
    /// SERVICE_PORT set
    #[arg(long, value_name = "COMMAND", group = "check")]
    health_cmd: Option<String>,
    /// Time between health checks (default 5s)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended, requires = "check")]
    health_interval: Option<Nanos>,
    /// Timeout of a health check (default 3s)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended, requires = "check")]
    health_timeout: Option<Nanos>,
    /// Consecutive failures needed to report unhealthy (default 2)
    #[arg(long, value_name = "COUNT", requires = "check")]
    health_retries: Option<u32>,
    /// Deregister the instance unless it is registered again within this time
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    ttl: Option<Nanos>,
}

impl RegisterExternalServiceArgs {
    /// Registers an instance of a service, or renews its registration.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let name = self.name.clone();
        let registration = self.registration();
        if let Err(wrong) = registration.read() {
            bail!(UsageError(wrong.to_string()));
        }
        let made = ctx.client.register_instance(&registration).await?;
        ctx.out.line(made.id)?;
        Ok(ctx.out.note(format_args!("Registered an instance of service {name}"))?)
    }

    fn registration(self) -> Registration {
        let words = |kind: &str, text: String| vec![kind.to_owned(), text];
        let http = self.health_http.map(|path| words("HTTP", path));
        let command = self.health_cmd.map(|command| words("CMD-SHELL", command));
        let tcp = self.health_tcp.then(|| vec!["TCP".to_owned()]);
        let healthcheck = http.or(command).or(tcp).map(|test| Healthcheck {
            test,
            interval: self.health_interval,
            timeout: self.health_timeout,
            retries: self.health_retries.map(i64::from),
            ..Healthcheck::default()
        });
        Registration {
            name: self.name,
            address: self.address,
            version: self.version.unwrap_or_default(),
            labels: env::pairs(&self.labels),
            networks: self.networks,
            healthcheck,
            ttl: self.ttl,
            ..Registration::default()
        }
    }
}

/// The arguments of `swarm service deregister`, which removes the registration of an external service or of one of its
/// instances.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service deregister db
  swarm service deregister db --address 192.0.2.6:5432   remove only this instance")]
pub(crate) struct DeregisterExternalServiceArgs {
    /// Service name or ID
    service: String,
    /// Only deregister the instance with this address
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
}

impl DeregisterExternalServiceArgs {
    /// Removes the registration of a service, or of one of its instances.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let name = &self.service;
        let service = ctx.client.inspect_service(name).await?;
        if service.instances.is_empty() {
            bail!("{name} is not an external service: remove it with `swarm service rm {name}`");
        }
        ctx.client.deregister_instances(&service.id, self.address.as_deref()).await?;
        Ok(ctx.out.changed(
            name,
            format_args!("Deregistered {}", self.address.as_deref().unwrap_or(name)),
        )?)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct RegisterCli {
        #[command(flatten)]
        register: RegisterExternalServiceArgs,
    }

    #[test]
    fn flags_are_converted_to_a_registration() {
        let read = |line: &str| RegisterCli::try_parse_from(line.split(' '));
        let line =
            "x db --address 192.0.2.5:80 --version 2 --label a=b --health-http /up --ttl 30s";
        let registration =
            serde_json::to_value(read(line).unwrap().register.registration()).unwrap();
        let wanted = serde_json::json!({
            "Name": "db", "Address": "192.0.2.5:80", "Version": "2", "Labels": {"a": "b"},
            "Healthcheck": {"Test": ["HTTP", "/up"]}, "TTL": 30_000_000_000_u64,
        });
        assert_eq!(registration, wanted);
        assert!(read("x db --address a --health-tcp --health-cmd true").is_err(), "one check");
        assert!(read("x db --address a --health-interval 5s").is_err(), "no check");
    }
}
