//! A stored secret or config, for the rules that are the same for both.

use std::sync::Arc;

use swarm_domain::access::ChangeAuthorRole;
use swarm_domain::secret::set_value::SetValue;
use swarm_domain::secret::{SecretOrConfigKind, SecretOrConfigSpec, Sensitive};
use swarm_domain::{Config, Format, Meta, Secret, Timestamp};

use crate::{Object, ObjectKey, SecretOrConfigConsumer, State};

#[derive(Clone, Debug)]
pub enum SecretOrConfig {
    Secret(Arc<Secret>),
    Config(Arc<Config>),
}

impl SecretOrConfig {
    pub const fn kind(&self) -> SecretOrConfigKind {
        match self {
            Self::Secret(_) => SecretOrConfigKind::Secret,
            Self::Config(_) => SecretOrConfigKind::Config,
        }
    }

    pub fn key(&self) -> ObjectKey {
        match self {
            Self::Secret(it) => ObjectKey::Secret(it.id),
            Self::Config(it) => ObjectKey::Config(it.id),
        }
    }

    pub fn meta(&self) -> Meta {
        match self {
            Self::Secret(it) => it.meta,
            Self::Config(it) => it.meta,
        }
    }

    pub fn spec(&self) -> &SecretOrConfigSpec {
        match self {
            Self::Secret(it) => &it.spec,
            Self::Config(it) => &it.spec,
        }
    }

    pub fn data(&self) -> &[u8] {
        match self {
            Self::Secret(it) => it.data.expose(),
            Self::Config(it) => &it.data,
        }
    }

    pub fn set_value(&self) -> Option<&SetValue> {
        match self {
            Self::Secret(it) => it.set_value.as_ref(),
            Self::Config(it) => it.set_value.as_ref(),
        }
    }

    /// Whether the content is a deployer's, which no admin has sent since.
    pub fn is_unconfirmed(&self) -> bool {
        match self {
            Self::Secret(it) => it.is_unconfirmed,
            Self::Config(it) => it.is_unconfirmed,
        }
    }

    /// Records that an author has sent the content. A deployer who repeats an admin's content does
    /// not become its author.
    #[must_use]
    pub fn sent_by(mut self, author: ChangeAuthorRole, state: &State) -> Self {
        let is_repeated =
            state.secret_or_config(self.key()).is_some_and(|it| it.data() == self.data());
        let is_unconfirmed = author != ChangeAuthorRole::Admin
            && state.format().has(Format::ADMIN_OWNERSHIP)
            && (!is_repeated || self.is_unconfirmed());
        match &mut self {
            Self::Secret(it) => Arc::make_mut(it).is_unconfirmed = is_unconfirmed,
            Self::Config(it) => Arc::make_mut(it).is_unconfirmed = is_unconfirmed,
        }
        self
    }

    /// Returns the object with other labels, and what its record of a set value has learnt from the update.
    #[must_use]
    pub fn with_spec(&self, spec: SecretOrConfigSpec, set_value: Option<SetValue>) -> Self {
        match self {
            Self::Secret(it) => {
                Self::Secret(Arc::new(Secret { spec, set_value, ..Secret::clone(it) }))
            }
            Self::Config(it) => {
                Self::Config(Arc::new(Config { spec, set_value, ..Config::clone(it) }))
            }
        }
    }

    #[must_use]
    pub fn with_value(&self, data: &[u8], record: SetValue) -> Self {
        match self {
            Self::Secret(it) => Self::Secret(Arc::new(Secret {
                data: Sensitive::new(data),
                set_value: Some(record),
                ..Secret::clone(it)
            })),
            Self::Config(it) => Self::Config(Arc::new(Config {
                data: data.into(),
                set_value: Some(record),
                ..Config::clone(it)
            })),
        }
    }

    pub fn to_object(&self) -> Object {
        match self {
            Self::Secret(it) => Object::Secret(Arc::clone(it)),
            Self::Config(it) => Object::Config(Arc::clone(it)),
        }
    }

    pub fn consumers(&self, state: &State, now: Timestamp) -> Vec<SecretOrConfigConsumer> {
        match self {
            Self::Secret(it) => state.users_of_secret(it, now),
            Self::Config(it) => state.users_of_config(it),
        }
    }
}

impl From<&Arc<Secret>> for SecretOrConfig {
    fn from(secret: &Arc<Secret>) -> Self {
        Self::Secret(Arc::clone(secret))
    }
}

impl From<&Arc<Config>> for SecretOrConfig {
    fn from(config: &Arc<Config>) -> Self {
        Self::Config(Arc::clone(config))
    }
}

impl State {
    pub(crate) fn secret_or_config(&self, key: ObjectKey) -> Option<SecretOrConfig> {
        if let ObjectKey::Secret(id) = key {
            return self.secrets.get(&id).map(Into::into);
        }
        let ObjectKey::Config(id) = key else { return None };
        self.configs.get(&id).map(Into::into)
    }

    pub fn secret_or_config_named(
        &self,
        kind: SecretOrConfigKind,
        name: &str,
    ) -> Option<SecretOrConfig> {
        match kind {
            SecretOrConfigKind::Secret => self.secrets_named(name).map(Into::into),
            SecretOrConfigKind::Config => self.configs_named(name).map(Into::into),
        }
    }

    pub fn secrets_or_configs(&self, kind: SecretOrConfigKind) -> Vec<SecretOrConfig> {
        match kind {
            SecretOrConfigKind::Secret => self.secrets.values().map(Into::into).collect(),
            SecretOrConfigKind::Config => self.configs.values().map(Into::into).collect(),
        }
    }
}
