//! Creates, updates and removes secrets and configs.

pub mod set_values;

use std::sync::Arc;

use swarm_domain::access::{Account, Permission};
use swarm_domain::certificate::{self, CERTIFICATE};
use swarm_domain::secret::set_value::SetValue;
use swarm_domain::secret::{SecretOrConfigSpec, Sensitive};
use swarm_domain::text::hex;
use swarm_domain::validate::InvalidField;
use swarm_domain::{Config, ConfigId, Meta, Revision, Secret, SecretId};
use swarm_env::crypto::{check_site_key, constant_time_eq, digest};
use swarm_state::{Change, ObjectKey, Precondition, SecretOrConfig, SecretOrConfigConsumer, State};

use super::cluster::imported_ids;
use super::error::{Error, GrpcStatusCode};
use super::{App, Caller, ChangeOrigin, lookup};

/// A request to create or update a secret or config. In an update, `data` may be absent.
#[derive(Debug)]
pub struct SecretOrConfigRequest {
    pub spec: SecretOrConfigSpec,
    pub data: Option<Vec<u8>>,
    /// Whether a new secret gets a random value, which then counts as set.
    pub generate: bool,
}

impl SecretOrConfigRequest {
    /// Validates the request for a new secret or config and returns its spec and data.
    fn checked(
        self,
        check_size: fn(usize) -> Result<(), InvalidField>,
    ) -> Result<(SecretOrConfigSpec, Vec<u8>), Error> {
        let data = self.data.unwrap_or_default();
        let checked = self.spec.validate().and_then(|()| check_size(data.len()));
        // Docker's error texts do not name the field.
        checked.map_err(|error| Error::control(GrpcStatusCode::InvalidArgument, error.reason))?;
        Ok((self.spec, data))
    }

    /// Returns a secret or config with the labels from an update request. Rejects one that changes anything else. A deployment
    /// sends the content of its file, which a set value may override. An admin's equal content confirms a deployer's.
    fn labels_only(
        self,
        stored: &SecretOrConfig,
        caller: &Caller,
        state: &State,
    ) -> Result<SecretOrConfig, Error> {
        let (wanted, data) = (self.spec, self.data.filter(|it| !it.is_empty()));
        let (mut current, mut set_value) = (stored.spec().clone(), stored.set_value().cloned());
        let is_equal = data.as_ref().is_some_and(|data| constant_time_eq(data, stored.data()));
        let mut same_data = is_equal || data.is_none();
        if let (Some(set_value), Some(data)) = (&mut set_value, &data) {
            if set_value.precedes_file {
                current.extra.clone_from(&wanted.extra);
                current.validate().map_err(|error| Error::invalid(error.reason))?;
            }
            same_data |= set_value.overrides(&digest(data));
            set_value.record_file(digest(data));
        }
        let same_name = wanted.name.is_empty() || wanted.name == current.name;
        let same_rest = wanted.extra.is_empty() || wanted.extra == current.extra;
        if !(same_name && same_data && same_rest) {
            let text = "only updates to Labels are allowed";
            return Err(Error::control(GrpcStatusCode::ContentImmutable, text));
        }
        // Otherwise, the stored content may be a template that the sender's is not.
        let is_sent = is_equal && wanted.extra == current.extra;
        let updated =
            stored.with_spec(SecretOrConfigSpec { labels: wanted.labels, ..current }, set_value);
        Ok(if is_sent { updated.sent_by(caller.author(), state) } else { updated })
    }
}

/// Returns 256 random bits as hexadecimal digits, which need no quoting in a URL, a shell or SQL.
pub fn random_value(app: &App) -> Vec<u8> {
    hex::encode(&app.env.entropy.key()).into_bytes()
}

pub(super) fn check_certificate(spec: &SecretOrConfigSpec, data: &[u8]) -> Result<(), Error> {
    if spec.labels.contains_key(CERTIFICATE) {
        let checked = certificate::check_pem(data).and_then(|_| Ok(check_site_key(data)?));
        checked.map_err(|error| Error::invalid(format!("label {CERTIFICATE}: {error}")))?;
    }
    Ok(())
}

fn put(object: &SecretOrConfig, expect: Precondition) -> Vec<Change> {
    vec![Change::Put { object: object.to_object(), expect }]
}

/// A deployment compares contents with an update at revision 0, which must not cost a Raft entry.
fn refuse_comparison(at: Revision) -> Result<(), Error> {
    if at == Revision(0) {
        return Err(Error::control(GrpcStatusCode::OutOfSequence, "update out of sequence"));
    }
    Ok(())
}

fn delete(key: ObjectKey) -> Vec<Change> {
    vec![Change::Delete { key, expect: Precondition::Present }]
}

pub async fn create_secret(
    app: &App,
    by: &ChangeOrigin,
    mut request: SecretOrConfigRequest,
) -> Result<SecretId, Error> {
    let store = app.store()?;
    let set_value = request.generate.then(SetValue::default);
    if request.generate {
        request.data = Some(random_value(app));
    }
    let (spec, data) = request.checked(SecretOrConfigSpec::validate_secret_size)?;
    check_certificate(&spec, &data)?;
    let id = SecretId::from_bytes(app.generate_id("secret", by, &store));
    let id = imported_ids::chosen_or(app, by, ObjectKey::Secret, id).await?;
    let secret = Secret {
        id,
        meta: Meta::default(),
        spec,
        data: Sensitive::new(&data),
        set_value,
        is_unconfirmed: false,
        protected_for: [].into(),
    };
    let object =
        SecretOrConfig::Secret(Arc::new(secret)).sent_by(by.caller.author(), &store.view());
    app.propose(&store, by, put(&object, Precondition::Absent)).await?;
    Ok(id)
}

/// Updates the labels of a secret. Fails if the secret has changed since revision `at`, which the client last read.
pub async fn update_secret_labels(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    at: Revision,
    request: SecretOrConfigRequest,
) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let secret = lookup::secret(&read.view, text)?;
    let object = request.labels_only(&secret.into(), &by.caller, &read.view)?;
    refuse_comparison(at)?;
    app.propose(&read.store, by, put(&object, Precondition::SpecAt(at))).await?;
    Ok(())
}

/// Whether a secret or config is removed only if it is unused, or even if a service label or a cluster setting refers to
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretOrConfigRemovalMode {
    IfUnused,
    /// The secret or config is removed even if labels or settings refer to it. Use by containers still prevents the
    /// removal, because their tasks could no longer start.
    Forced,
}

/// The text that stands for the consumers of a secret or config that the caller may not see.
pub const HIDDEN_CONSUMER: &str = "an object that this account may not see";

/// Returns the weakest mode in which a secret or config with these consumers can be removed; `None` if containers use it.
pub fn required_removal_mode(
    users: &[SecretOrConfigConsumer],
) -> Option<SecretOrConfigRemovalMode> {
    if users.iter().any(|it| matches!(it, SecretOrConfigConsumer::Containers(_))) {
        return None;
    }
    Some(if users.iter().any(SecretOrConfigConsumer::is_current) {
        SecretOrConfigRemovalMode::Forced
    } else {
        SecretOrConfigRemovalMode::IfUnused
    })
}

/// Whether the caller has the permission to remove a secret or config, regardless of its consumers.
pub fn may_remove(state: &State, caller: &Caller, key: ObjectKey) -> bool {
    caller.authorize_changes(state, &delete(key)).is_ok()
}

/// Whether the caller may read the content of a config, which takes the permission to change the config.
pub fn may_read_content(caller: &Caller, config: &Config) -> bool {
    let may_change = |account: &Account| {
        let labels = Some(&config.spec.labels);
        account.may(Permission::Deploy, labels, None).map_err(|it| it.to_string())
    };
    caller.authorize_account(may_change).is_ok()
}

impl SecretOrConfigRemovalMode {
    /// Checks that a secret or config with these consumers can be removed in this mode. The error names only the consumers
    /// that the caller may see.
    fn check(
        self,
        state: &State,
        caller: &Caller,
        kind: &str,
        name: &str,
        users: &[SecretOrConfigConsumer],
    ) -> Result<(), Error> {
        let is_visible = |it: &SecretOrConfigConsumer| caller.sees_consumer(state, it);
        let remedy = match required_removal_mode(users) {
            // The state machine rejects the removal of what containers use, with Docker's message.
            None if users.iter().all(is_visible) => return Ok(()),
            None => "ask an admin".to_owned(),
            Some(required) if required == Self::IfUnused || self == Self::Forced => return Ok(()),
            Some(_) => {
                format!(
                    "replace it there first, or remove it anyway with `swarm {kind} rm --force {name}`"
                )
            }
        };
        let mut texts: Vec<String> =
            users.iter().filter(|it| is_visible(it)).map(ToString::to_string).collect();
        if texts.len() < users.len() {
            texts.push(HIDDEN_CONSUMER.to_owned());
        }
        Err(Error::invalid(format!("{kind} '{name}' is in use by {}: {remedy}", texts.join(", "))))
    }
}

/// Removes a secret that nothing uses.
pub async fn remove_secret(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    removal: SecretOrConfigRemovalMode,
) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let secret = lookup::secret(&read.view, text)?;
    let users = read.view.users_of_secret(secret, app.env.clock.now());
    removal.check(&read.view, &by.caller, "secret", &secret.spec.name, &users)?;
    app.propose(&read.store, by, delete(ObjectKey::Secret(secret.id))).await?;
    Ok(())
}

pub async fn create_config(
    app: &App,
    by: &ChangeOrigin,
    request: SecretOrConfigRequest,
) -> Result<ConfigId, Error> {
    let store = app.store()?;
    let (spec, data) = request.checked(SecretOrConfigSpec::validate_config_size)?;
    let id = ConfigId::from_bytes(app.generate_id("config", by, &store));
    let id = imported_ids::chosen_or(app, by, ObjectKey::Config, id).await?;
    let config = Config {
        id,
        meta: Meta::default(),
        spec,
        data: data.into(),
        set_value: None,
        is_unconfirmed: false,
    };
    let object =
        SecretOrConfig::Config(Arc::new(config)).sent_by(by.caller.author(), &store.view());
    app.propose(&store, by, put(&object, Precondition::Absent)).await?;
    Ok(id)
}

/// Updates the labels of a config. Fails if the config has changed since revision `at`, which the client last read.
pub async fn update_config_labels(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    at: Revision,
    request: SecretOrConfigRequest,
) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let config = lookup::config(&read.view, text)?;
    let object = request.labels_only(&config.into(), &by.caller, &read.view)?;
    refuse_comparison(at)?;
    app.propose(&read.store, by, put(&object, Precondition::SpecAt(at))).await?;
    Ok(())
}

/// Removes a config that nothing uses.
pub async fn remove_config(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    removal: SecretOrConfigRemovalMode,
) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let config = lookup::config(&read.view, text)?;
    let users = read.view.users_of_config(config);
    removal.check(&read.view, &by.caller, "config", &config.spec.name, &users)?;
    app.propose(&read.store, by, delete(ObjectKey::Config(config.id))).await?;
    Ok(())
}
