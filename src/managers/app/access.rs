//! Accounts, logins, authorization and the audit log.

pub mod accounts;
pub mod audit;
pub mod authorization;
pub(crate) mod caller;
pub mod logins;
pub mod remote_access;
mod visibility;
