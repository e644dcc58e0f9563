//! The routes below `/x/v1/stacks/{name}` that record and read the history of a stack.

use swarm_api_types::stacks::stack_history::{
    BeginDeployRequest, BeginDeployResponse, DeployFilesResponse, DeploySummary,
    StackHistoryResponse, StackSnapshotResponse,
};
use swarm_domain::stack::{DeployFile, DeployNumber, DeployProgress, StackSnapshot};

use crate::{ApiPath, Client};

fn stack_path(stack: &str, name: &str) -> ApiPath {
    ApiPath::new(["x", "v1", "stacks", stack, name])
}

fn deploy_path(stack: &str, number: DeployNumber) -> ApiPath {
    stack_path(stack, "history").join([number.to_string().as_str()])
}

#[doc(hidden)]
impl Client {
    /// Lists the recorded deployments of a stack, oldest first.
    pub async fn stack_history(&self, stack: &str) -> anyhow::Result<Vec<DeploySummary>> {
        Ok(self.stack_history_with_files(stack).await?.deploys)
    }

    /// Lists the recorded deployments of a stack, and names the one whose files are in effect.
    pub(crate) async fn stack_history_with_files(
        &self,
        stack: &str,
    ) -> anyhow::Result<StackHistoryResponse> {
        self.get(&stack_path(stack, "history")).await
    }

    /// Returns the services and networks that a deployment has specified.
    pub async fn recorded_snapshot(
        &self,
        stack: &str,
        number: DeployNumber,
    ) -> anyhow::Result<StackSnapshotResponse> {
        self.get(&deploy_path(stack, number)).await
    }

    /// Returns the services and networks of a stack as they are now.
    pub async fn current_snapshot(&self, stack: &str) -> anyhow::Result<StackSnapshot> {
        let response: StackSnapshotResponse = self.get(&stack_path(stack, "current")).await?;
        Ok(response.snapshot)
    }

    /// Returns a stack as a deployment has specified it, or else as it is now, and names the services that have changed
    /// since the deployment `since`.
    pub(crate) async fn snapshot_since(
        &self,
        stack: &str,
        number: Option<DeployNumber>,
        since: Option<DeployNumber>,
    ) -> anyhow::Result<StackSnapshotResponse> {
        let path = number.map_or_else(|| stack_path(stack, "current"), |it| deploy_path(stack, it));
        self.get(&path.optional_query("since", since.map(|it| it.to_string()).as_deref())).await
    }

    /// Returns the files of a deployment.
    pub async fn deploy_files(
        &self,
        stack: &str,
        number: DeployNumber,
    ) -> anyhow::Result<Vec<DeployFile>> {
        let path = deploy_path(stack, number).join(["files"]);
        let response: DeployFilesResponse = self.get(&path).await?;
        Ok(response.files)
    }

    /// Adds a running deployment to the history of a stack, and returns its number.
    pub(crate) async fn begin_deploy(
        &self,
        stack: &str,
        request: &BeginDeployRequest,
    ) -> anyhow::Result<DeployNumber> {
        let path = stack_path(stack, "deploy");
        let response: BeginDeployResponse = self.post_for(&path, request, None).await?;
        Ok(response.number)
    }

    /// Reports the progress of a running deployment.
    pub(crate) async fn report_deploy(
        &self,
        stack: &str,
        number: DeployNumber,
        progress: &DeployProgress,
    ) -> anyhow::Result<()> {
        self.post(&deploy_path(stack, number), progress).await
    }

    /// Removes the history of a stack that has no services.
    pub(crate) async fn remove_stack_history(&self, stack: &str) -> anyhow::Result<()> {
        self.delete(&stack_path(stack, "history")).await
    }
}
