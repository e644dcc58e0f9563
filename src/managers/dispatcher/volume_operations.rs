//! The records of the volume operations that this manager runs. Managers read each other's, so a client can follow an operation
//! through any of them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_domain::collections::DynSort as _;
use swarm_domain::volume::operation::VolumeOperationRecord;
use swarm_env::Env;
use swarm_leader::DialManager;
use swarm_wire::manager::volume_operations_client::VolumeOperationsClient;
use swarm_wire::manager::{
    VolumeOperationsReply, VolumeOperationsRequest, volume_operations_server,
};
use tonic::{Request, Response, Status};

use super::tunnels::NodeTunnels;

/// The number of ended operations that a manager keeps: of all volumes, and of each.
const MAX_ENDED: usize = 1_000;
const MAX_ENDED_PER_VOLUME: usize = 10;
/// Timeout for another manager to return its records.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The running and recent operations on volumes. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("VolumeOperationRegistry")]
pub struct VolumeOperationRegistry {
    env: Env,
    dial: DialManager,
    tunnels: NodeTunnels,
    /// This manager's records, in the order of their last change.
    records: Arc<Mutex<Vec<VolumeOperationRecord>>>,
}

impl VolumeOperationRegistry {
    pub(super) fn new(env: Env, dial: DialManager, tunnels: NodeTunnels) -> Self {
        Self { env, dial, tunnels, records: Arc::default() }
    }

    /// Stores the present state of an operation. The record of a running operation is never evicted.
    pub fn put(&self, record: &VolumeOperationRecord) {
        let mut records = self.records.lock();
        if let Some(index) = records.iter().rposition(|it| it.id == record.id) {
            records.remove(index);
        }
        records.push(record.clone());
        if record.ended.is_some() {
            evict(&mut records, Some(&record.volume), MAX_ENDED_PER_VOLUME);
            evict(&mut records, None, MAX_ENDED);
        }
    }

    fn own(&self, volume: &str) -> Vec<VolumeOperationRecord> {
        self.records.lock().iter().filter(|it| it.volume == volume).cloned().collect()
    }

    /// Returns the operations on a volume of all managers that respond, the newest first.
    pub async fn collect(&self, volume: &str) -> Vec<VolumeOperationRecord> {
        let ask = |addr| async move {
            let mut client = VolumeOperationsClient::new((self.dial)(addr));
            let asked = client.list(VolumeOperationsRequest { volume: volume.to_owned() });
            let reply = self.env.clock.timeout(LIST_TIMEOUT, asked).await.ok()?.ok()?;
            Some(reply.into_inner().records_json)
        };
        let others = self.tunnels.other_managers().into_iter().map(ask);
        let texts = futures::future::join_all(others).await.into_iter().flatten().flatten();
        let mut records = self.own(volume);
        records
            .extend(texts.filter_map(|it| serde_json::from_str::<VolumeOperationRecord>(&it).ok()));
        // Fractions of a second differ in length.
        records.dyn_sort_by_key(|it| it.started.trim_end_matches('Z').to_owned());
        records.reverse();
        records
    }
}

/// Removes the operation that has ended first, if more than `limit` of a volume, or of all volumes, have ended.
fn evict(records: &mut Vec<VolumeOperationRecord>, volume: Option<&str>, limit: usize) {
    let counts = |it: &VolumeOperationRecord| {
        it.ended.is_some() && volume.is_none_or(|volume| it.volume == volume)
    };
    if records.iter().filter(|it| counts(it)).count() > limit
        && let Some(oldest) = records.iter().position(counts)
    {
        records.remove(oldest);
    }
}

#[tonic::async_trait]
impl volume_operations_server::VolumeOperations for VolumeOperationRegistry {
    async fn list(
        &self,
        request: Request<VolumeOperationsRequest>,
    ) -> Result<Response<VolumeOperationsReply>, Status> {
        let records = self.own(&request.into_inner().volume);
        let records_json = records.iter().filter_map(|it| serde_json::to_string(it).ok()).collect();
        Ok(Response::new(VolumeOperationsReply { records_json }))
    }
}
