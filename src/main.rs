//! The `swarm` binary: a command of the command line, or the daemon of a node.

use std::process::ExitCode;

use swarm::cli::{self, ProgramMode};
#[cfg(feature = "daemon")]
use swarm::{daemon, node, overlay, reverse_proxy, stack_job};

#[cfg(feature = "daemon")]
fn main() -> ExitCode {
    match cli::parse(std::env::args_os().collect()) {
        Ok(ProgramMode::Command(command)) => ExitCode::from(cli::run(*command)),
        Ok(ProgramMode::Daemon(arguments)) => daemon::main(arguments),
        Ok(ProgramMode::ReverseProxy) => reverse_proxy::server::run(),
        Ok(ProgramMode::StackJob) => stack_job::run(cli::deploy_checkout, cli::run_stack_job),
        Ok(ProgramMode::Tunnel) => overlay::run_tunnel(),
        Ok(ProgramMode::TunnelRelay) => overlay::run_relay(),
        Ok(ProgramMode::PortProxy) => overlay::run_port_proxy(),
        Ok(ProgramMode::PortCheck) => overlay::port_check::run(),
        Ok(ProgramMode::Relay(socket)) => node::relay(&socket),
        Ok(ProgramMode::Verify(verify)) => {
            let verified = verify
                .input()
                .and_then(|(file, passphrase)| node::verify_backup(&file, passphrase.as_deref()))
                .and_then(|result| verify.output(&result));
            ExitCode::from(cli::report(verified))
        }
        Ok(ProgramMode::Describe(description)) => {
            ExitCode::from(cli::report(description.text(Some(daemon::DaemonArgs::command()))))
        }
        Err(usage) => usage.exit(),
    }
}

#[cfg(not(feature = "daemon"))]
fn main() -> ExitCode {
    ExitCode::from(match cli::parse(std::env::args_os().collect()) {
        Ok(ProgramMode::Command(command)) => cli::run(*command),
        Ok(ProgramMode::Describe(description)) => cli::report(description.text(None)),
        Ok(_) => cli::report(Err(anyhow::anyhow!(
            "this command needs the daemon, and this build of swarm has only the command line: \
             run the command on a node"
        ))),
        Err(usage) => usage.exit(),
    })
}
