//! The `swarm` binary: a command of the command line, or the daemon of a node.

use std::process::ExitCode;

use swarm_cli::ProgramMode;

#[cfg(feature = "daemon")]
fn main() -> ExitCode {
    match swarm_cli::parse(std::env::args_os().collect()) {
        Ok(ProgramMode::Command(command)) => ExitCode::from(swarm_cli::run(*command)),
        Ok(ProgramMode::Daemon(arguments)) => swarm_daemon::main(arguments),
        Ok(ProgramMode::ReverseProxy) => swarm_reverse_proxy::server::run(),
        Ok(ProgramMode::DnsFallback) => swarm_node::run_dns_fallback(),
        Ok(ProgramMode::StackJob) => swarm_stack_job::run(),
        Ok(ProgramMode::Tunnel) => swarm_overlay::run_tunnel(),
        Ok(ProgramMode::TunnelRelay) => swarm_overlay::run_relay(),
        Ok(ProgramMode::PortProxy) => swarm_overlay::run_port_proxy(),
        Ok(ProgramMode::PauseWatchdog(arguments)) => {
            swarm_runtime::docker::pause_watchdog::run(arguments)
        }
        Ok(ProgramMode::LeaseWatchdog([socket, record])) => {
            swarm_node::run_lease_watchdog(socket.as_ref(), record.as_ref())
        }
        Ok(ProgramMode::PortCheck) => swarm_overlay::checks::port_check::run(),
        Ok(ProgramMode::Relay(socket)) => swarm_node::relay(&socket),
        Ok(ProgramMode::Verify(verify)) => {
            let verified = verify
                .input()
                .and_then(|(file, passphrase)| {
                    swarm_node::verify_backup(&file, passphrase.as_deref())
                })
                .and_then(|result| verify.output(&result));
            ExitCode::from(swarm_cli::report(verified))
        }
        Ok(ProgramMode::Describe(description)) => ExitCode::from(swarm_cli::report(
            description.text(Some(swarm_daemon::DaemonArgs::command())),
        )),
        Err(usage) => usage.exit(),
    }
}

#[cfg(not(feature = "daemon"))]
fn main() -> ExitCode {
    ExitCode::from(match swarm_cli::parse(std::env::args_os().collect()) {
        Ok(ProgramMode::Command(command)) => swarm_cli::run(*command),
        Ok(ProgramMode::Describe(description)) => swarm_cli::report(description.text(None)),
        Ok(_) => swarm_cli::report(Err(anyhow::anyhow!(
            "this command needs the daemon, and this build of swarm has only the command line: \
             run the command on a node"
        ))),
        Err(usage) => usage.exit(),
    })
}
