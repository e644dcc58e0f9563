//! The routes below `/x/v1/users` and `/x/v1/providers`.

use swarm_api_types::accounts::login::CallerResponse;
use swarm_api_types::accounts::{
    AccountResponse, AuthorizationResponse, CreateAccountRequest, CreateIdentityProviderRequest,
    CreatedIdentityProvider, IdentityProviderResponse, IssueKeyRequest, IssuedCredential,
    RemoteApiPortStatus, UpdateAccountRequest, UpdateIdentityProviderRequest,
};
use swarm_domain::access::AccessRole;

use crate::{ApiPath, Client, is_not_found};

fn users_path() -> ApiPath {
    ApiPath::new(["x", "v1", "users"])
}

fn providers_path() -> ApiPath {
    ApiPath::new(["x", "v1", "providers"])
}

#[doc(hidden)]
impl Client {
    /// Returns the name of the caller's account if it lacks the admin role, and `None` for an admin.
    async fn non_admin_caller(&self) -> anyhow::Result<Option<String>> {
        let CallerResponse { name, grants, .. } =
            match self.get(&ApiPath::new(["x", "v1", "me"])).await {
                // A daemon without this route has no accounts.
                Err(error) if is_not_found(&error) => return Ok(None),
                caller => caller?,
            };
        Ok(grants.iter().all(|grant| grant.role != AccessRole::Admin).then_some(name))
    }

    /// Whether the caller has the admin role.
    pub async fn is_admin(&self) -> anyhow::Result<bool> {
        Ok(self.non_admin_caller().await?.is_none())
    }

    /// Fails unless the caller is an admin. Commands call this first if the daemon would send redacted data to a caller
    /// who is not an admin.
    pub async fn require_admin(&self, command: &str) -> anyhow::Result<()> {
        if let Some(name) = self.non_admin_caller().await? {
            anyhow::bail!("{name} may not run `swarm {command}`: it requires the admin role");
        }
        Ok(())
    }

    /// Lists the accounts with their granted roles, API tokens and client certificates.
    pub async fn list_accounts(&self) -> anyhow::Result<Vec<AccountResponse>> {
        self.get(&users_path()).await
    }

    /// Creates an account without any permissions.
    pub async fn create_account(&self, request: &CreateAccountRequest) -> anyhow::Result<()> {
        self.post(&users_path(), request).await
    }

    /// Enables or disables an account, or changes the roles granted to it.
    pub async fn update_account(
        &self,
        name: &str,
        request: &UpdateAccountRequest,
    ) -> anyhow::Result<RemoteApiPortStatus> {
        self.post_for(&users_path().join([name, "update"]), request, None).await
    }

    /// Removes an account with its API tokens and client certificates.
    pub async fn remove_account(&self, name: &str) -> anyhow::Result<()> {
        self.delete(&users_path().join([name])).await
    }

    /// Issues a token or a client certificate for an account.
    pub async fn issue_key(
        &self,
        account: &str,
        request: &IssueKeyRequest,
    ) -> anyhow::Result<IssuedCredential> {
        self.post_for(&users_path().join([account, "keys"]), request, None).await
    }

    /// Revokes one token or client certificate of an account.
    pub async fn remove_key(&self, account: &str, key: &str) -> anyhow::Result<()> {
        self.delete(&users_path().join([account, "keys", key])).await
    }

    /// Checks whether an account may call a route, such as `/services/{id}`, for the object `id`.
    pub async fn check_access(
        &self,
        account: &str,
        (method, route): (&str, &str),
        id: &str,
    ) -> anyhow::Result<AuthorizationResponse> {
        let path = users_path().join([account, "may"]);
        self.get(&path.query("method", method).query("route", route).query("id", id)).await
    }

    /// Lists the OIDC identity providers with the roles granted to their logins.
    pub async fn list_providers(&self) -> anyhow::Result<Vec<IdentityProviderResponse>> {
        self.get(&providers_path()).await
    }

    /// Adds an OIDC identity provider, without granting any role to its logins.
    pub async fn create_provider(
        &self,
        request: &CreateIdentityProviderRequest,
    ) -> anyhow::Result<CreatedIdentityProvider> {
        self.post_for(&providers_path(), request, None).await
    }

    /// Changes the settings of an OIDC identity provider, or the roles granted to its logins.
    pub async fn update_provider(
        &self,
        name: &str,
        request: &UpdateIdentityProviderRequest,
    ) -> anyhow::Result<RemoteApiPortStatus> {
        self.post_for(&providers_path().join([name, "update"]), request, None).await
    }

    /// Removes an identity provider and ends its sessions.
    pub async fn remove_provider(&self, name: &str) -> anyhow::Result<()> {
        self.delete(&providers_path().join([name])).await
    }
}
