//! Sends container logs to a manager on request: one stream of messages per subscription.
//!
//! The first message of each task is empty. It tells the manager that this agent serves the task,
//! and to which node the stream belongs if it breaks before the first line.
//!
//! A subscription ends with its last task, when it is cancelled, or with the session that requested it; a manager that
//! still needs the logs subscribes again. The stream is bounded, so a slow reader applies backpressure to the engine's
//! stream and never fills memory.

mod filtered;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use swarm_domain::task::log_filter::LogFilter;
use swarm_domain::{NodeId, TaskId, Timestamp};
use swarm_env::{AsyncTaskScope, Env, ExponentialBackoff};
use swarm_runtime::{ContainerLogOptions, Error, LogLine, Runtime};
use swarm_transport::ManagerLink;
use swarm_wire::node::{LogMessage, LogRequest};
use tokio::sync::mpsc;

use self::filtered::FilteredContainerLog;
use crate::channels::LogInputs;

/// Maximum number of concurrent log subscriptions in the agent's session with a manager; further ones are refused.
pub(crate) const MAX_SUBSCRIPTIONS: usize = 256;
const TOO_MANY_SUBSCRIPTIONS: &str =
    "too many concurrent log streams from this node: try again later";
/// Maximum number of bytes of a line that are sent in one message; the managers' limit is higher (`dispatcher::logs`).
const MAX_CHUNK_BYTES: usize = 256 << 10;
/// How long a reader that follows a new task waits for its assignment, which the request may have overtaken.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before another attempt to connect to the session's manager; it doubles up to the maximum.
const BACK_OFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// The subscriptions to task logs that a manager has opened in its session with this agent.
#[derive(Debug)]
pub(crate) struct LogSubscriptions {
    pub(crate) env: Env,
    pub(crate) node: NodeId,
    pub(crate) channels: Arc<LogInputs>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) link: Arc<dyn ManagerLink>,
    pub(crate) addr: SocketAddr,
    pub(crate) scope: AsyncTaskScope,
    pub(crate) open: BTreeMap<Bytes, OpenLogSubscription>,
}

#[derive(Debug)]
pub(crate) struct OpenLogSubscription {
    scope: AsyncTaskScope,
    /// Weak reference that can no longer be upgraded once the last async task of the subscription has ended.
    subscription: Weak<LogSubscriptionContext>,
}

/// Whether the agent serves or refuses a manager's subscription to task logs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogSubscriptionAdmission {
    Served,
    Refused,
}

impl Drop for LogSubscriptions {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

impl LogSubscriptions {
    /// Handles a manager's request to open or cancel a subscription to task logs.
    pub(crate) fn request(&mut self, request: LogRequest) {
        if let Some(open) = self.open.remove(&request.subscription) {
            open.scope.cancel();
        }
        if request.cancel {
            return;
        }
        self.open.retain(|_, open| open.subscription.strong_count() > 0);
        let is_full = self.open.len() >= MAX_SUBSCRIPTIONS;
        if is_full {
            tracing::warn!("refused a log subscription: too many concurrent subscriptions");
        }
        let verdict = if is_full {
            LogSubscriptionAdmission::Refused
        } else {
            LogSubscriptionAdmission::Served
        };
        let scope = self.scope.child("logs");
        let mut wanted = request.options.unwrap_or_default();
        // If a later release sends a filter that this one cannot read, the manager gets all lines and filters them itself.
        let filter = wanted.filter.take().and_then(|it| it.try_into().ok()).unwrap_or_default();
        let subscription = Arc::new(LogSubscriptionContext {
            env: self.env.clone(),
            filter,
            id: request.subscription.clone(),
            node: self.node,
            channels: Arc::clone(&self.channels),
            runtime: Arc::clone(&self.runtime),
        });
        // A refused subscription is kept too: it may be cancelled before the refusal reaches the manager.
        let open = OpenLogSubscription {
            scope: scope.clone(),
            subscription: Arc::downgrade(&subscription),
        };
        self.open.insert(request.subscription.clone(), open);
        let (env, link, addr) = (self.env.clone(), Arc::clone(&self.link), self.addr);
        let inner = scope.clone();
        scope.spawn("publish", async move {
            let sender = connect(&env, &*link, addr).await;
            let options = options(&wanted);
            for task in request.tasks.iter().filter_map(|task| TaskId::from_slice(task)) {
                let subscription = Arc::clone(&subscription);
                let output = TaskLogPublisher { subscription, task, sender: sender.clone() };
                match verdict {
                    LogSubscriptionAdmission::Served => inner.spawn("output", output.run(options)),
                    LogSubscriptionAdmission::Refused => {
                        output.end(TOO_MANY_SUBSCRIPTIONS.to_owned()).await
                    }
                }
            }
        });
    }
}

/// Opens a stream for sending logs to the manager. Retries until the session ends or the log subscription is cancelled,
/// because the client that reads the logs waits for an end marker from every task.
async fn connect(env: &Env, link: &dyn ManagerLink, addr: SocketAddr) -> mpsc::Sender<LogMessage> {
    let mut back_off = BACK_OFF;
    loop {
        match link.publish_logs(addr).await {
            Ok(sender) => return sender,
            Err(error) => {
                tracing::debug!(%error, "cannot open the log stream to the manager: will retry")
            }
        }
        back_off.wait(env).await;
    }
}

fn options(wire: &swarm_wire::node::LogOptions) -> ContainerLogOptions {
    ContainerLogOptions {
        follow: wire.follow,
        tail: wire.tail_set.then_some(wire.tail),
        since: (wire.since > 0).then_some(Timestamp(wire.since)),
        stderr_only: match wire.streams {
            1 => Some(false),
            2 => Some(true),
            _ => None,
        },
    }
}

/// Data shared by the log publishers of all tasks that one log subscription covers.
#[derive(Debug)]
struct LogSubscriptionContext {
    env: Env,
    id: Bytes,
    filter: LogFilter,
    node: NodeId,
    channels: Arc<LogInputs>,
    runtime: Arc<dyn Runtime>,
}

#[derive(Debug)]
struct TaskLogPublisher {
    subscription: Arc<LogSubscriptionContext>,
    task: TaskId,
    sender: mpsc::Sender<LogMessage>,
}

impl TaskLogPublisher {
    async fn run(self, options: ContainerLogOptions) {
        // If the manager has cancelled the subscription, sending the lines fails, too.
        drop(self.sender.send(self.message("")).await);
        let error = match self.publish(options).await {
            Ok(()) => String::new(),
            Err(error) => error,
        };
        self.end(error).await;
    }

    /// Tells the manager that the output of the task has ended, with an error if there was one.
    async fn end(&self, error: String) {
        let end = LogMessage { end: true, error, ..self.message("") };
        // The manager may have cancelled the subscription.
        drop(self.sender.send(end).await);
    }

    async fn publish(&self, options: ContainerLogOptions) -> Result<(), String> {
        if options.follow {
            let mut assignments = self.subscription.channels.assignments.set.subscribe();
            let assigned =
                async { assignments.wait_for(|set| set.task(self.task).is_some()).await.is_ok() };
            // A task that was deleted has no logs, which the engine confirms.
            self.subscription.env.clock.timeout(ASSIGNMENT_TIMEOUT, assigned).await.ok();
        }
        let names = self.container_names();
        if !options.follow && names.len() > 1 {
            return self.merge(&names, options).await.map_err(|error| error.to_string());
        }
        let all = join_all(names.iter().map(|name| self.publish_one(name, options))).await;
        all.into_iter().collect()
    }

    /// The names of the task's containers that the log request's filter selects; the main container has the empty name.
    fn container_names(&self) -> Vec<String> {
        let set = Arc::clone(&self.subscription.channels.assignments.set.borrow());
        let version = set.task(self.task).and_then(|task| set.spec(task.service, task.spec));
        let auxiliaries = version.iter().flat_map(|it| &it.spec.task_template.companions);
        let names = auxiliaries.map(|it| it.name.clone()).chain([String::new()]);
        names.filter(|name| self.subscription.filter.includes_container(name)).collect()
    }

    /// Opens the logs of one of the task's containers; the main container has the empty name.
    async fn open(
        &self,
        name: &str,
        options: ContainerLogOptions,
    ) -> Result<FilteredContainerLog, Error> {
        let runtime = &self.subscription.runtime;
        let lines = match name {
            "" => runtime.logs(self.task, options).await?,
            other => runtime.auxiliary_logs(self.task, other, options).await?,
        };
        Ok(FilteredContainerLog::new(lines, &self.subscription.filter))
    }

    /// Sends the existing logs of the given containers of the task, ordered by time.
    async fn merge(&self, names: &[String], options: ContainerLogOptions) -> Result<(), Error> {
        let mut logs = Vec::new();
        for name in names.iter().map(String::as_str) {
            match self.open(name, options).await {
                Ok(mut lines) => logs.push((name, lines.recv().await.transpose()?, lines)),
                Err(Error::Missing) => {}
                Err(error) => return Err(error),
            }
        }
        loop {
            let heads = logs.iter_mut().filter(|(_, line, _)| line.is_some());
            let first = heads.min_by_key(|(_, line, _)| line.as_ref().and_then(|line| line.at));
            let Some((name, head, lines)) = first else { return Ok(()) };
            let Some(line) = std::mem::replace(head, lines.recv().await.transpose()?) else {
                return Ok(());
            };
            if !self.send_line(name, line).await {
                return Ok(());
            }
        }
    }

    async fn publish_one(
        &self,
        name: &str,
        mut options: ContainerLogOptions,
    ) -> Result<(), String> {
        let channels = &self.subscription.channels;
        let (mut moves, mut engine) =
            (channels.tasks.changes.subscribe(), channels.tasks.engine.subscribe());
        loop {
            moves.borrow_and_update();
            engine.borrow_and_update();
            let ended = match self.open(name, options).await {
                Ok(lines) => self.forward(name, lines, &mut options).await,
                Err(error) => Err(error),
            };
            // A reader that follows the logs waits for the container as long as the task may still get one, and stays
            // subscribed while the engine restarts.
            let goes_on = options.follow && self.may_produce_logs() && !self.sender.is_closed();
            match ended {
                Ok(()) | Err(Error::Missing | Error::Unreachable(_)) if goes_on => {}
                Ok(()) | Err(Error::Missing) => return Ok(()),
                Err(error) => return Err(error.to_string()),
            }
            let changed = tokio::select! {
                () = self.sender.closed() => return Ok(()),
                changed = moves.changed() => changed,
                changed = engine.changed() => changed,
            };
            changed.map_err(|_| "the agent is stopping".to_owned())?;
        }
    }

    /// Forwards all log lines to the manager, and updates `options` so that a reopened log stream continues after the
    /// last line.
    async fn forward(
        &self,
        name: &str,
        mut lines: FilteredContainerLog,
        options: &mut ContainerLogOptions,
    ) -> Result<(), Error> {
        while let Some(line) = lines.recv().await {
            let line = line?;
            if let Some(at) = line.at {
                // Lines of stdout and stderr may arrive out of order.
                (options.since, options.tail) =
                    (options.since.max(Some(Timestamp(at.0 + 1))), None);
            }
            if !self.send_line(name, line).await {
                break;
            }
        }
        Ok(())
    }

    fn may_produce_logs(&self) -> bool {
        let channels = &self.subscription.channels;
        let assigned = channels.assignments.set.borrow().task(self.task).is_some();
        let ended =
            channels.tasks.status(self.task).is_some_and(|status| status.state.is_terminal());
        assigned && !ended
    }

    /// Sends a line, in several messages if the filter has joined a long one. Returns whether the manager still reads.
    async fn send_line(&self, name: &str, mut line: LogLine) -> bool {
        loop {
            let data = line.data.split_to(MAX_CHUNK_BYTES.min(line.data.len()));
            let message = LogMessage {
                stderr: line.stderr,
                at: line.at.map_or(0, |at| at.0),
                data,
                ..self.message(name)
            };
            let is_sent = self.sender.send(message).await.is_ok();
            if !is_sent || line.data.is_empty() {
                return is_sent;
            }
        }
    }

    fn message(&self, name: &str) -> LogMessage {
        LogMessage {
            subscription: self.subscription.id.clone(),
            task: self.task.encode(),
            node: self.subscription.node.encode(),
            container: name.to_owned(),
            ..LogMessage::default()
        }
    }
}
