//! TLS certificates for the reverse proxy: the leader orders and renews them with ACME, and removes those that are no
//! longer needed.
//!
//! ```text
//!   routes, secrets ─▶ domain::certificate (what is due) ─▶ ACME client ─▶ CA ─▶ secrets ─▶ every node
//! ```
//!
//! Only one order runs at a time. All progress is stored in secrets, so a leader election loses no order.
//!
//! A leader change during an order may cause a second order. Failed orders are retried more often near a certificate's expiry. If
//! a route has a wildcard and a name that it covers, only the wildcard is ordered.

mod acme_client;
mod challenges;
mod cleanup;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::certificate::{AcmeSpec, AcmeStep, CERTIFICATE};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::{Secret, SecretId, Timestamp};
use swarm_env::Env;
use swarm_leader::LeaseTable;
use swarm_raft::{ProposeError, Store, while_leading};
use swarm_state::{Change, Event, Object, Precondition, Rejection, View};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Mutex, broadcast};

use acme_client::{AcmeClient, remove};

/// How long to wait after a relevant state change, so that further changes, such as those of a stack deployment, are
/// handled together.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(250);
/// The delay before retrying after a certificate change could not be committed to the cluster state.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often the CA is queried for renewal information (ARI, RFC 9773), unless it specifies an interval.
const RENEWAL_INFO_INTERVAL: Duration = Duration::from_secs(12 * 3600);
/// The minimum and the maximum interval between two queries for renewal information.
const RENEWAL_INFO_INTERVAL_BOUNDS: (Duration, Duration) =
    (Duration::from_secs(3600), Duration::from_secs(24 * 3600));

/// Orders and renews TLS certificates with ACME while this manager is the Raft leader.
pub async fn run(env: Env, store: Store, leases: LeaseTable) {
    let clock = Arc::clone(&env.clock);
    let acme_client = AcmeClient {
        env,
        store,
        term: 0,
        acme: AcmeSpec::default(),
        root: None,
        resolvers: None,
        applied_revision: Arc::new(move || leases.settled(clock.instant())),
    };
    manage_certificates(acme_client).await;
}

/// For each certificate, the renewal time that the CA suggests, if any, and the time of the next query.
type RenewalHints = BTreeMap<SecretId, (Option<Timestamp>, Timestamp)>;

/// The times at which the next requests to the CA and to name servers are due. They are kept across Raft leadership
/// terms, so that an election causes no repeated requests.
#[derive(Default)]
struct AcmeRequestPacing {
    hints: RenewalHints,
    /// The time of the next attempt to remove leftover DNS records.
    sweep: Option<Timestamp>,
}

async fn manage_certificates(acme_client: AcmeClient) {
    let schedule = Mutex::default();
    // The next leader continues an order; two leaders must not work on it at once.
    let manage = |term| manage_in_term(AcmeClient { term, ..acme_client.clone() }, &schedule);
    while_leading(&acme_client.store, manage).await;
}

async fn manage_in_term(mut acme_client: AcmeClient, schedule: &Mutex<AcmeRequestPacing>) {
    let (env, store) = (acme_client.env.clone(), acme_client.store.clone());
    let mut schedule = schedule.lock().await;
    let AcmeRequestPacing { hints, sweep } = &mut *schedule;
    loop {
        // The view covers all earlier events, which an older subscription would keep in memory.
        let mut events = store.events();
        let view = store.view();
        acme_client.acme =
            view.cluster.as_ref().and_then(|it| it.spec.acme.clone()).unwrap_or_default();
        let next_hint_query = refresh_renewal_hints(&acme_client, &view, hints).await;
        let renewals = hints.iter().filter_map(|(id, (renewal, _))| Some((*id, (*renewal)?)));
        let certificates = view.certificates().with_hints(renewals.collect_map());
        let now = env.clock.now();
        let wanted: Vec<_> = view.routes().routes.into_iter().map(|route| route.names).collect();
        let planned = certificates.plan(&wanted, now);
        let step = async {
            match planned.step {
                Some(AcmeStep::Order { names, replaces }) => {
                    let given = |view: &View| view.cluster.as_ref()?.spec.acme.clone();
                    let (before, mut views) = (given(&view), store.watch());
                    tokio::select! {
                        done = acme_client.order(&names, replaces) => done,
                        // The new settings may fix the order, so it is restarted. Its progress so far is stored.
                        _ = views.wait_for(|view| given(view) != before) => Ok(()),
                    }
                }
                Some(AcmeStep::Remove(secrets)) => {
                    remove_unneeded(&acme_client, &view, &secrets).await
                }
                None => {
                    acme_client.retry_leftovers(sweep).await?;
                    let next = planned.again.into_iter().chain(next_hint_query).chain(*sweep).min();
                    let pause = next.map_or(RENEWAL_INFO_INTERVAL, |next| next.since(now));
                    let changed = wait_for_relevant_change(&mut events);
                    let waited = env
                        .clock
                        .timeout(pause.clamp(RETRY_DELAY, RENEWAL_INFO_INTERVAL), changed)
                        .await;
                    env.clock.sleep(DEBOUNCE_DELAY).await;
                    waited.unwrap_or(Ok(()))
                }
            }
        };
        if let Err(error) = step.await {
            tracing::debug!(%error, "cannot store certificate changes; retrying");
            env.clock.sleep(RETRY_DELAY).await;
        }
    }
}

/// Waits for a change that may affect which certificates are needed or present.
async fn wait_for_relevant_change(
    events: &mut broadcast::Receiver<Arc<Vec<Event>>>,
) -> Result<(), ProposeError> {
    let matters = |event: &Event| {
        let object = &event.object;
        matches!(object, Object::Secret(_) | Object::Service(_) | Object::Cluster(_))
    };
    loop {
        match events.recv().await {
            Ok(events) if !events.iter().any(matters) => {}
            Ok(_) | Err(RecvError::Lagged(_)) => return Ok(()),
            Err(RecvError::Closed) => {
                return Err(ProposeError::Unavailable("the manager is stopping".to_owned()));
            }
        }
    }
}

/// Queries the CA for the renewal information that is due. Returns the time of the next query.
async fn refresh_renewal_hints(
    acme_client: &AcmeClient,
    view: &View,
    hints: &mut RenewalHints,
) -> Option<Timestamp> {
    let certificates = view.certificates();
    let ours = |server: &Option<String>| server.as_deref() == Some(acme_client.acme.directory());
    let sites = certificates.managed().filter(|it| ours(&it.server) && !acme_client.acme.off);
    let sites: BTreeSet<SecretId> = sites.map(|site| site.secret).collect();
    hints.retain(|id, _| sites.contains(id));
    let now = acme_client.env.clock.now();
    let is_due = |id: &SecretId| hints.get(id).is_none_or(|(_, again)| *again <= now);
    let due: Vec<SecretId> = sites.into_iter().filter(is_due).collect();
    let fetched = acme_client.fetch_renewal_hints(&due).await;
    for id in due {
        let hint = fetched.get(&id);
        let interval = hint.map_or(RENEWAL_INFO_INTERVAL, |(_, interval)| {
            (*interval).clamp(RENEWAL_INFO_INTERVAL_BOUNDS.0, RENEWAL_INFO_INTERVAL_BOUNDS.1)
        });
        // The CA's last suggestion stays in effect while the CA does not respond.
        let previous = hints.get(&id).and_then(|(renewal, _)| *renewal);
        hints.insert(id, (hint.map(|(renewal, _)| *renewal).or(previous), now.after(interval)));
    }
    hints.values().map(|(_, again)| *again).min()
}

/// Removes the ACME secrets that are no longer needed. A secret that a service uses is kept, but the reverse proxy stops
/// using it as a certificate.
async fn remove_unneeded(
    acme_client: &AcmeClient,
    view: &View,
    secrets: &[SecretId],
) -> Result<(), ProposeError> {
    for id in secrets {
        acme_client.clean_up_records(*id).await;
        let removed = acme_client.write(vec![remove(*id)]).await;
        match (removed, view.secrets.get(id)) {
            (Err(ProposeError::Rejected(Rejection::Referenced { .. })), Some(secret)) => {
                let mut kept = Secret::clone(secret);
                kept.spec.labels.remove(CERTIFICATE);
                let (object, expect) = (Object::Secret(Arc::new(kept)), Precondition::Present);
                acme_client.write(vec![Change::Put { object, expect }]).await?;
            }
            (removed, _) => drop(removed?),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
