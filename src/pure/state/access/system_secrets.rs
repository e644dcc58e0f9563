//! Keeps deployers and operators away from the secrets with the cluster's own credentials: certificates, ACME state, the
//! keys that ACME settings name, the access keys of volume backups, and the credentials of git repositories.
//!
//! A deployer can end the use of an admin's backup keys or git token, so the secret itself records that use.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::certificate::{ACME, CERTIFICATE};
use swarm_domain::git_source::GitSource;
use swarm_domain::labels::BACKUP_CREDENTIALS;
use swarm_domain::secret::SystemSecretPurpose;
use swarm_domain::{Secret, SecretId, ServiceSpec};

use super::{AuthorizationResult, Authorizer};
use crate::{Change, Object, ObjectKey, Precondition, State};

impl State {
    /// Adds to some changes the protection of the secrets that their services and git sources name as an admin's credentials.
    /// What they name before the changes counts too, since an earlier release has recorded nothing.
    pub(super) fn record_protected_secrets(&self, changes: &mut Vec<Change>) {
        let named: BTreeSet<_> = changes.iter().flat_map(|it| self.admin_credentials(it)).collect();
        for (name, purpose) in named {
            let Some(named) = self.secrets_named(&name) else { continue };
            let family = named.spec.version_family();
            let versions = self.secrets.values().filter(|it| it.spec.version_family() == family);
            for secret in versions.filter(|it| !it.protected_for.contains(&purpose)) {
                protect(changes, secret, purpose);
            }
        }
    }

    fn admin_credentials(&self, change: &Change) -> Vec<(String, SystemSecretPurpose)> {
        let of_spec = |spec: &ServiceSpec| {
            Vec::from_iter(backup_credentials(spec).map(|it| (it, SystemSecretPurpose::Backups)))
        };
        let of_source = |source: &Arc<GitSource>| {
            let name =
                source.spec.credentials.clone().filter(|_| !self.is_owned_by_deployer(source));
            name.map(|it| (it, SystemSecretPurpose::GitRepository))
        };
        if let Change::Delete { key: ObjectKey::GitSource(id), .. } = change {
            return self.git_sources.get(id).and_then(of_source).into_iter().collect();
        }
        let Change::Put { object, .. } = change else { return Vec::new() };
        if let Object::GitSource(new) = object {
            return self
                .git_sources
                .get(&new.id)
                .into_iter()
                .chain([new])
                .filter_map(of_source)
                .collect();
        }
        if let Object::SpecVersion(new) = object {
            return of_spec(&new.spec);
        }
        let Object::Service(service) = object else { return Vec::new() };
        self.current_version(service.id).map(|it| of_spec(&it.spec)).unwrap_or_default()
    }

    fn is_owned_by_deployer(&self, source: &GitSource) -> bool {
        let access = self.cluster.as_ref().and_then(|it| it.spec.access.as_ref());
        let owner = source.owner.as_ref().and_then(|name| access?.account(name).ok());
        owner.is_some_and(|it| !it.is_admin())
    }
}

/// Adds a purpose to the write of a secret among some changes, or adds such a write.
fn protect(changes: &mut Vec<Change>, secret: &Secret, purpose: SystemSecretPurpose) {
    for change in changes.iter_mut() {
        if let Change::Put { object: Object::Secret(written), .. } = change
            && written.id == secret.id
        {
            Arc::make_mut(written).protected_for.insert(purpose);
            return;
        }
    }
    let mut protected = secret.clone();
    protected.protected_for.insert(purpose);
    let expect = Precondition::At(secret.meta.revision);
    changes.push(Change::Put { object: Object::Secret(Arc::new(protected)), expect });
}

/// The secrets that the backup labels of a spec name. Backups by hand use them too, so they need no schedule.
pub(super) fn backup_credentials(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
    mounts.filter_map(BackupPlan::from_labels).map(|it| it.credentials).filter(|it| !it.is_empty())
}

impl Authorizer<'_> {
    /// Authorizes the creation or update of a secret. Cluster settings refer to secrets by name, so a new secret can take
    /// the place of one that the cluster itself uses. An update that changes nothing is allowed, because `docker stack
    /// deploy` sends one for each secret.
    pub(super) fn check_secret_write(&self, new: &Secret) -> AuthorizationResult {
        match self.state.secrets.get(&new.id) {
            Some(old) if old.spec == new.spec && old.data == new.data => Ok(()),
            Some(old) => refuse(
                "change",
                old,
                [&**old, new].into_iter().find_map(|it| self.uses_of_any_version(it).pop_first()),
            ),
            None => refuse("create", new, self.uses_of_any_version(new).pop_first()),
        }
    }

    /// Authorizes the removal of a secret.
    pub(super) fn check_secret_removal(&self, id: SecretId) -> AuthorizationResult {
        let secret = self.state.secrets.get(&id);
        secret.map_or(Ok(()), |secret| refuse("remove", secret, self.uses(secret).pop_first()))
    }

    /// Authorizes the secrets that a spec's containers mount. Accounts with the deployer role may not change a service
    /// that mounts a secret which the cluster itself uses, since a new image could read it. The exception is backup
    /// credentials that the service already has.
    pub(super) fn check_mounted_secrets(
        &self,
        spec: &ServiceSpec,
        before: Option<&ServiceSpec>,
    ) -> AuthorizationResult {
        let had: Vec<SecretId> = before.into_iter().flat_map(mounted_secrets).collect();
        mounted_secrets(spec).filter_map(|id| self.state.secrets.get(&id)).try_for_each(|secret| {
            let is_kept = |used: &SystemSecretPurpose| {
                *used == SystemSecretPurpose::Backups && had.contains(&secret.id)
            };
            refuse(
                "deploy a service with",
                secret,
                self.uses_of_any_version(secret).into_iter().find(|it| !is_kept(it)),
            )
        })
    }

    /// Authorizes the use of a secret as the credentials of a git repository, to which its content is sent.
    pub(super) fn check_git_credentials(&self, secret: &Secret) -> AuthorizationResult {
        let other_use = self
            .uses_of_any_version(secret)
            .into_iter()
            .find(|it| *it != SystemSecretPurpose::GitRepository);
        refuse("follow a repository with", secret, other_use)
    }

    /// A new value goes to all versions of a secret, so each of them can reveal what the cluster uses.
    fn uses_of_any_version(&self, secret: &Secret) -> BTreeSet<SystemSecretPurpose> {
        let family = secret.spec.version_family();
        let others = self
            .state
            .secrets
            .values()
            .filter(|it| it.id != secret.id && it.spec.version_family() == family);
        std::iter::once(secret)
            .chain(others.map(AsRef::as_ref))
            .flat_map(|it| self.uses(it))
            .collect()
    }

    /// Returns what the cluster uses a secret for, and what an admin has used it for.
    fn uses(&self, secret: &Secret) -> BTreeSet<SystemSecretPurpose> {
        let (state, labels) = (self.state, &secret.spec.labels);
        let is_named = |name: &str| name.eq_ignore_ascii_case(&secret.spec.name);
        let acme = state.cluster.iter().filter_map(|cluster| cluster.spec.acme.as_ref());
        let is_for_acme = labels.contains_key(ACME)
            || acme.flat_map(|it| it.secrets()).any(|(it, _)| is_named(it));
        let services = state.services.values().filter(|service| !service.removing);
        let specs = services.filter_map(|service| state.current_spec(service));
        let limits = state.cluster.iter().flat_map(|it| it.spec.stacks.iter().flatten());
        let mut allowed =
            limits.flat_map(|it| &it.backup_labels).filter_map(|it| it.split_once('='));
        let is_for_backups = specs.flat_map(|it| backup_credentials(it)).any(|it| is_named(&it))
            || allowed.any(|(key, name)| key == BACKUP_CREDENTIALS && is_named(name));
        let mut of_git = state.git_sources.values().filter_map(|it| it.spec.credentials.as_deref());
        let current = [
            labels.contains_key(CERTIFICATE).then_some(SystemSecretPurpose::Certificate),
            is_for_acme.then_some(SystemSecretPurpose::Acme),
            is_for_backups.then_some(SystemSecretPurpose::Backups),
            of_git.any(is_named).then_some(SystemSecretPurpose::GitRepository),
        ];
        current.into_iter().flatten().chain(secret.protected_for.iter().copied()).collect()
    }
}

fn mounted_secrets(spec: &ServiceSpec) -> impl Iterator<Item = SecretId> {
    spec.task_template.containers().flat_map(|it| &it.secrets).map(|it| it.secret_id)
}

fn refuse(
    action: &str,
    secret: &Secret,
    system_use: Option<SystemSecretPurpose>,
) -> AuthorizationResult {
    system_use.map_or(Ok(()), |system_use| {
        Err(format!(
            "only an admin may {action} the secret {}, because it is for {system_use}: use \
             another secret, or ask an admin",
            secret.spec.name
        ))
    })
}
