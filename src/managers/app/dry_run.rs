//! Dry runs: the use cases run unchanged, with all their checks, but on a private copy of the cluster state.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::cluster_image::{ClusterImage, ClusterImageReference, ImageContent};
use swarm_domain::{Meta, Position, Revision, Service};
use swarm_state::{Change, Command, Object, Precondition, State, View, apply};

use super::admission_webhooks::DryRunWebhookResults;
use super::services::{REMOVAL_TIMEOUT, wait_for_name};
use super::{App, Error};

/// The copy of the cluster state that a dry run reads and changes.
#[derive(Clone, Debug)]
pub struct DryRunState {
    view: Arc<Mutex<View>>,
    webhook_results: Arc<Mutex<DryRunWebhookResults>>,
}

impl DryRunState {
    pub(super) fn view(&self) -> View {
        self.view.lock().clone()
    }

    /// Returns what the admission webhooks have answered during the dry run.
    pub(super) fn webhook_results(&self) -> MutexGuard<'_, DryRunWebhookResults> {
        self.webhook_results.lock()
    }

    /// Applies changes as the Raft state machine would.
    pub(super) fn apply(&self, changes: &[Change]) -> Result<Revision, Error> {
        let mut state = self.view().scratch();
        assume_pushed_images(&mut state, changes);
        let revision = commit(&mut state, changes.to_vec())?;
        // The planner frees the ports that an updated service no longer publishes, so the next change may take them.
        let freed = changes.iter().filter_map(|change| {
            let Change::Put { object: Object::Service(changed), .. } = change else { return None };
            let service = Service { ports: Vec::new(), ..(**state.service(changed.id)?).clone() };
            let object = Object::Service(Arc::new(service));
            Some(Change::Put { object, expect: Precondition::Present })
        });
        let freed = freed.collect();
        commit(&mut state, freed)?;
        *self.view.lock() = View::new(state);
        Ok(revision)
    }
}

/// Adds an empty record for each unknown cluster image that the changes name by its digest, because a deployment is
/// planned before its images are built and pushed.
fn assume_pushed_images(state: &mut State, changes: &[Change]) {
    for change in changes {
        let Change::Put { object: Object::SpecVersion(version), .. } = change else { continue };
        for ClusterImageReference { repository, digest, .. } in
            version.spec.task_template.cluster_images()
        {
            let Some(digest) = digest.filter(|it| state.cluster_image(&repository, *it).is_none())
            else {
                continue;
            };
            let image = ClusterImage {
                meta: Meta::default(),
                repository,
                digest,
                tags: BTreeSet::new(),
                content: ImageContent { platforms: Vec::new() },
                holders: BTreeSet::new(),
                pushed_at: state.clock,
            };
            state.cluster_images.insert(image.id(), Arc::new(image));
        }
    }
}

fn commit(state: &mut State, changes: Vec<Change>) -> Result<Revision, Error> {
    let command = Command { proposed_at: state.clock, request: None, changes };
    let position = Position { index: state.position.index + 1, ..state.position };
    Ok(apply(state, &command, position).0?)
}

impl App {
    /// Returns an `App` for a dry run, whose changes are applied only to a copy of the cluster state. Use it only for
    /// operations that have no side effects beyond changing that state.
    ///
    /// Nothing completes a removal in the copy. So this first waits, as their creation would, until removed services and
    /// networks with one of the `names` are gone.
    pub async fn for_dry_run(&self, names: &BTreeSet<&str>) -> Result<Self, Error> {
        let store = self.read_to_change().await?.store;
        for name in names {
            wait_for_name(self, &store, name).await?;
        }
        let mut views = store.watch();
        let gone = views.wait_for(|view| {
            !view.networks.values().any(|it| it.removing && names.contains(it.name.as_str()))
        });
        drop(self.env.clock.timeout(REMOVAL_TIMEOUT, gone).await);
        let view = self.read_to_change().await?.view;
        let state =
            DryRunState { view: Arc::new(Mutex::new(view)), webhook_results: Arc::default() };
        Ok(Self { dry_run: Some(state), ..self.clone() })
    }
}
