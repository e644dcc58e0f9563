//! The overlay's rules in the iptables table `filter`. They accept the networks' traffic where the engine or a firewall drops by
//! default, and only after the administrator's rules have passed a client of a published port.
//!
//! ```text
//!   FORWARD  SWARM-OVERLAY ─▶ DOCKER-USER ─▶ SWARM-FORWARD ─▶ the engine's rules
//!            within a network  administrator  published ports
//!   INPUT    the overlay's interfaces ─▶ rules about particular clients ─▶ SWARM-INPUT ─▶ the firewall's default
//!                                                                          clients of the proxies
//! ```
//!
//! Traffic within a network comes before `DOCKER-USER`, because a rule that closes a published port would also match it.
//! Forbidden traffic is dropped earlier, by the overlay's own nftables table.

mod engine_rules;
mod plan;
mod table;

use swarm_env::Env;

pub(super) use self::engine_rules::{ENGINE_TABLE, EngineRules};
use self::plan::FirewallExceptions;
use self::table::FilterTable;
use super::Error;
use super::desired::DesiredNetworkState;
use super::program::{first_line, run};

/// How often the table is read and changed before a refusal counts. The engine may change it in between.
const MAX_ATTEMPTS: usize = 3;

/// The result of reconciling the rules.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IptablesReport {
    pub(super) changes: usize,
    /// Whether rules of the administrator may close published ports.
    pub(super) restricts_clients: bool,
}

/// Reconciles the rules for IPv4, and checks that the engine still has its own. Does nothing on a host without `iptables`.
pub(super) async fn reconcile_ipv4(
    env: &Env,
    desired: &DesiredNetworkState,
    engine: &mut EngineRules,
) -> Result<IptablesReport, Error> {
    let listing = call(env, "iptables", &["-S"], "").await?;
    engine.check(env, listing.as_deref().map(FilterTable::parse).as_ref()).await;
    let exceptions = FirewallExceptions {
        engine_had_chains: engine.are_expected(),
        ..FirewallExceptions::ipv4(desired)
    };
    reconcile(env, "iptables", listing, &exceptions).await
}

/// Reconciles the rules for IPv6. Does nothing on a host without `ip6tables`.
pub(super) async fn reconcile_ipv6(
    env: &Env,
    desired: &DesiredNetworkState,
) -> Result<IptablesReport, Error> {
    let listing = call(env, "ip6tables", &["-S"], "").await?;
    reconcile(env, "ip6tables", listing, &FirewallExceptions::ipv6(desired)).await
}

async fn reconcile(
    env: &Env,
    program: &str,
    mut listing: Option<String>,
    exceptions: &FirewallExceptions,
) -> Result<IptablesReport, Error> {
    let mut attempts = 1;
    loop {
        let Some(text) = listing else { return Ok(IptablesReport::default()) };
        let table = FilterTable::parse(&text);
        let commands = plan::commands(&table, exceptions);
        let report = IptablesReport {
            changes: commands.len(),
            restricts_clients: plan::restricts_clients(&table),
        };
        if commands.is_empty() {
            return Ok(report);
        }
        let transaction = format!("*filter\n{}\nCOMMIT\n", commands.join("\n"));
        match call(env, &format!("{program}-restore"), &["--noflush"], &transaction).await {
            Err(_) if attempts < MAX_ATTEMPTS => attempts += 1,
            restored => return restored.map(|_| report),
        }
        listing = call(env, program, &["-S"], "").await?;
    }
}

/// Runs a program of iptables, and returns its output; `None` if it is not installed.
async fn call(
    env: &Env,
    program: &str,
    arguments: &[&str],
    input: &str,
) -> Result<Option<String>, Error> {
    let arguments = [&["-w", "5"], arguments].concat();
    match run(env, program, &arguments, input).await {
        Ok(outcome) if outcome.success => Ok(Some(outcome.stdout)),
        Ok(outcome) => Err(Error::Iptables { reason: first_line(&outcome.stderr) }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::Iptables { reason: error.to_string() }),
    }
}

#[cfg(test)]
mod tests;
