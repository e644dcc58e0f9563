//! The API routes that manage admission webhooks and preview their changes.

use swarm_api_types::admission_webhooks::{
    AdmissionWebhookResponse, MutationPreviewRequest, MutationPreviewResponse,
    SetAdmissionWebhookRequest,
};

use crate::{ApiPath, Client};

fn webhooks_path() -> ApiPath {
    ApiPath::new(["x", "v1", "admission", "webhooks"])
}

#[doc(hidden)]
impl Client {
    pub async fn list_admission_webhooks(&self) -> anyhow::Result<Vec<AdmissionWebhookResponse>> {
        self.get(&webhooks_path()).await
    }

    /// Adds an admission webhook, or replaces the one with the same name.
    pub async fn set_admission_webhook(
        &self,
        request: &SetAdmissionWebhookRequest,
    ) -> anyhow::Result<()> {
        self.post(&webhooks_path(), request).await
    }

    pub async fn remove_admission_webhook(&self, name: &str) -> anyhow::Result<()> {
        self.delete(&ApiPath::new(["x", "v1", "admission", "webhooks", name])).await
    }

    /// Asks the daemon what the mutating admission webhooks would make of some service specs.
    pub(crate) async fn preview_mutations(
        &self,
        request: &MutationPreviewRequest,
    ) -> anyhow::Result<MutationPreviewResponse> {
        self.post_for(&ApiPath::new(["x", "v1", "admission", "preview"]), request, None).await
    }
}
