//! Sets the value of a secret or config, and restarts the services that use it in the same commit.
//!
//! A service keeps its old tasks until those in its `depends_on` have restarted and are ready, for at most five minutes.
//! Backups, git, certificates and error pages need no restart. A job without a schedule moves from the cluster's secret to its
//! stack's new one only with its next deployment or run. A deployer can set its stack's values, unless they are shared, or used
//! by a service or setting that it may not change. An admin confirms such a value by setting it, or by a stack file with the
//! same content.

use std::sync::Arc;

use swarm_domain::access::{Permission, STACK, stack_of};
use swarm_domain::certificate::{ACME, BY_ACME, CERTIFICATE};
use swarm_domain::secret::set_value::{SetValue, name_in_stack};
use swarm_domain::secret::{
    SecretOrConfigKind, SecretOrConfigSpec, Sensitive, database_password, env_value,
};
use swarm_domain::{Config, ConfigId, Meta, Secret, SecretId, ServiceSpec};
use swarm_env::crypto::digest;
use swarm_state::{Change, Precondition, SecretOrConfig, State};

use super::check_certificate;
use crate::{App, Caller, ChangeOrigin, Error, RequestStateSnapshot, services};

/// A value, with the name that the user has given for its secret or config.
#[derive(Debug)]
pub struct NewValue {
    pub kind: SecretOrConfigKind,
    pub stack: Option<String>,
    pub name: String,
    pub data: Sensitive,
}

#[derive(Debug, Default)]
pub struct SetValueOutcome {
    /// The name of the secret or config in the cluster.
    pub name: String,
    pub created: bool,
    /// The names of the services that have the value once they have converged.
    pub services: Vec<String>,
    /// The names of the services that get the value with their next run.
    pub jobs: Vec<String>,
    pub warnings: Vec<String>,
}

/// Creates a secret or config, or replaces the value of all its versions.
pub async fn set_value(
    app: &App,
    by: &ChangeOrigin,
    value: &NewValue,
) -> Result<SetValueOutcome, Error> {
    let id = app.generate_id(value.kind.singular(), by, &app.store()?);
    let mut outcome = SetValueOutcome::default();
    let decide = |read: &RequestStateSnapshot| {
        let (changes, decided) = value.decide(read, &by.caller, id)?;
        outcome = decided;
        Ok(changes)
    };
    app.change(by, decide).await?;
    Ok(outcome)
}

impl NewValue {
    fn decide(
        &self,
        read: &RequestStateSnapshot,
        caller: &Caller,
        id: [u8; 16],
    ) -> Result<(Vec<Change>, SetValueOutcome), Error> {
        let (state, data) = (&read.view, self.data.expose());
        let first = self.first_version(state)?;
        let mut versions = state.secrets_or_configs(self.kind);
        versions.retain(|it| it.spec().version_family() == first.version_family());
        self.check(state, caller, &first, &versions)?;
        let mut outcome = SetValueOutcome {
            name: first.name.clone(),
            created: versions.is_empty(),
            warnings: self.shadowing_warnings(state, caller, &first.name),
            ..SetValueOutcome::default()
        };
        let (mut values, mut changes) = (Vec::new(), Vec::new());
        // Docker's client offers its file to the first version, whichever version has that content.
        let with_replaced = |mut record: SetValue| {
            for old in &versions {
                record.record_replaced(digest(old.data()));
            }
            record
        };
        for old in &versions {
            let mut record = old.set_value().cloned().unwrap_or_default();
            record.record_replaced(digest(old.data()));
            let new = old.with_value(data, with_replaced(record)).sent_by(caller.author(), state);
            changes.push(Change::Put {
                object: new.to_object(),
                expect: Precondition::SpecAt(old.meta().spec_revision),
            });
            values.push(new);
        }
        if versions.iter().all(|it| it.spec().name != first.name) {
            let precedes_file = versions.is_empty() && self.stack.is_some();
            let new = self
                .new_object(
                    id,
                    first,
                    with_replaced(SetValue { precedes_file, ..SetValue::default() }),
                )
                .sent_by(caller.author(), state);
            changes.push(Change::Put { object: new.to_object(), expect: Precondition::Absent });
            values.push(new);
        }
        for service in state.services_with_values(&values) {
            if caller.sees_service(state, service.id) {
                let spec = &services::current_version(read, &service)?.spec;
                check_variables(state, spec, &values)?;
                outcome.warnings.extend(password_warning(state, spec, &values));
                let is_job = state.gets_values_with_next_run(&service);
                let names = if is_job { &mut outcome.jobs } else { &mut outcome.services };
                names.push(service.name.clone());
            }
            if let Some(spec) = state.spec_for_values(&service, &values) {
                let (next, version) = services::with_new_spec(read, &service, spec)?;
                changes.extend(services::with_precondition(
                    next,
                    version,
                    service.meta.spec_revision,
                ));
            }
        }
        outcome.services.sort();
        outcome.jobs.sort();
        Ok((changes, outcome))
    }

    /// Returns the name and the stack's label of the object's first version. A stack's object can also be given by its full name.
    fn first_version(&self, state: &State) -> Result<SecretOrConfigSpec, Error> {
        let (stack, all) = (self.stack.as_deref(), state.secrets_or_configs(self.kind));
        let family_of = |name: &str| {
            let mut specs = all.iter().map(SecretOrConfig::spec);
            let found = specs.find(|it| match stack {
                Some(stack) => {
                    it.version_family() == (stack, name)
                        || it.name == name && stack_of(&it.labels) == stack
                }
                None => it.name == name,
            });
            found.map(SecretOrConfigSpec::version_family)
        };
        let full = stack.map_or_else(|| self.name.clone(), |it| name_in_stack(it, &self.name));
        let known = family_of(&full).or_else(|| family_of(&self.name));
        let (stack, name) = known.unwrap_or_else(|| (stack.unwrap_or_default(), &full));
        let mut spec =
            SecretOrConfigSpec { name: name.to_owned(), ..SecretOrConfigSpec::default() };
        spec.labels.extend((!stack.is_empty()).then(|| (STACK.to_owned(), stack.to_owned())));
        spec.validate().map_err(|error| {
            Error::invalid(format!("{} {name:?}: {}", self.kind.singular(), error.reason))
        })?;
        Ok(spec)
    }

    fn check(
        &self,
        state: &State,
        caller: &Caller,
        first: &SecretOrConfigSpec,
        versions: &[SecretOrConfig],
    ) -> Result<(), Error> {
        let (kind, name, data) = (self.kind.singular(), &first.name, self.data.expose());
        let labels = &versions.first().map_or(first, SecretOrConfig::spec).labels;
        let hint = if self.stack.is_none() {
            "; for a stack's own value, add `--stack STACK`"
        } else {
            ""
        };
        caller.authorize_account(|account| {
            account
                .may(Permission::Deploy, Some(labels), None)
                .map_err(|denied| format!("{denied}{hint}"))
        })?;
        let size = match self.kind {
            SecretOrConfigKind::Secret => SecretOrConfigSpec::validate_secret_size(data.len()),
            SecretOrConfigKind::Config => SecretOrConfigSpec::validate_config_size(data.len()),
        };
        size.map_err(|error| Error::invalid(error.reason))?;
        let named = state.secret_or_config_named(self.kind, name);
        if named.is_some_and(|it| it.spec().version_family() != first.version_family()) {
            return Err(Error::conflict(format!(
                "the name {name} is taken by a {kind} with another owner or letter case: choose another name, \
                 or give that one's exact name without `--stack`"
            )));
        }
        for spec in versions.iter().map(SecretOrConfig::spec) {
            if spec.labels.contains_key(ACME)
                || spec.labels.get(CERTIFICATE).is_some_and(|it| it == BY_ACME)
            {
                return Err(Error::invalid(format!(
                    "the cluster manages the {kind} {name} for ACME certificates: choose another name"
                )));
            }
            check_certificate(spec, data)?;
        }
        Ok(())
    }

    fn new_object(
        &self,
        id: [u8; 16],
        spec: SecretOrConfigSpec,
        record: SetValue,
    ) -> SecretOrConfig {
        let (meta, set_value) = (Meta::default(), Some(record));
        match self.kind {
            SecretOrConfigKind::Secret => {
                let (id, data) = (SecretId::from_bytes(id), self.data.clone());
                SecretOrConfig::Secret(Arc::new(Secret {
                    id,
                    meta,
                    spec,
                    data,
                    set_value,
                    is_unconfirmed: false,
                    protected_for: [].into(),
                }))
            }
            SecretOrConfigKind::Config => {
                let (id, data) = (ConfigId::from_bytes(id), self.data.expose().into());
                SecretOrConfig::Config(Arc::new(Config {
                    id,
                    meta,
                    spec,
                    data,
                    set_value,
                    is_unconfirmed: false,
                }))
            }
        }
    }

    /// Names the stacks that have an object of their own for this name, in case the user has forgotten `--stack`.
    fn shadowing_warnings(&self, state: &State, caller: &Caller, name: &str) -> Vec<String> {
        let (kind, all) = (self.kind.singular(), state.secrets_or_configs(self.kind));
        let visible = all.iter().map(SecretOrConfig::spec).filter(|it| caller.sees(&it.labels));
        let own = visible
            .map(SecretOrConfigSpec::version_family)
            .filter(|(stack, own)| *own == name_in_stack(stack, name));
        let mut warnings: Vec<_> = own
            .map(|(stack, _)| format!("stack {stack} keeps its own {kind} {name}: to set that one, add `--stack {stack}`"))
            .collect();
        warnings.sort();
        warnings.dedup();
        warnings
    }
}

/// Checks that the values that a service gets as environment variables are text.
fn check_variables(
    state: &State,
    spec: &ServiceSpec,
    values: &[SecretOrConfig],
) -> Result<(), Error> {
    let mut spec = spec.clone();
    for value in values.iter().filter(|it| !it.spec().is_template()) {
        let SecretOrConfig::Secret(secret) = value else { continue };
        state.use_own_value(&mut spec, value);
        let mut references = spec.task_template.containers().flat_map(|it| &it.secrets);
        if references.any(|it| it.secret_id == secret.id && it.env.is_some()) {
            env_value(value.data()).map_err(|reason| {
                Error::invalid(format!(
                    "service {} gets the secret as a variable, but the new value {reason}",
                    spec.name
                ))
            })?;
        }
    }
    Ok(())
}

/// Warns if a service is a database that gets one of these values as its password.
fn password_warning(
    state: &State,
    spec: &ServiceSpec,
    values: &[SecretOrConfig],
) -> Option<String> {
    let mut spec = spec.clone();
    values.iter().filter(|it| it.kind() == SecretOrConfigKind::Secret).find_map(|value| {
        state.use_own_value(&mut spec, value);
        database_password::warning_for_secret(&spec, &value.spec().name)
    })
}
