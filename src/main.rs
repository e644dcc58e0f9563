//! The `swarm` binary: a command of the command line, or the daemon of a node.

use std::process::ExitCode;

use swarm::cli::{self, Invocation};
#[cfg(feature = "daemon")]
use swarm::{daemon, node, overlay, reverse_proxy};

#[cfg(feature = "daemon")]
fn main() -> ExitCode {
    match cli::parse(std::env::args_os().collect()) {
        Ok(Invocation::Command(command)) => ExitCode::from(cli::run(*command)),
        Ok(Invocation::Daemon(arguments)) => daemon::main(arguments),
        Ok(Invocation::ReverseProxy) => reverse_proxy::server::run(),
        Ok(Invocation::Tunnel) => overlay::run_tunnel(),
        Ok(Invocation::TunnelRelay) => overlay::run_relay(),
        Ok(Invocation::PortProxy) => overlay::run_port_proxy(),
        Ok(Invocation::Relay(socket)) => node::relay(&socket),
        Ok(Invocation::Verify(verify)) => {
            let verified = verify
                .input()
                .and_then(|(file, passphrase)| node::verify_backup(&file, passphrase.as_deref()));
            ExitCode::from(cli::report(verified))
        }
        Ok(Invocation::Describe(description)) => {
            ExitCode::from(cli::report(description.text(Some(daemon::DaemonArgs::command()))))
        }
        Err(usage) => usage.exit(),
    }
}

#[cfg(not(feature = "daemon"))]
fn main() -> ExitCode {
    ExitCode::from(match cli::parse(std::env::args_os().collect()) {
        Ok(Invocation::Command(command)) => cli::run(*command),
        Ok(Invocation::Describe(description)) => cli::report(description.text(None)),
        Ok(_) => cli::report(Err(anyhow::anyhow!(
            "this command needs the daemon, and this build of swarm has only the command line: \
             run the command on a node"
        ))),
        Err(usage) => usage.exit(),
    })
}
