//! The proxy's connection to the agent, which supplies routes, tasks and certificates.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use swarm_env::Clock;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use super::state::ProxyState;
use super::worker::CrossThreadProxyState;
use crate::protocol::{ProxyCommand, ProxyReport};

/// How often request metrics are reported to the agent.
const METRICS_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The size of the send buffer above which no more metrics and log lines are added to it, until the agent has read some.
const MAX_SEND_BUFFER_BYTES: usize = 1 << 20;
/// How long sending the last reports may take when the process exits.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct AgentConnection {
    pub(super) shared: Arc<CrossThreadProxyState>,
    pub(super) state: ProxyState,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) reports: mpsc::Receiver<ProxyReport>,
    /// Notified when a removed task has no more requests in flight.
    pub(super) released: Arc<Notify>,
    /// A start signal: this token is cancelled when the proxy may start accepting connections.
    pub(super) begin: CancellationToken,
    /// The IDs of the removed tasks that were last reported to the agent as still having requests in flight.
    pub(super) busy: Vec<String>,
}

impl AgentConnection {
    /// Applies the agent's commands and sends it reports until `closing` is cancelled. If the agent disconnects, the last
    /// configuration stays in effect.
    pub(super) async fn run(mut self, agent: UnixStream, closing: CancellationToken) {
        let (read, mut write) = agent.into_split();
        let mut commands = Some(BufReader::new(read).lines());
        // Reports that are not sent yet. Commands are still applied meanwhile, because the agent may read only after its
        // last write.
        let mut send_buffer = BytesMut::new();
        let mut unhealthy = BTreeSet::new();
        let mut next_usage = self.clock.sleep(METRICS_REPORT_INTERVAL);
        loop {
            let has_room = send_buffer.len() < MAX_SEND_BUFFER_BYTES;
            let outgoing = tokio::select! {
                biased;
                command = next_command(&mut commands) => match command {
                    Some(command) => self.apply_command(&command),
                    None => {
                        commands = None;
                        continue;
                    }
                },
                () = self.released.notified() => self.report_busy_tasks(),
                written = write.write_buf(&mut send_buffer), if !send_buffer.is_empty() => {
                    if written.is_err() {
                        send_buffer.clear();
                    }
                    continue;
                }
                () = &mut next_usage, if has_room => {
                    next_usage = self.clock.sleep(METRICS_REPORT_INTERVAL);
                    let mut reports = self.report_metrics();
                    reports.extend(self.report_unhealthy_tasks(&mut unhealthy));
                    reports
                }
                Some(report) = self.reports.recv(), if has_room => vec![report],
                () = closing.cancelled() => break,
            };
            outgoing.iter().for_each(|report| enqueue_report(&mut send_buffer, report));
        }
        self.report_metrics().iter().for_each(|report| enqueue_report(&mut send_buffer, report));
        // The agent may be gone, or too slow to wait for.
        self.clock.timeout(FINAL_FLUSH_TIMEOUT, write.write_all_buf(&mut send_buffer)).await.ok();
    }

    fn apply_command(&mut self, command: &str) -> Vec<ProxyReport> {
        let now = self.clock.instant();
        let errors = match serde_json::from_str(command) {
            Ok(ProxyCommand::Routes(table)) => self.state.set_routes(&table, now),
            Ok(ProxyCommand::Tasks { service, tasks }) => {
                self.state.set_tasks(&service, tasks, now);
                Vec::new()
            }
            Ok(ProxyCommand::ServicePorts(ports)) => {
                self.state.set_service_ports(&ports, now);
                Vec::new()
            }
            Ok(ProxyCommand::Certificates(certificates)) => {
                self.shared.certificates.set(&certificates)
            }
            Ok(ProxyCommand::CertificatesPending(are_pending)) => {
                self.shared.certificates.set_pending(are_pending);
                Vec::new()
            }
            Ok(ProxyCommand::Challenges(challenges)) => {
                self.state.set_challenges(challenges);
                Vec::new()
            }
            Ok(ProxyCommand::Pages(pages)) => {
                self.state.set_pages(pages);
                Vec::new()
            }
            Ok(ProxyCommand::Settings(settings)) => self.state.set_settings(&settings),
            Ok(ProxyCommand::DashboardSocket(address)) => {
                self.state.set_dashboard_socket(&address);
                Vec::new()
            }
            Ok(ProxyCommand::Begin) => {
                self.begin.cancel();
                return vec![ProxyReport::Ready];
            }
            Ok(ProxyCommand::Reach(number)) => return vec![ProxyReport::Reached(number)],
            Err(error) => vec![format!("cannot parse a command from the agent: {error}")],
        };
        self.shared.snapshot.store(Arc::new(self.state.snapshot()));
        self.shared.changed.send_replace(());
        errors.into_iter().map(ProxyReport::Problem).chain(self.report_busy_tasks()).collect()
    }

    /// Reports the removed tasks that still have requests in flight and so must not be stopped yet. Returns no report if
    /// the list is unchanged.
    fn report_busy_tasks(&mut self) -> Vec<ProxyReport> {
        let busy = self.state.drain_removed();
        if busy == self.busy {
            return Vec::new();
        }
        self.busy.clone_from(&busy);
        vec![ProxyReport::Busy(busy)]
    }

    /// Reports to the agent the tasks in backend pools that have no healthy task, if the list has changed since the last
    /// report.
    fn report_unhealthy_tasks(&self, reported: &mut BTreeSet<String>) -> Option<ProxyReport> {
        let tasks = self.state.tasks_of_unhealthy_pools();
        (tasks != *reported).then(|| {
            reported.clone_from(&tasks);
            ProxyReport::Unhealthy(tasks)
        })
    }

    fn report_metrics(&mut self) -> Vec<ProxyReport> {
        let mut reports = Vec::new();
        let responses = self.state.metrics_registry.take_responses();
        if !responses.is_empty() {
            reports.push(ProxyReport::Responses(responses));
        }
        let usage = self.state.metrics_registry.take();
        if !usage.is_empty() {
            reports.push(ProxyReport::Usage(usage));
        }
        let lost = self.shared.dropped_reports.swap(0, Ordering::Relaxed);
        if lost > 0 {
            reports.push(ProxyReport::Problem(format!(
                "dropped {lost} access log lines because the report queue was full"
            )));
        }
        reports
    }
}

fn enqueue_report(send_buffer: &mut BytesMut, report: &ProxyReport) {
    // A report consists of strings and numbers, so serialization cannot fail.
    if let Ok(line) = serde_json::to_vec(report) {
        send_buffer.extend_from_slice(&line);
        send_buffer.extend_from_slice(b"\n");
    }
}

/// Reads the agent's next command. Never completes once the agent has disconnected.
async fn next_command(
    commands: &mut Option<tokio::io::Lines<BufReader<OwnedReadHalf>>>,
) -> Option<String> {
    match commands {
        Some(commands) => commands.next_line().await.ok().flatten(),
        None => std::future::pending().await,
    }
}
