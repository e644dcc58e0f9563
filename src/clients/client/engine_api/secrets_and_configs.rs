//! The routes below `/secrets` and `/configs`, which have the same form.

use bytes::Bytes;
use serde::Serialize;
use swarm_api_types::secrets_and_configs::{SetValueRequest, SetValueResponse};
pub use swarm_domain::secret::SecretOrConfigKind;

use crate::filters::FilterArgs;
use crate::{ApiPath, Client, reply};

#[doc(hidden)]
impl Client {
    /// Lists the secrets or configs that match the filters.
    pub async fn list_payloads(
        &self,
        kind: SecretOrConfigKind,
        filters: &FilterArgs,
    ) -> anyhow::Result<Vec<reply::ApiSecretOrConfig>> {
        self.get(&ApiPath::new([kind.plural()]).filters(filters)).await
    }

    /// Returns a secret or config as JSON text.
    pub async fn inspect_payload_raw(
        &self,
        kind: SecretOrConfigKind,
        name: &str,
    ) -> anyhow::Result<Bytes> {
        self.get_raw(&ApiPath::new([kind.plural(), name])).await
    }

    /// Creates a secret or config.
    pub async fn create_payload(
        &self,
        kind: SecretOrConfigKind,
        spec: &impl Serialize,
    ) -> anyhow::Result<reply::CreateResponse> {
        self.post_for(&ApiPath::new([kind.plural(), "create"]), spec, None).await
    }

    /// Creates a secret or config or replaces its value, and restarts the services that use it.
    pub async fn set_value(
        &self,
        kind: SecretOrConfigKind,
        name: &str,
        request: &SetValueRequest,
    ) -> anyhow::Result<SetValueResponse> {
        self.post_for(&ApiPath::new(["x", "v1", kind.plural(), name, "value"]), request, None).await
    }

    /// Removes a secret or config.
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub async fn remove_payload(
        &self,
        kind: SecretOrConfigKind,
        name: &str,
        force: bool,
    ) -> anyhow::Result<()> {
        self.delete(&ApiPath::new([kind.plural(), name]).query("force", &force.to_string())).await
    }
}
