//! The recent states from which a client of `GET /x/v1/map` can resume its stream.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use swarm_state::View;

/// The number of cluster state snapshots that are kept so that reconnecting clients can resume their update stream. The
/// snapshots share unchanged data in memory.
const HISTORY_SIZE: usize = 64;

/// The cluster state snapshots most recently sent to clients, from which a reconnecting client can resume its update
/// stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentStateSnapshots(Arc<Mutex<VecDeque<View>>>);

impl RecentStateSnapshots {
    fn views(&self) -> MutexGuard<'_, VecDeque<View>> {
        self.0.lock()
    }

    pub(crate) fn remember(&self, view: &View) {
        let mut views = self.views();
        if views.back().is_none_or(|last| last.position < view.position) {
            views.push_back(view.clone());
            if views.len() > HISTORY_SIZE {
                views.pop_front();
            }
        }
    }

    pub(crate) fn find(&self, revision: &str) -> Option<View> {
        let revision = revision.parse::<u64>().ok()?;
        self.views().iter().find(|view| view.position.index == revision).cloned()
    }
}
