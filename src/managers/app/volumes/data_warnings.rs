//! Warns of a spec whose service would not find its data: after a rename, or with another major version of its database.

use std::collections::BTreeSet;

use swarm_domain::access::stack_of;
use swarm_domain::secret::set_value::name_in_stack;
use swarm_domain::service::image::ImageReference;
use swarm_domain::service::versions::ServiceVersionHealth;
use swarm_domain::task::Slot;
use swarm_domain::volume::claim::{VolumeClaimRole, VolumeExistenceCertainty};
use swarm_domain::volume::database::{DatabaseVersion, UPGRADE_MANUAL, VersionMismatch};
use swarm_domain::volume::mount::VolumeAffinity;
use swarm_domain::volume::rename::{FormerVolume, new_volume_warning};
use swarm_domain::volume::unmounted::{DataLocation, UnmountedData};
use swarm_domain::volume::usage::VolumeUsage;
use swarm_domain::volume::volume_name;
use swarm_domain::{ServiceSpec, VolumeClaim};
use swarm_state::{State, VolumeOperation};

use crate::Caller;

/// How many volumes the warnings name as the possible predecessors of one new volume.
const MAX_PREDECESSORS: usize = 3;

/// Returns the warnings about a spec. `state` is from before it was stored.
pub(crate) fn of_change(state: &State, caller: &Caller, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = database_upgrades(state, spec);
    let current = spec_of(state, &spec.name);
    let is_added = |source: &str| current.is_none_or(|it| VolumeUsage::of(it, source).is_none());
    if stack_of(&spec.labels).is_empty() || spec.is_internal() || spec.canary().is_some() {
        return warnings;
    }
    let sources = spec.tied_sources(&spec.labels).into_iter();
    for added in sources.filter(|it| it.tie.is_writer() && is_added(&it.source)) {
        let (Some(name), Some(usage)) =
            (added.of_slot(&spec.name, Slot::Number(1)), VolumeUsage::of(spec, &added.source))
        else {
            continue;
        };
        let volume = AddedVolume { state, spec, source: &added.source, name: &name.name, usage };
        let is_relevant = |claim: &&VolumeClaim| {
            has_data(state, claim)
                && caller
                    .authorize_volume(state, VolumeOperation::ListBackups, &claim.volume)
                    .is_ok()
        };
        let claims = state.claims.values().map(AsRef::as_ref);
        if volume.exists() {
            let mut writers =
                claims.filter(|it| volume.is_written_by_namesake(it)).filter(is_relevant);
            let writer = writers.next().filter(|_| added.tie == VolumeAffinity::Binds);
            warnings.extend(writer.map(|it| volume.second_writer(it)));
        } else {
            warnings.extend(
                volume.predecessors(claims.filter(|it| volume.follows(it)).filter(is_relevant)),
            );
        }
    }
    warnings
}

fn spec_of<'a>(state: &'a State, service: &str) -> Option<&'a ServiceSpec> {
    state.current_spec(state.service_named(service).filter(|it| !it.removing)?).map(AsRef::as_ref)
}

/// Whether a claim's service has run with a volume that it writes to, and the volume is still there.
fn has_data(state: &State, claim: &VolumeClaim) -> bool {
    let data = state.data();
    !claim.detached
        && claim.presence > VolumeExistenceCertainty::Reserved
        && data.role(claim) == VolumeClaimRole::Writer
        && data.claimed_copy(claim.node, &claim.volume).is_some_and(|it| !data.is_missing(&it))
}

/// Returns the version of the database whose files a claim's volume has. Until one is recorded, it is that of the service.
fn database_of(state: &State, claim: &VolumeClaim) -> Option<DatabaseVersion> {
    state.last_database(&claim.volume).or_else(|| {
        state
            .service_named(&claim.service)
            .filter(|it| it.trial != ServiceVersionHealth::Failed)?;
        spec_of(state, &claim.service)?.database_in(&claim.source)
    })
}

fn database_upgrades(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let warnings = spec.database_mounts().filter_map(|(mount, server)| {
        let (server, volume) = (server?, volume_name(&mount.source, &spec.name, Slot::Number(1))?);
        let claims = state.claim_table.on_volume(&volume).filter(|it| has_data(state, it));
        let files = claims.into_iter().find_map(|it| database_of(state, it))?;
        let effect = match server.mismatch(files)? {
            VersionMismatch::CannotOpen => format!(
                "which {server} cannot open: keep {files}, or load a dump into a new volume"
            ),
            VersionMismatch::Converts => format!(
                "which {server} converts, so that a rollback cannot undo this update: make a backup first"
            ),
        };
        Some(format!("volume {volume} has the files of {files}, {effect} ({UPGRADE_MANUAL})"))
    });
    warnings.collect()
}

/// A volume that a service of a stack begins to write to.
struct AddedVolume<'a> {
    state: &'a State,
    spec: &'a ServiceSpec,
    source: &'a str,
    /// Its name in the first slot.
    name: &'a str,
    usage: VolumeUsage,
}

impl AddedVolume<'_> {
    fn exists(&self) -> bool {
        let (state, name) = (self.state, self.name);
        let has_files = |node| state.data().reported(node, name).is_some_and(|it| !it.empty);
        state.claim_table.on_volume(name).any(|it| has_data(state, it))
            || state.nodes.values().any(|it| has_files(it.id))
    }

    /// Returns a name without the prefix of this service's stack.
    fn key<'n>(&self, name: &'n str) -> Option<&'n str> {
        name.strip_prefix(stack_of(&self.spec.labels))?.strip_prefix('_')
    }

    /// Returns the other stack in whose file a claim's service has the name that this service has in its own.
    fn stack_of_namesake<'c>(&self, claim: &'c VolumeClaim) -> Option<&'c str> {
        let stack = claim.service.strip_suffix(self.key(&self.spec.name)?)?.strip_suffix('_')?;
        let other = spec_of(self.state, &claim.service);
        let is_alike = other.is_none_or(|it| {
            stack_of(&it.labels) == stack && image_name(it) == image_name(self.spec)
        });
        (is_alike && claim.service != self.spec.name).then_some(stack)
    }

    fn is_written_by_namesake(&self, claim: &VolumeClaim) -> bool {
        claim.volume == self.name
            && self.stack_of_namesake(claim).is_some()
            && self.state.is_mounted(claim)
    }

    fn second_writer(&self, claim: &VolumeClaim) -> String {
        let stack = self.stack_of_namesake(claim).unwrap_or_default();
        format!(
            "{} and {} both write to volume {}: if stack {stack} was renamed, remove it with `swarm stack rm {stack}`, \
             which keeps the volume",
            self.spec.name, claim.service, self.name
        )
    }

    /// Whether this volume may be the one of a claim under another name.
    fn follows(&self, claim: &VolumeClaim) -> bool {
        let is_same_path = claim.usage.target == self.usage.target;
        if let Some(stack) = self.stack_of_namesake(claim) {
            let is_same_key =
                self.key(self.source).is_some_and(|it| claim.source == name_in_stack(stack, it));
            return (is_same_key || claim.source == self.source)
                && (is_same_path || claim.usage.target.is_empty());
        }
        let is_left = if claim.service == self.spec.name {
            let (container, target) = (String::new(), claim.usage.target.clone());
            let data =
                UnmountedData { container, target, location: DataLocation::volume(&claim.source) };
            VolumeUsage::of(self.spec, &claim.source).is_none() && !data.is_confirmed_by(self.spec)
        } else {
            self.key(&claim.service).is_some() && spec_of(self.state, &claim.service).is_none()
        };
        let mut users = self.state.claim_table.on_volume(&claim.volume);
        is_same_path
            && is_left
            && !users.any(|it| it.service != self.spec.name && self.state.is_mounted(it))
    }

    /// Returns a warning for each volume of the claims, those of removed services and newer ones first.
    fn predecessors<'c>(&self, claims: impl Iterator<Item = &'c VolumeClaim>) -> Vec<String> {
        let (mut claims, mut seen) = (Vec::from_iter(claims), BTreeSet::new());
        let running_stack = |it| self.stack_of_namesake(it).filter(|_| self.state.is_mounted(it));
        claims.sort_by_key(|it| (running_stack(it).is_some(), std::cmp::Reverse(it.since)));
        let warnings = claims.into_iter().filter_map(|claim| {
            let former = FormerVolume {
                service: &claim.service,
                source: &claim.source,
                database: database_of(self.state, claim),
                running_stack: running_stack(claim),
            };
            seen.insert(former.name()).then(|| new_volume_warning(self.spec, self.source, &former))
        });
        warnings.take(MAX_PREDECESSORS).collect()
    }
}

fn image_name(spec: &ServiceSpec) -> &str {
    ImageReference::parse(&spec.task_template.container_spec.image).name
}
