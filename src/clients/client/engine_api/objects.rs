//! The routes that have the same form for networks, secrets, configs and services, for code that handles all objects of a
//! stack alike.

use anyhow::Context as _;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::filters::FilterArgs;
use crate::{ApiPath, Client, reply};

/// The kinds of objects in a stack (networks, secrets, configs and services), in the order in which a deployment creates
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    Network,
    Secret,
    Config,
    /// A cluster volume. Its routes have another form: see `extensions/cluster_volumes`.
    Volume,
    Service,
}

impl ObjectKind {
    /// Returns the singular name of the object kind, such as `service`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Volume => "volume",
            Self::Service => "service",
        }
    }

    /// The plural name of the object kind, as used in API paths.
    const fn plural(self) -> &'static str {
        match self {
            Self::Network => "networks",
            Self::Secret => "secrets",
            Self::Config => "configs",
            Self::Volume => "volumes",
            Self::Service => "services",
        }
    }
}

#[doc(hidden)]
impl Client {
    /// Lists the objects of a kind that match the filters.
    pub async fn list_objects<T: DeserializeOwned>(
        &self,
        kind: ObjectKind,
        filters: &FilterArgs,
    ) -> anyhow::Result<Vec<T>> {
        self.get(&ApiPath::new([kind.plural()]).filters(filters)).await
    }

    /// Returns an object by name or ID.
    pub async fn inspect_object<T: DeserializeOwned>(
        &self,
        kind: ObjectKind,
        name: &str,
    ) -> anyhow::Result<T> {
        self.get(&ApiPath::new([kind.plural(), name])).await
    }

    /// Returns a secret or config together with the objects that use it.
    pub(crate) async fn inspect_with_consumers(
        &self,
        kind: ObjectKind,
        id: &str,
    ) -> anyhow::Result<reply::ApiSecretOrConfig> {
        self.get(&ApiPath::new([kind.plural(), id]).query("users", "true")).await
    }

    /// Creates an object and returns its ID.
    pub async fn create_object(&self, kind: ObjectKind, spec: &Value) -> anyhow::Result<String> {
        self.import_object(kind, spec, None).await
    }

    /// Creates an object and returns its ID, which is `id` if that is given.
    pub async fn import_object(
        &self,
        kind: ObjectKind,
        spec: &Value,
        id: Option<&str>,
    ) -> anyhow::Result<String> {
        let route = ApiPath::new([kind.plural(), "create"]).optional_query("importId", id);
        let created: Value = self.post_for(&route, spec, None).await?;
        let id = created.get("ID").or_else(|| created.get("Id")).and_then(Value::as_str);
        Ok(id.context("the daemon's response contains no ID")?.to_owned())
    }

    /// Replaces the spec of an object, unless its version differs from `version`.
    pub async fn update_object(
        &self,
        kind: ObjectKind,
        (id, version): (&str, u64),
        spec: &Value,
    ) -> anyhow::Result<()> {
        let route = ApiPath::new([kind.plural(), id, "update"]);
        self.post(&route.query("version", &version.to_string()), spec).await
    }

    pub(crate) async fn remove_object(&self, kind: ObjectKind, id: &str) -> anyhow::Result<()> {
        self.delete(&ApiPath::new([kind.plural(), id])).await
    }
}
