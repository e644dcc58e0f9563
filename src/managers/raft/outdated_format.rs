//! Takes a cluster whose format is older than [`Format::OLDEST`] up to that format.
//!
//! Such a cluster must have been stopped and started with this release, because no code remains for older peers. A member cannot
//! tell that from a rolling upgrade that skips a release, so until the format is raised:
//!
//! - it asks for votes in a form that older releases cannot decode (`messages`), so that it leads only with a majority of its own
//!   release. Otherwise it follows the old leader, which keeps its quorum;
//! - it proposes nothing for others (`replica`), and its dispatcher accepts no agent.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster::format::SkippedRelease;
use swarm_domain::{Cluster, Format};
use swarm_env::Env;
use swarm_state::{Change, Object, Precondition};

use super::replica::LocalReplica;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the log says that the member waits. A leader of this release has raised the format long before.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Raises the format as soon as this member leads. Returns once it is supported.
pub(super) async fn raise(local: Arc<LocalReplica>) {
    let Env { clock, .. } = &local.env;
    let mut views = local.machine.views();
    if views.wait_for(|view| view.cluster.is_some()).await.is_err() {
        return;
    }
    let mut warned_at = clock.instant();
    while local.machine.has_outdated_format() {
        let is_leader = local.leadership.borrow().is_self;
        let stored = views.borrow().cluster.clone();
        if is_leader && let Some(stored) = stored {
            let raised = Cluster { format: Format::OLDEST, ..Cluster::clone(&stored) };
            let object = Object::Cluster(Arc::new(raised));
            let change = Change::Put { object, expect: Precondition::At(stored.meta.revision) };
            match local.propose_locally(None, vec![change], None, WRITE_TIMEOUT).await {
                Ok(_) => {
                    tracing::info!(from = stored.format.version(), "raised the cluster version")
                }
                Err(error) => tracing::debug!(%error, "cannot raise the cluster version yet"),
            }
        } else if clock.instant().since(warned_at) >= WARNING_INTERVAL {
            tracing::warn!("this manager waits, and changes nothing: {SkippedRelease}");
            warned_at = clock.instant();
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}
