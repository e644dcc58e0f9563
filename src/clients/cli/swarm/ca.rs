//! `swarm ca`: displays and rotates the root CA certificate.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use swarm_client::filters::FilterArgs;
use swarm_client::reply;
use swarm_domain::Nanos;
use swarm_values::{UsageError, number};

use super::admin;
use crate::command_context::{CommandContext, OutputStreams};
use crate::os::{self, StdoutKind};
use crate::text::report::ReportArgs;
use crate::text::units;

/// The interval at which the progress of a root CA rotation is polled, as in Docker's client.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of consecutive failed polls of a root CA rotation's progress that the command tolerates.
const MAX_CONSECUTIVE_FAILURES: u32 = 20;
/// How long the command waits while only nodes that are down are pending.
const DOWN_NODE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of pending nodes that the progress display lists by name.
const MAX_LISTED_NODES: usize = 5;
/// The width of a progress bar in characters.
const BAR_WIDTH: usize = 50;

/// The arguments of `swarm ca`, which displays or rotates the swarm's root CA certificate.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm ca > root.pem      print the root certificate (old and new during a rotation)
  swarm ca --rotate        create a new root; all node certificates and join tokens change
  swarm ca --rotate -d     rotate without waiting

A node that is down blocks the rotation until it returns or is removed with `swarm node rm`. A
pending rotation does not block anything else.")]
pub(crate) struct CaArgs {
    /// Rotate the swarm CA
    #[arg(long)]
    rotate: bool,
    /// Validity period for node certificates (ns|us|ms|s|m|h)
    #[arg(long, value_name = "DURATION", value_parser = number::duration)]
    cert_expiry: Option<Nanos>,
    /// Exit immediately instead of waiting for the root rotation to converge
    #[arg(short, long)]
    detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Path to a custom root CA certificate (not supported)
    #[arg(long, value_name = "PEM_FILE", hide = true)]
    ca_cert: Option<String>,
    /// Path to the key of a custom root CA certificate (not supported)
    #[arg(long, value_name = "PEM_FILE", hide = true)]
    ca_key: Option<String>,
    /// Specification of an external CA (not supported)
    #[arg(long, value_name = "SPEC", hide = true)]
    external_ca: Option<String>,
    #[command(flatten)]
    report: ReportArgs,
}

impl CaArgs {
    /// Prints the root certificate, after a rotation if one is requested.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let own = self.ca_cert.is_some() || self.ca_key.is_some() || self.external_ca.is_some();
        if own {
            let text = "custom root certificates and external CAs are not supported: omit --ca-cert, \
                 --ca-key and --external-ca to let the swarm generate its own root";
            bail!(UsageError(text.to_owned()));
        }
        if !self.rotate {
            if self.cert_expiry.is_some() {
                let text = "`--cert-expiry` flag requires the `--rotate` flag to update the CA; to \
                     change only the expiry, use `swarm update --cert-expiry DURATION`";
                bail!(UsageError(text.to_owned()));
            }
            return show(ctx, &self.report).await;
        }
        let cluster = ctx.client.inspect_swarm().await?;
        let mut spec = cluster.spec.clone();
        if let Some(expiry) = self.cert_expiry {
            spec.ca.node_cert_expiry = expiry;
        }
        let count = spec.ca.force_rotate() + 1;
        spec.ca.extra.insert("ForceRotate".to_owned(), count.into());
        admin::update(ctx, &cluster, &spec, None).await?;
        if self.detach {
            return Ok(());
        }
        let screen = if self.quiet { None } else { Some(ctx.out.screen()) };
        if follow(ctx, screen).await? { show(ctx, &self.report).await } else { Ok(()) }
    }
}

async fn show(ctx: &mut CommandContext, report: &ReportArgs) -> anyhow::Result<()> {
    let cluster = ctx.client.inspect_swarm().await?;
    if cluster.tls_info.trust_root.is_empty() {
        bail!("no CA information available");
    }
    let root = &cluster.tls_info.trust_root;
    let fields = serde_json::json!({"TrustRoot": root, "RootRotationInProgress": cluster.root_rotation_in_progress});
    report.print(&mut ctx.out, &fields, || format!("{}\n", root.trim_end()))
}

/// Shows the progress of a root CA rotation until it finishes. Returns `false` if the user pressed Ctrl-C.
async fn follow(ctx: &mut CommandContext, screen: Option<StdoutKind>) -> anyhow::Result<bool> {
    let mut display = CaRotationDisplay { screen, drawn: 0, printed: BTreeMap::new() };
    let (mut failures, mut last_chance) = (0, os::MonotonicInstant::now());
    // One signal listener serves the whole loop, since a Ctrl-C between two listeners would be lost.
    let mut interrupted = std::pin::pin!(os::interrupted());
    loop {
        let progress = tokio::select! {
            biased;
            () = &mut interrupted => {
                ctx.out.note("Operation continuing in background.")?;
                ctx.out.note("Use `swarm node ls` to see which nodes are pending.")?;
                return Ok(false);
            }
            progress = poll_progress(ctx) => progress,
        };
        match progress {
            Ok(progress) => {
                failures = 0;
                display.draw(&mut ctx.out, &progress)?;
                if progress.is_done() {
                    return Ok(true);
                }
                if !progress.waits_only_for_down_nodes {
                    last_chance = os::MonotonicInstant::now();
                } else if last_chance.elapsed() >= DOWN_NODE_TIMEOUT {
                    bail!(
                        "the rotation waits for nodes that are down: start them, or remove them with \
                         `swarm node rm --force NODE` (a manager: `swarm node replace NODE`); it then continues by itself"
                    );
                }
            }
            // The cluster may lose its leader temporarily. The rotation then resumes, so polling continues.
            Err(error) if failures >= MAX_CONSECUTIVE_FAILURES => return Err(error),
            Err(_) => failures += 1,
        }
    }
}

async fn poll_progress(ctx: &CommandContext) -> anyhow::Result<CaRotationProgress> {
    os::sleep(POLL_INTERVAL).await;
    let cluster = ctx.client.inspect_swarm().await?;
    let nodes = ctx.client.list_nodes(&FilterArgs::default()).await?;
    Ok(CaRotationProgress::of(&cluster, &nodes))
}

/// The progress of a root CA rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct CaRotationProgress {
    digest: String,
    in_progress: bool,
    nodes: usize,
    certificates: usize,
    roots: usize,
    /// The nodes that have not finished the root CA rotation, each with its node state unless that is `ready`.
    pending_nodes: Vec<String>,
    /// Whether nodes that are down are the only ones that keep the rotation from its next phase.
    waits_only_for_down_nodes: bool,
}

impl CaRotationProgress {
    /// Counts the nodes that have completed each phase of a root CA rotation, as Docker does. A node's certificate counts
    /// as rotated if the new CA issued it. Nodes that trust the new root are counted only after all node certificates
    /// have been replaced.
    fn of(cluster: &reply::ApiCluster, nodes: &[reply::ApiNode]) -> Self {
        let wanted = &cluster.tls_info;
        let signed = |node: &reply::ApiNode| {
            let info = &node.description.tls_info;
            info.cert_issuer_public_key == wanted.cert_issuer_public_key
                && info.cert_issuer_subject == wanted.cert_issuer_subject
        };
        let trusts = |node: &reply::ApiNode| {
            signed(node) && node.description.tls_info.trust_root == wanted.trust_root
        };
        let in_progress = cluster.root_rotation_in_progress;
        let certificates = nodes.iter().filter(|node| signed(node)).count();
        let roots = if in_progress { 0 } else { nodes.iter().filter(|node| trusts(node)).count() };
        let behind = nodes.iter().filter(|node| !trusts(node)).map(|node| {
            let name = &node.description.machine.hostname;
            let name = if name.is_empty() { &node.id } else { name };
            if node.status.state == "ready" {
                name.clone()
            } else {
                format!("{name} ({})", node.status.state)
            }
        });
        let mut awaited = nodes
            .iter()
            .filter(|it| if in_progress { !signed(it) } else { !trusts(it) })
            .peekable();
        Self {
            waits_only_for_down_nodes: awaited.peek().is_some()
                && awaited.all(|it| it.status.state == "down"),
            digest: cluster.desired_root_digest.clone(),
            in_progress,
            nodes: nodes.len(),
            certificates,
            roots,
            pending_nodes: behind.collect(),
        }
    }

    fn is_done(&self) -> bool {
        !self.in_progress && (self.certificates, self.roots) == (self.nodes, self.nodes)
    }

    /// Returns the lines of the CA rotation's progress display, each with a key that identifies it between polls. They
    /// have progress bars if the terminal is wide enough.
    fn lines(&self, columns: usize) -> Vec<(&'static str, String)> {
        let mut lines = Vec::new();
        if !self.digest.is_empty() {
            lines.push(("digest", format!("desired root digest: {}", self.digest)));
        }
        let line = |what: &str, done: usize| {
            let room = columns > BAR_WIDTH + 45;
            let bar = if room { bar(done, self.nodes) } else { String::new() };
            format!("  rotated {what} certificates: {bar}{done}/{} nodes", self.nodes)
        };
        lines.push(("certificates", line("TLS", self.certificates)));
        lines.push(("roots", line("CA", self.roots).replacen(": ", ":  ", 1)));
        if !self.pending_nodes.is_empty() {
            let named = self
                .pending_nodes
                .iter()
                .take(MAX_LISTED_NODES)
                .cloned()
                .collect::<Vec<_>>()
                .join(", ");
            let more = self.pending_nodes.len().saturating_sub(MAX_LISTED_NODES);
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            lines.push(("behind", format!("  waiting for: {named}{more}")));
        }
        lines
    }
}

fn bar(done: usize, all: usize) -> String {
    let filled = BAR_WIDTH * done / all.max(1);
    let arrow = if filled == BAR_WIDTH {
        "=".repeat(BAR_WIDTH)
    } else {
        format!("{}>", "=".repeat(filled))
    };
    format!("[{arrow:<BAR_WIDTH$}] ")
}

/// The progress display of a root CA rotation. On a terminal the lines are redrawn; otherwise a line is printed when it
/// changes.
struct CaRotationDisplay {
    screen: Option<StdoutKind>,
    drawn: usize,
    printed: BTreeMap<&'static str, String>,
}

impl CaRotationDisplay {
    fn draw(
        &mut self,
        out: &mut OutputStreams,
        progress: &CaRotationProgress,
    ) -> std::io::Result<()> {
        match self.screen {
            None => Ok(()),
            Some(StdoutKind::Plain) => {
                for (key, line) in progress.lines(0) {
                    if self.printed.get(key) != Some(&line) {
                        out.line(&line)?;
                        self.printed.insert(key, line);
                    }
                }
                Ok(())
            }
            Some(StdoutKind::Terminal(columns)) => {
                let up =
                    if self.drawn > 0 { format!("\x1b[{}A", self.drawn) } else { String::new() };
                let lines = progress.lines(columns);
                self.drawn = lines.len();
                let lines = lines.iter().map(|(_, line)| {
                    format!("\r\x1b[2K{}\n", units::ellipsis(line, columns.saturating_sub(1)))
                });
                out.text(format_args!("{up}{}\x1b[J", lines.collect::<String>()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cluster(root: &str, issuer: &str, digest: &str) -> reply::ApiCluster {
        serde_json::from_value(json!({
            "TLSInfo": {"TrustRoot": root, "CertIssuerSubject": "s", "CertIssuerPublicKey": issuer},
            "RootRotationInProgress": !digest.is_empty(), "DesiredRootDigest": digest,
        }))
        .unwrap()
    }

    fn node(name: &str, state: &str, root: &str, issuer: &str) -> reply::ApiNode {
        let info =
            json!({"TrustRoot": root, "CertIssuerSubject": "s", "CertIssuerPublicKey": issuer});
        serde_json::from_value(json!({
            "ID": name, "Description": {"Hostname": name, "TLSInfo": info},
            "Status": {"State": state},
        }))
        .unwrap()
    }

    #[test]
    fn progress_lists_pending_nodes() {
        let nodes = [node("n1", "ready", "old+next", "next"), node("n2", "down", "old", "old")];
        let progress = CaRotationProgress::of(&cluster("old+next", "next", "sha256:ab"), &nodes);
        assert!(!progress.is_done() && progress.waits_only_for_down_nodes);
        let lines: Vec<String> = progress.lines(0).into_iter().map(|(_, line)| line).collect();
        assert_eq!(
            lines,
            [
                "desired root digest: sha256:ab",
                "  rotated TLS certificates: 1/2 nodes",
                "  rotated CA certificates:  0/2 nodes",
                "  waiting for: n2 (down)",
            ]
        );
    }

    #[test]
    fn rotation_is_done_when_all_nodes_trust_only_the_new_root() {
        let switched = cluster("next", "next", "");
        let nodes = [node("n1", "ready", "next", "next"), node("n2", "ready", "", "next")];
        let progress = CaRotationProgress::of(&switched, &nodes);
        assert_eq!((progress.certificates, progress.roots, progress.is_done()), (2, 1, false));
        let progress = CaRotationProgress::of(&switched, &nodes[..1]);
        assert!(progress.is_done() && progress.pending_nodes.is_empty());
        assert_eq!(progress.lines(0).len(), 2);
    }
}
