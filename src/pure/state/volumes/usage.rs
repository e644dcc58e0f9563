//! What the claims remember of a volume, also after its service has gone.

use swarm_domain::VolumeClaim;
use swarm_domain::backup::labels::plan_from;
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::collections::DynSort as _;
use swarm_domain::volume::database::DatabaseVersion;
use swarm_domain::volume::usage::VolumeUsage;

use crate::State;

impl State {
    /// Returns the backup settings that a volume has last had.
    pub fn last_backup_plan(&self, volume: &str) -> Option<BackupPlan> {
        let mut labels = self.claims_by_last_use(volume).map(|it| &it.usage.backup_labels);
        plan_from(labels.find(|it| !it.is_empty())?)
    }

    /// Returns the version of the database that has last worked with a volume's files.
    pub fn last_database(&self, volume: &str) -> Option<DatabaseVersion> {
        self.claims_by_last_use(volume).filter(|it| !it.detached).find_map(|it| it.usage.database)
    }

    /// Whether the current spec of a claim's service mounts its volume.
    pub fn is_mounted(&self, claim: &VolumeClaim) -> bool {
        let service = self.service_named(&claim.service).filter(|it| !it.removing);
        let spec = service.and_then(|it| self.current_spec(it));
        spec.is_some_and(|it| VolumeUsage::of(it, &claim.source).is_some())
    }

    /// The claims of the services that mount a volume come first, then the newest ones.
    fn claims_by_last_use(&self, volume: &str) -> impl Iterator<Item = &VolumeClaim> {
        let mut claims: Vec<_> = self.claim_table.on_volume(volume).map(AsRef::as_ref).collect();
        claims.dyn_sort_by_key(|it| (self.is_mounted(it), it.meta.created_at));
        claims.into_iter().rev()
    }
}
