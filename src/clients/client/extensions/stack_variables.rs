//! The routes that read and change the stored variables of a stack.

use anyhow::Context as _;
use swarm_api_types::stacks::stack_variables::{
    StoredVariable, StoredVariablesResponse, UpdateStoredVariablesRequest,
};
use swarm_domain::stack::variables::{StoredVariables, UnconfirmedVariables};

use crate::{ApiError, ApiPath, Client, explain_unknown_route};

fn path(stack: &str) -> ApiPath {
    ApiPath::new(["x", "v1", "stacks", stack, "variables"])
}

#[doc(hidden)]
impl Client {
    /// Lists the stored variables of a stack.
    pub async fn list_stack_variables(&self, stack: &str) -> anyhow::Result<Vec<StoredVariable>> {
        Ok(self
            .get::<StoredVariablesResponse>(&path(stack))
            .await
            .map_err(explain_unknown_route)?
            .variables)
    }

    /// Sets and removes stored variables of a stack.
    pub async fn update_stack_variables(
        &self,
        stack: &str,
        request: &UpdateStoredVariablesRequest,
    ) -> anyhow::Result<()> {
        self.post(&path(stack), request).await.map_err(explain_unknown_route)
    }

    /// Returns the stored variables with which the files of a stack are loaded, and for an admin which of them deployers have
    /// changed.
    pub(crate) async fn variables_to_deploy(
        &self,
        stack: &str,
    ) -> anyhow::Result<(StoredVariables, UnconfirmedVariables)> {
        let StoredVariablesResponse { variables: listed, unconfirmed } =
            match self.get(&path(stack)).await {
                // Docker Swarm has no such route, and not every role may read it.
                Err(error)
                    if error
                        .downcast_ref()
                        .is_some_and(|it: &ApiError| matches!(it.status, 403 | 404 | 501)) =>
                {
                    return Ok(Default::default());
                }
                response => response?,
            };
        let mut variables = StoredVariables::default();
        for StoredVariable { name, value } in listed {
            let value = value.with_context(|| {
                format!("stack {stack} has stored variables, which only its deployers may read: ask an admin for that role")
            })?;
            variables.0.insert(name, value);
        }
        Ok((variables, UnconfirmedVariables(unconfirmed)))
    }
}
