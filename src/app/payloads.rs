//! Secrets and configs: small payloads for containers.

use std::sync::Arc;

use super::error::{Code, Error};
use super::{App, Requester, admit, lookup};
use crate::domain::certificate::{self, CERTIFICATE};
use crate::domain::secret::{PayloadSpec, Sensitive};
use crate::domain::validate::InvalidField;
use crate::domain::{Config, ConfigId, Meta, Revision, Secret, SecretId};
use crate::env::seal::{check_site_key, same};
use crate::raft::Store;
use crate::state::{Change, Expect, Object, ObjectKey};

/// What a user says of a payload; without data where it stays.
#[derive(Debug)]
pub(crate) struct PayloadWish {
    pub(crate) spec: PayloadSpec,
    pub(crate) data: Option<Vec<u8>>,
}

impl PayloadWish {
    /// The data of a new payload, checked with the rest.
    fn checked(
        self,
        check_size: fn(usize) -> Result<(), InvalidField>,
    ) -> Result<(PayloadSpec, Vec<u8>), Error> {
        let data = self.data.unwrap_or_default();
        let checked = self.spec.validate().and_then(|()| check_size(data.len()));
        // Docker's error texts do not name the field.
        checked.map_err(|error| Error::control(Code::InvalidArgument, error.reason))?;
        Ok((self.spec, data))
    }

    /// Accepts new labels for what there is, and refuses all other changes.
    fn labels_only(self, current: &PayloadSpec, has: &[u8]) -> Result<PayloadSpec, Error> {
        let Self { spec: wanted, data } = self;
        let same_name = wanted.name.is_empty() || wanted.name == current.name;
        let same_data = data.is_none_or(|data| data.is_empty() || same(&data, has));
        let same_rest = wanted.extra.is_empty() || wanted.extra == current.extra;
        if !(same_name && same_data && same_rest) {
            let text = "only updates to Labels are allowed";
            return Err(Error::control(Code::InvalidArgument, text));
        }
        Ok(PayloadSpec { labels: wanted.labels, ..current.clone() })
    }
}

/// Refuses templates while a manager runs the previous release, which would give tasks the template
/// itself.
fn check_template(store: &Store, spec: &PayloadSpec) -> Result<(), Error> {
    let text = "templates in secrets and configs";
    if spec.is_template() { admit::needs_format(&store.view(), text) } else { Ok(()) }
}

fn put(object: Object, expect: Expect) -> Vec<Change> {
    vec![Change::Put { object, expect }]
}

/// Creates a secret.
pub(crate) async fn create_secret(
    app: &App,
    by: &Requester,
    wish: PayloadWish,
) -> Result<SecretId, Error> {
    let store = app.store()?;
    let (spec, data) = wish.checked(PayloadSpec::validate_secret_size)?;
    check_template(&store, &spec)?;
    if spec.labels.contains_key(CERTIFICATE) {
        let checked = certificate::check_pem(&data).and_then(|_| Ok(check_site_key(&data)?));
        checked.map_err(|error| Error::invalid(format!("label {CERTIFICATE}: {error}")))?;
    }
    let id = SecretId::from_bytes(app.draw("secret", by, &store));
    let secret = Secret { id, meta: Meta::default(), spec, data: Sensitive::new(&data) };
    let object = Object::Secret(Arc::new(secret));
    app.propose(&store, by, put(object, Expect::Absent)).await?;
    Ok(id)
}

/// Gives a secret other labels, if nobody has changed it since the user has read it `at` a revision.
pub(crate) async fn label_secret(
    app: &App,
    by: &Requester,
    (text, at): (&str, Revision),
    wish: PayloadWish,
) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let secret = lookup::secret(&read.view, text)?;
    let spec = wish.labels_only(&secret.spec, secret.data.expose())?;
    let object = Object::Secret(Arc::new(Secret { spec, ..(**secret).clone() }));
    app.propose(&read.store, by, put(object, Expect::SpecAt(at))).await?;
    Ok(())
}

/// Removes a secret that no service uses.
pub(crate) async fn remove_secret(app: &App, by: &Requester, text: &str) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let secret = lookup::secret(&read.view, text)?;
    let acme = read.view.cluster.as_ref().and_then(|cluster| cluster.spec.acme.as_ref());
    if acme.is_some_and(|acme| acme.dns_secret == secret.spec.name) {
        return Err(Error::invalid(format!(
            "secret '{}' is in use by the orders of certificates: name another one first (swarm update --acme-dns-secret)",
            secret.spec.name
        )));
    }
    let key = ObjectKey::Secret(secret.id);
    let change = Change::Delete { key, expect: Expect::Present };
    app.propose(&read.store, by, vec![change]).await?;
    Ok(())
}

/// Creates a config.
pub(crate) async fn create_config(
    app: &App,
    by: &Requester,
    wish: PayloadWish,
) -> Result<ConfigId, Error> {
    let store = app.store()?;
    let (spec, data) = wish.checked(PayloadSpec::validate_config_size)?;
    check_template(&store, &spec)?;
    let id = ConfigId::from_bytes(app.draw("config", by, &store));
    let config = Config { id, meta: Meta::default(), spec, data: data.into() };
    let object = Object::Config(Arc::new(config));
    app.propose(&store, by, put(object, Expect::Absent)).await?;
    Ok(id)
}

/// Gives a config other labels, as [`label_secret`] does.
pub(crate) async fn label_config(
    app: &App,
    by: &Requester,
    (text, at): (&str, Revision),
    wish: PayloadWish,
) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let config = lookup::config(&read.view, text)?;
    let spec = wish.labels_only(&config.spec, &config.data)?;
    let object = Object::Config(Arc::new(Config { spec, ..(**config).clone() }));
    app.propose(&read.store, by, put(object, Expect::SpecAt(at))).await?;
    Ok(())
}

/// Removes a config that no service uses.
pub(crate) async fn remove_config(app: &App, by: &Requester, text: &str) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let key = ObjectKey::Config(lookup::config(&read.view, text)?.id);
    let change = Change::Delete { key, expect: Expect::Present };
    app.propose(&read.store, by, vec![change]).await?;
    Ok(())
}
