//! Authorizes writes of secrets and configs. A new value changes everything that uses it, also what is not restarted.
//!
//! A deployer's value and a service that needs an admin do not meet, whichever of the two comes first.

use std::collections::BTreeSet;

use swarm_domain::ServiceSpec;
use swarm_domain::access::{AccessRole, Account, Permission, RoleGrant, SHARED};
use swarm_domain::text::shell;

use super::system_secrets::backup_credentials;
use super::{AuthorizationResult, Authorizer};
use crate::secrets::set_values::references;
use crate::{Change, Object, SecretOrConfig, SecretOrConfigConsumer, State};

impl State {
    /// Checks that some changes give no deployer's value to a service that needs an admin, or to backups as their credentials.
    pub fn check_unconfirmed_values(&self, changes: &[Change]) -> AuthorizationResult {
        for change in changes {
            let Change::Put { object: Object::SpecVersion(new), .. } = change else { continue };
            // A one-off task has the values of the service that it copies.
            if new.spec.is_one_off() {
                continue;
            }
            let current = self.current_version(new.service);
            let had = current.map(|it| self.unconfirmed_values(&it.spec)).unwrap_or_default();
            let is_written = |value: &SecretOrConfig| {
                changes.iter().any(
                    |it| matches!(it, Change::Put { object, .. } if object.key() == value.key()),
                )
            };
            let mut values = self.unconfirmed_values(&new.spec);
            // A write of the value itself is an admin's, or is authorized against its users.
            values
                .retain(|value| !is_written(value) && had.iter().all(|it| it.key() != value.key()));
            if let Some(value) = values.first() {
                let (kind, name) = (value.kind().singular(), shell::quote(&value.spec().name));
                return Err(format!(
                    "a deployer has set the value of the {kind} {name}, and service {} would use it with a setting that \
                     needs an admin: as an admin, confirm or replace the value with `swarm {kind} set {name} FILE`",
                    new.spec.name
                ));
            }
        }
        Ok(())
    }

    /// Returns the deployers' values that a spec uses with what needs an admin.
    fn unconfirmed_values(&self, spec: &ServiceSpec) -> Vec<SecretOrConfig> {
        let mounted = references(spec).filter_map(|(_, key, _)| self.secret_or_config(key));
        let credentials =
            backup_credentials(spec).filter_map(|it| self.secrets_named(&it).map(Into::into));
        let mounted = mounted.filter(|it| it.is_unconfirmed() && self.needs_admin(spec));
        mounted.chain(credentials.filter(SecretOrConfig::is_unconfirmed)).collect()
    }

    /// Whether not even a deployer of the whole cluster may change a service with this spec.
    fn needs_admin(&self, spec: &ServiceSpec) -> bool {
        let account =
            Account { grants: vec![RoleGrant::of(AccessRole::Deployer)], ..Account::default() };
        Authorizer { state: self, account: &account, changes: &[] }.spec(spec, Some(spec)).is_err()
    }
}

impl Authorizer<'_> {
    pub(super) fn secret_or_config(&self, new: &SecretOrConfig) -> AuthorizationResult {
        let (kind, spec) = (new.kind().singular(), new.spec());
        let old = self.state.secret_or_config(new.key());
        let before = old.as_ref().map(|it| &it.spec().labels);
        self.check_labelled_object(kind, &spec.name, before, &spec.labels)?;
        let is_kept = old.is_some_and(|it| it.set_value().is_some() && it.data() == new.data());
        if new.set_value().is_none() || is_kept || self.may_change_users(new) {
            return Ok(());
        }
        Err(format!(
            "the {kind} {} is shared, or used by a service or setting that this account may not change: ask an \
             admin to set its value",
            spec.name
        ))
    }

    fn may_change_users(&self, new: &SecretOrConfig) -> bool {
        let state = self.state;
        let deploys = |labels| self.require(Permission::Deploy, labels, None).is_ok();
        if new.spec().labels.contains_key(SHARED) && !deploys(None) {
            return false;
        }
        let may_change_consumer = |consumer: &SecretOrConfigConsumer| {
            let (SecretOrConfigConsumer::Containers(name)
            | SecretOrConfigConsumer::ErrorPage(name)) = consumer
            else {
                return false;
            };
            state
                .service_named(name)
                .is_some_and(|it| deploys(Some(state.labels_of_service(it.id))))
        };
        // A rollback would run the previous version with the new value, and so would a task that an update has not reached.
        let may_change_services = state.user_services().filter(|it| !it.removing).all(|service| {
            let user = |number| {
                state
                    .spec(service.id, number)
                    .map(|it| &*it.spec)
                    .filter(|it| state.gets_value(it, new))
            };
            let live =
                state.tasks_of(service.id).filter(|it| it.is_live() && it.spec != service.current);
            let earlier: BTreeSet<_> = live.map(|it| it.spec).chain(service.previous).collect();
            user(service.current).is_none_or(|it| self.spec(it, Some(it)).is_ok())
                && earlier.into_iter().filter_map(user).all(|it| {
                    deploys(Some(&it.labels))
                        && it.host_access().is_empty()
                        && !state.needs_admin(it)
                })
        });
        may_change_services && new.consumers(state, state.clock).iter().all(may_change_consumer)
    }
}
