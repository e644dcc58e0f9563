//! Lets others only lengthen the retention that an admin has set for a volume's backups.
//!
//! A deployer can remove the labels or their service, so the stack records the retention. One that no stack records is from an
//! earlier release, and counts as an admin's.
//!
//! A shorter retention from before the admin's can remain in another service, in a task that an update has not reached, or in the
//! version to which a failed update returns. Nodes do not get it.
//!
//! It is left out of their assignments, not replaced with the admin's, whose number may cover less time with the other schedule.
//! Refusing the admin's deployment instead would not cover old tasks or an automatic rollback.
//!
//! A backup that a deployer makes by hand expires like the others, but displaces none of them. An empty file `NAME.deployer`
//! marks it.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::access::{ChangeAuthorRole, stack_of};
use swarm_domain::backup::labels::remove_retention;
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::backup::retention::{RetentionOwner, ScheduledRetention};
use swarm_domain::stack::Stack;
use swarm_domain::task::Slot;
use swarm_domain::volume::volume_name;
use swarm_domain::{Format, ServiceSpec, SpecVersion};

use super::AuthorizationResult;
use crate::{Change, Object, State};

/// Stands for the slot in the name of a volume.
const ANY_SLOT: char = '*';

/// The retention in the labels of a mounted volume.
struct LabelledRetention<'a> {
    /// The volume as the spec names it.
    source: &'a str,
    /// The volume's name, with [`ANY_SLOT`] for the part that differs between slots.
    volume: String,
    retention: ScheduledRetention,
}

fn retentions_of(spec: &ServiceSpec) -> impl Iterator<Item = LabelledRetention<'_>> {
    let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
    mounts.filter_map(|mount| {
        let retention = ScheduledRetention::of(BackupPlan::from_labels(mount)?)?;
        let [one, other] =
            [1, 2].map(|slot| volume_name(&mount.source, &spec.name, Slot::Number(slot)));
        Some(LabelledRetention {
            source: &mount.source,
            volume: pattern(&one?, &other?),
            retention,
        })
    })
}

/// Returns the name that covers the volumes of two slots.
fn pattern(one: &str, other: &str) -> String {
    let differing = || {
        one.char_indices().zip(other.chars()).filter(|((_, a), b)| a != b).map(|((at, _), _)| at)
    };
    let parts = differing()
        .next()
        .zip(differing().last())
        .and_then(|(first, last)| one.get(..first).zip(one.get(last + 1..)));
    parts.map_or_else(|| one.to_owned(), |(start, end)| format!("{start}{ANY_SLOT}{end}"))
}

/// Whether two names, each of which may have [`ANY_SLOT`], can mean the same volume.
fn may_be_same_volume(one: &str, other: &str) -> bool {
    match (one.split_once(ANY_SLOT), other.split_once(ANY_SLOT)) {
        (None, None) => one == other,
        (Some((start, end)), None) => other.starts_with(start) && other.ends_with(end),
        (None, Some(_)) => may_be_same_volume(other, one),
        (Some(one), Some(other)) => {
            (one.0.starts_with(other.0) || other.0.starts_with(one.0))
                && (one.1.ends_with(other.1) || other.1.ends_with(one.1))
        }
    }
}

impl State {
    /// Checks that a retention for a volume's backups keeps what an admin keeps.
    pub fn authorize_retention(
        &self,
        volume: &str,
        new: &ScheduledRetention,
    ) -> AuthorizationResult {
        if !self.format().has(Format::ADMIN_OWNERSHIP) {
            return Ok(());
        }
        for (name, owner) in self.retention_owners() {
            if let RetentionOwner::Admin(retention) = owner
                && may_be_same_volume(&name, volume)
            {
                retention.check_not_shortened_by(new).map_err(|reason| {
                    format!("only an admin may remove backups of volume {volume} earlier: {reason}")
                })?;
            }
        }
        Ok(())
    }

    /// Authorizes the retentions that a spec gives the volume with this source.
    pub(super) fn authorize_retentions_of(
        &self,
        spec: &ServiceSpec,
        source: &str,
    ) -> AuthorizationResult {
        retentions_of(spec).filter(|it| it.source == source).try_for_each(|it| {
            self.authorize_retention(&it.volume, &it.retention)
                .map_err(|reason| format!("the backup labels of service {}: {reason}", spec.name))
        })
    }

    /// Returns a version without the retentions that are shorter than an admin's.
    pub(crate) fn without_shorter_retentions(&self, version: Arc<SpecVersion>) -> Arc<SpecVersion> {
        let mut changed: Option<ServiceSpec> = None;
        for shorter in
            retentions_of(&version.spec).filter(|it| self.check_recorded_retention(it).is_err())
        {
            remove_retention(
                changed.get_or_insert_with(|| ServiceSpec::clone(&version.spec)),
                shorter.source,
            );
        }
        match changed {
            Some(spec) => {
                Arc::new(SpecVersion { spec: Arc::new(spec), ..SpecVersion::clone(&version) })
            }
            None => version,
        }
    }

    /// Returns a warning for each retention of a spec that does not apply, because an admin has set a longer one.
    pub fn retention_warnings(&self, spec: &ServiceSpec) -> Vec<String> {
        let warnings = retentions_of(spec).filter_map(|it| {
            let reason = self.check_recorded_retention(&it).err()?;
            Some(format!(
                "service {} removes no backups of volume {} until its swarm.backup.keep is changed: {reason}",
                spec.name, it.volume
            ))
        });
        warnings.collect()
    }

    fn check_recorded_retention(&self, labelled: &LabelledRetention<'_>) -> AuthorizationResult {
        let of_admins = || {
            self.stacks.values().flat_map(|it| &it.retentions).filter_map(|(volume, owner)| {
                match owner {
                    RetentionOwner::Admin(retention) => Some((volume, retention)),
                    RetentionOwner::Deployer => None,
                }
            })
        };
        let check =
            |(_, it): (_, &ScheduledRetention)| it.check_not_shortened_by(&labelled.retention);
        // What an admin has set for this very name goes before a pattern that may cover it.
        match of_admins().find(|(volume, _)| **volume == labelled.volume) {
            Some(own) => check(own),
            None => of_admins()
                .filter(|(volume, _)| may_be_same_volume(volume, &labelled.volume))
                .try_for_each(check),
        }
    }

    fn retention_owners(&self) -> BTreeMap<String, RetentionOwner> {
        let specs =
            self.user_services().filter(|it| !it.removing).filter_map(|it| self.current_spec(it));
        let unrecorded = specs
            .flat_map(|it| retentions_of(it))
            .map(|it| (it.volume, RetentionOwner::Admin(it.retention)));
        let mut owners = BTreeMap::new();
        owners.extend(unrecorded);
        owners.extend(self.stacks.values().flat_map(|it| it.retentions.clone()));
        owners
    }

    /// Adds to some changes the record of who has set the retentions that their services have, before and after.
    pub(super) fn record_retentions(&self, author: ChangeAuthorRole, changes: &mut Vec<Change>) {
        let mut stacks = BTreeMap::new();
        for change in changes.iter() {
            let Change::Put { object: Object::Service(service), .. } = change else { continue };
            let current = self.current_version(service.id).map(|it| &*it.spec);
            let new = changes.iter().find_map(|change| {
                let Change::Put { object: Object::SpecVersion(it), .. } = change else {
                    return None;
                };
                (it.service == service.id).then_some(&*it.spec)
            });
            let specs = || current.into_iter().chain(new).filter(|it| !it.is_one_off());
            if specs().flat_map(retentions_of).next().is_none() {
                continue;
            }
            let mut owners = self.retention_owners();
            if let Some(new) = new.filter(|_| author == ChangeAuthorRole::Admin) {
                let known = current.or_else(|| Some(self.primary_of_managed(new)?.spec));
                let changed = new.volumes_with_changed_backups(known);
                let set = retentions_of(new).filter(|it| changed.contains(it.source));
                owners.extend(set.map(|it| (it.volume, RetentionOwner::Admin(it.retention))));
            }
            for spec in specs() {
                for LabelledRetention { volume, .. } in retentions_of(spec) {
                    let owner = owners.get(&volume).cloned().unwrap_or(RetentionOwner::Deployer);
                    let recording =
                        self.stacks.values().find(|it| it.retentions.contains_key(&volume));
                    let name = recording.map_or_else(|| stack_of(&spec.labels), |it| &it.name);
                    let stack: &mut Stack =
                        stacks.entry(name.to_owned()).or_insert_with(|| self.stack_or_new(name));
                    stack.retentions.insert(volume, owner);
                }
            }
        }
        for mut stack in stacks.into_values() {
            stack.retentions.retain(|volume, owner| {
                *owner != RetentionOwner::Deployer || self.has_retention_after(changes, volume)
            });
            changes.extend(self.stack_change(stack));
        }
    }

    /// Whether any version of a service, to which a rollback may return, has a retention for a volume after some changes.
    fn has_retention_after(&self, changes: &[Change], volume: &str) -> bool {
        let written = || {
            changes.iter().filter_map(|it| {
                if let Change::Put { object, .. } = it { Some(object) } else { None }
            })
        };
        let is_removed = |id| {
            self.service(id).is_some_and(|it| it.removing)
                || written()
                    .any(|it| matches!(it, Object::Service(it) if it.id == id && it.removing))
        };
        let new = written()
            .filter_map(|it| if let Object::SpecVersion(it) = it { Some(it) } else { None });
        let mut versions = self.specs.values().chain(new);
        versions.any(|it| {
            retentions_of(&it.spec).any(|it| it.volume == volume) && !is_removed(it.service)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_a_volume_escapes_its_retention() {
        let sources = [
            "shop_db1",
            "shop_db12",
            "shop_db{{.Task.Slot}}",
            "{{.Service.Name}}{{.Task.Ordinal}}",
            "shop_db1{{.Task.Slot}}",
            "shop_{{.Task.Slot}}_db",
            "shop_web",
        ];
        let name = |source, slot| volume_name(source, "shop_db", Slot::Number(slot)).unwrap();
        let of = |source| pattern(&name(source, 1), &name(source, 2));
        for (one, other) in sources.into_iter().flat_map(|one| sources.map(|other| (one, other))) {
            let is_shared = (1..20).any(|a| (1..20).any(|b| name(one, a) == name(other, b)));
            assert!(!is_shared || may_be_same_volume(&of(one), &of(other)), "{one}, {other}");
            assert!(
                one != "shop_web" || other == one || !may_be_same_volume(&of(one), &of(other)),
                "{other}"
            );
        }
    }
}
