//! The suspension of accounts and identity providers after a restore or recovery.
//!
//! Such a state may predate the removal of an account, a role, a key or a provider, and nothing shows which. So all
//! remote access is suspended until an admin has reviewed it.

use super::{AccessSpec, Account, AuthenticationError};

/// Whether accounts and identity providers are suspended or stay enabled after the cluster is restored or recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountSuspensionAfterRestore {
    /// Accounts and identity providers are suspended until an admin enables them.
    Suspend,
    /// Accounts and identity providers stay enabled, because the admin has confirmed that no access was revoked since the
    /// state was saved.
    Keep,
}

impl AccessSpec {
    /// Suspends all enabled accounts and all identity providers.
    pub fn suspend(&mut self) {
        for account in self.accounts.iter_mut().filter(|account| !account.disabled) {
            (account.disabled, account.suspended) = (true, true);
        }
        for provider in &mut self.providers {
            provider.suspended = true;
        }
    }
}

impl Account {
    /// Whether the account was suspended by a cluster restore or recovery and still waits for an admin's review. The
    /// `suspended` flag alone is not enough, because a manager of an older release leaves it set when it enables an
    /// account.
    pub const fn is_suspended(&self) -> bool {
        self.disabled && self.suspended
    }

    /// Disables or enables the account. Either decision ends a suspension.
    #[expect(clippy::fn_params_excessive_bools, reason = "a setter")]
    pub const fn set_disabled(&mut self, disabled: bool) {
        (self.disabled, self.suspended) = (disabled, false);
    }

    pub(super) fn check_enabled(&self) -> Result<(), AuthenticationError> {
        match (self.disabled, self.suspended) {
            (false, _) => Ok(()),
            (true, false) => Err(AuthenticationError::Disabled(self.name.clone())),
            (true, true) => Err(AuthenticationError::AccountSuspended(self.name.clone())),
        }
    }
}
