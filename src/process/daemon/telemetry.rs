//! The log on standard error, and the handling of panics.

use std::io::IsTerminal as _;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// The default log levels of dependencies. They are restrictive because most of their log lines matter only when
/// something is wrong.
const DEPENDENCY_LOG_FILTER: &str = "openraft=error,sled=warn,h2=warn,hyper=warn,tonic=warn,tower=warn,rustls=warn,\
                     hickory_server=error,hickory_proto=error,hickory_net=error,netlink_proto=error,netlink_packet_route=error,bollard=warn";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogFormat {
    Text,
    /// One JSON object per line, for programs.
    Json,
}

/// Installs the global `tracing` subscriber. Directives in `filter` override the default log levels of dependencies.
pub(super) fn install(filter: &str, format: LogFormat) -> anyhow::Result<()> {
    let filter = env_filter(filter)
        .map_err(|error| anyhow::anyhow!("invalid log filter {filter:?}: {error}"))?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // A failed write (a full disk, for example) would be reported on standard error, too, and
        // so end the process.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal());
    let installed = match format {
        LogFormat::Text => builder.with_target(false).try_init(),
        LogFormat::Json => builder.json().try_init(),
    };
    installed.map_err(|error| anyhow::anyhow!("cannot set up logging: {error}"))
}

/// Parses a log filter, in which `swarm::raft` names the member `swarm_raft`. Targets match by prefix, so `swarm` names all.
fn env_filter(filter: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::try_new(format!("{DEPENDENCY_LOG_FILTER},{filter}").replace(",swarm::", ",swarm_"))
}

/// Makes a panic abort the process: a partly working manager is worse than none, and the supervisor restarts it. The only
/// exception is a panic of the Raft log's database on damaged files.
pub(super) fn crash_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // A panic over a damaged Raft log becomes an error that says what to do.
        swarm_raft::storage::sled_log::outlive_probe(panic);
        tracing::error!(%panic, "the daemon panicked and is aborting; this is a bug");
        print(panic);
        std::process::abort();
    }));
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn a_filter_names_members_below_swarm() {
        let enabled = |filter: &str| {
            let subscriber = tracing_subscriber::registry().with(env_filter(filter).unwrap());
            tracing::subscriber::with_default(subscriber, || {
                [
                    tracing::enabled!(target: "swarm_raft::log", Level::DEBUG),
                    tracing::enabled!(target: "swarm_agent::runner", Level::DEBUG),
                ]
            })
        };
        assert_eq!(enabled("info"), [false, false]);
        assert_eq!(enabled("info,swarm::raft=debug"), [true, false]);
        assert_eq!(enabled("swarm::agent::runner=debug"), [false, true]);
        assert_eq!(enabled("info,swarm=debug"), [true, true]);
    }
}
