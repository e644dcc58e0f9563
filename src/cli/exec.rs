//! `swarm exec`, `attach` and `cp`: access to a task's container on any node. The commands run the stock `docker` client,
//! which handles the terminal; the daemon proxies its requests to the task's node.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::bail;
use clap::{Args, Subcommand};

use super::shell::Shell;
use crate::client::address::{Address, DEFAULT_SOCKET};
use crate::client::docker_config::TCP_SCHEME;

/// The `exec`, `attach` and `cp` commands, which operate on a task's container.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ContainerCommand {
    /// Execute a command in a task's container, on any node
    #[command(after_help = "Examples:
  swarm exec -it web.2 sh
  swarm exec db.1 pg_dumpall -U postgres >all.sql

Accepts the same options as `docker exec`.")]
    Exec(DockerPassthroughArgs),
    /// Attach to the standard streams of a task's container, on any node
    #[command(after_help = "Examples:
  swarm attach --no-stdin web.2

Accepts the same options as `docker attach`.")]
    Attach(DockerPassthroughArgs),
    /// Copy files to or from a task's container, on any node
    #[command(after_help = "Examples:
  swarm cp web.2:/etc/nginx/nginx.conf .
  swarm cp site/index.html web.2:/usr/share/nginx/html/

Accepts the same options as `docker cp`.")]
    Cp(DockerPassthroughArgs),
}

/// The arguments after the command name, which are passed to `docker` unchanged.
#[derive(Args, Clone, Debug)]
pub(crate) struct DockerPassthroughArgs {
    /// Arguments of the Docker command of the same name; specify a container as SERVICE.SLOT, such as web.2
    #[arg(
        value_name = "ARGS",
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    words: Vec<OsString>,
}

impl ContainerCommand {
    /// Replaces this process with the `docker` client.
    pub(crate) async fn run(self, shell: &Shell) -> anyhow::Result<()> {
        let (command, DockerPassthroughArgs { words }) = match self {
            Self::Exec(words) => ("exec", words),
            Self::Attach(words) => ("attach", words),
            Self::Cp(words) => ("cp", words),
        };
        let address = shell.client.address();
        let mut host = address.to_string();
        let names_socket = host.matches('/').count() > 2;
        if matches!(address, Address::Ssh(_)) && !names_socket {
            host.push_str(DEFAULT_SOCKET);
        }
        let mut docker = Command::new("docker");
        if let Address::Tls(endpoint) = address {
            // Docker's client takes one address. This request finds a manager that works.
            shell.client.server_version().await?;
            host = format!("{TCP_SCHEME}{}", endpoint.current_manager());
            docker.env("DOCKER_TLS_VERIFY", "1").env("DOCKER_CERT_PATH", &endpoint.directory);
            if let Some(authorization) = &endpoint.authorization {
                docker.env("DOCKER_CUSTOM_HEADERS", format!("Authorization={authorization}"));
            }
        }
        // `DOCKER_CONTEXT` could select a different daemon.
        let error =
            docker.env_remove("DOCKER_CONTEXT").arg("-H").arg(host).arg(command).args(words).exec();
        if error.kind() == std::io::ErrorKind::NotFound {
            bail!(
                "`swarm {command}` needs the docker client: apt-get install docker.io, or docker-ce-cli"
            );
        }
        Err(error.into())
    }
}
