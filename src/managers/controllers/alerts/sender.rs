//! Sends the pending messages of alerts.
//!
//! Each alert sends one message at a time, and waits for no other alert. Each message has its own backoff, so that one which
//! the receiver refuses does not hold back the next. A rate limit or an unknown address holds back all messages of the alert.
//!
//! A message's backoff grows from 5 seconds to 5 minutes. If a problem ends before its message is delivered, one message says
//! both. The alarm `alert-undelivered` ends with the next accepted message or test, or with a new address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::delivery::attempt_delivery;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use swarm_app::services::task_output;
use swarm_dispatcher::LogBroker;
use swarm_domain::Cluster;
use swarm_domain::cluster::alert::Alert;
use swarm_domain::cluster::notification::{AlertChannel, AlertPayload};
use swarm_env::{Env, ExponentialBackoff, Instant};
use swarm_health::notifications::{PendingMessage, pending_messages};
use swarm_raft::Store;

use super::address_pause::AddressPause;
use super::write;

const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(5), Duration::from_secs(300));
/// The pause after each attempt of an alert. Slack and Telegram accept one message per second.
const SEND_INTERVAL: Duration = Duration::from_secs(1);
/// How often an idle leader checks for messages; a state change wakes it earlier.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(600);

/// A message with the settings of its alert. A change of either, such as a corrected address, ends the backoff.
type Job = (Alert, PendingMessage);

struct Retry {
    job: Job,
    due: Instant,
    backoff: ExponentialBackoff,
}

/// What remains to be done after an attempt.
struct Attempted {
    alert: Alert,
    retry: Option<Retry>,
    pause: Option<AddressPause>,
}

/// Sends messages while this manager leads. A request is not cancelled when the leadership ends: if its delivery were not
/// recorded, the next leader would send it again.
pub(crate) async fn send_notifications(env: Env, store: Store, logs: Option<LogBroker>) {
    let (mut leadership, mut views) = (store.leadership(), store.watch());
    let (mut attempts, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    let mut retries: Vec<Retry> = Vec::new();
    let mut paused: BTreeMap<String, (Alert, AddressPause)> = BTreeMap::new();
    loop {
        let is_leader = leadership.borrow_and_update().is_self;
        let view = views.borrow_and_update().clone();
        let jobs = view.cluster.as_deref().filter(|_| is_leader).map(jobs).unwrap_or_default();
        paused.retain(|_, (alert, pause)| {
            view.cluster.as_ref().is_some_and(|it| applies(it, alert, pause))
        });
        drop(view);
        retries.retain(|it| jobs.contains(&it.job));
        let now = env.clock.instant();
        let mut take_turn = |(alert, _): &Job| {
            paused.get(&alert.name).is_none_or(|it| it.1.until <= now)
                && busy.insert(alert.name.clone())
        };
        let start = |job: Job, backoff| {
            let pause = paused.get(&job.0.name).map(|it| it.1.clone());
            attempt(&env, &store, logs.as_ref(), job, backoff, pause)
        };
        for job in jobs.into_iter().filter(|job| retries.iter().all(|it| it.job != *job)) {
            if take_turn(&job) {
                attempts.push(start(job, BACKOFF));
            }
        }
        for retry in retries.extract_if(.., |it| it.due <= now && take_turn(&it.job)) {
            attempts.push(start(retry.job, retry.backoff));
        }
        let due = retries.iter().map(|it| it.due).chain(paused.values().map(|it| it.1.until));
        let pause = due.filter(|it| *it > now).min().map(|it| it.since(now));
        tokio::select! {
            biased;
            Some(Attempted { alert, retry, pause }) = attempts.next() => {
                busy.remove(&alert.name);
                paused.remove(&alert.name);
                paused.extend(pause.map(|it| (alert.name.clone(), (alert, it))));
                retries.extend(retry);
            }
            changed = leadership.changed() => if changed.is_err() { return },
            changed = views.changed(), if is_leader => if changed.is_err() { return },
            () = env.clock.sleep(pause.unwrap_or(IDLE_POLL_INTERVAL)) => {}
        }
    }
}

/// Whether a pause goes on. It ends early with another address, and after a failure with a successful `alert test`.
fn applies(cluster: &Cluster, alert: &Alert, pause: &AddressPause) -> bool {
    let last = cluster.last_delivery(alert, AlertChannel::Messages);
    let is_repaired = pause.is_failure && last.is_some_and(|it| it.error.is_none());
    !is_repaired
        && cluster.spec.alert_named(&alert.name).is_some_and(|it| it.webhook == alert.webhook)
}

fn jobs(cluster: &Cluster) -> Vec<Job> {
    let alerts = cluster.spec.alerts.iter().flatten().filter(|it| !it.webhook.is_empty());
    alerts
        .flat_map(|alert| {
            pending_messages(cluster, alert).into_iter().map(|it| (alert.clone(), it))
        })
        .collect()
}

/// Sends a message once, and records the outcome.
async fn attempt(
    env: &Env,
    store: &Store,
    logs: Option<&LogBroker>,
    job: Job,
    mut backoff: ExponentialBackoff,
    earlier_pause: Option<AddressPause>,
) -> Attempted {
    let (alert, pending) = &job;
    let mut message = pending.notification(&store.view(), alert);
    if let (Some(logs), Some(task), Some(item)) =
        (logs, pending.failed_task(), message.items.first_mut())
    {
        item.output = task_output::last_lines(env, &store.view(), logs, task).await;
    }
    let outcome = attempt_delivery(env, &alert.webhook, &AlertPayload::Message(message)).await;
    let pause = outcome
        .as_ref()
        .err()
        .and_then(|it| AddressPause::after(it, earlier_pause, env.clock.instant()));
    let outcome = outcome.map_err(|error| error.message);
    let record = |cluster: &mut Cluster| {
        if pause.as_ref().is_none_or(|it| it.is_failure) {
            cluster.record_delivery(alert, AlertChannel::Messages, &outcome, env.clock.now());
        }
        if outcome.is_ok() {
            pending.mark_sent(cluster, env.clock.now());
        }
    };
    while !write(store, &store.view(), record).await && store.leadership().borrow().is_self {
        env.clock.sleep(env.entropy.jitter(Duration::from_millis(500))).await;
    }
    env.clock.sleep(SEND_INTERVAL).await;
    let alert = alert.clone();
    let Err(error) = outcome else { return Attempted { alert, retry: None, pause } };
    let now = env.clock.instant();
    // A pause holds the retry back by itself, and may end early.
    let due = if pause.is_some() { now } else { now.after(backoff.advance_with_jitter(env)) };
    let wait = pause.as_ref().map_or(due, |it| it.until).since(now);
    tracing::warn!(
        alert = alert.name,
        error,
        ?wait,
        "cannot deliver the message of an alert; retrying"
    );
    Attempted { alert, retry: Some(Retry { job, due, backoff }), pause }
}
