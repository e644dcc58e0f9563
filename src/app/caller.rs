//! Who asks, and what they may do.

use std::sync::Arc;

use super::audit::Author;
use super::error::Error;
use crate::domain::ServiceId;
use crate::domain::access::{Account, Right, Stranger};
use crate::state::{Change, State};

/// Who makes a request.
#[derive(Clone, Debug, Default)]
pub(crate) enum Caller {
    /// Nobody who is known: may change nothing.
    #[default]
    Nobody,
    /// Root at the socket, or this daemon itself.
    Root,
    /// The owner of an account.
    Account(Arc<Account>),
}

impl Caller {
    /// Whether the caller may do everything.
    pub(crate) fn is_admin(&self) -> bool {
        match self {
            Self::Nobody => false,
            Self::Root => true,
            Self::Account(account) => account.is_admin(),
        }
    }

    /// Checks that the caller may give a request to an engine, which makes everybody root.
    ///
    /// # Errors
    /// For all but admins.
    pub(crate) fn reaches_engines(&self) -> Result<(), Error> {
        if self.is_admin() {
            return Ok(());
        }
        let text = "only an admin may do what concerns the engine of a node, its own networks included: they are no objects of the swarm";
        Err(Error::forbidden(text))
    }

    /// Checks that the caller has a right for the whole cluster. It is for what no proposal judges: what is done on nodes,
    /// or in the daemon's name.
    ///
    /// # Errors
    /// What it takes.
    pub(super) fn has(&self, right: Right) -> Result<(), Error> {
        match self {
            Self::Nobody => Err(Error::forbidden(Stranger::Nobody.to_string())),
            Self::Root => Ok(()),
            Self::Account(account) => {
                let judged = account.may(right, None, None);
                judged.map_err(|lacking| Error::forbidden(lacking.to_string()))
            }
        }
    }

    /// Checks that the caller may deploy a service.
    ///
    /// # Errors
    /// What it takes.
    pub(crate) fn deploys(&self, state: &State, service: ServiceId) -> Result<(), Error> {
        match self {
            Self::Nobody => Err(Error::forbidden("nobody may do this")),
            Self::Root => Ok(()),
            Self::Account(account) => {
                let judged =
                    account.may(Right::Deploy, Some(state.labels_of_service(service)), None);
                judged.map_err(|lacking| Error::forbidden(lacking.to_string()))
            }
        }
    }

    /// Checks that the caller may make these changes.
    ///
    /// # Errors
    /// What it takes.
    pub(super) fn may_make(&self, state: &State, changes: &[Change]) -> Result<(), Error> {
        match self {
            Self::Root => Ok(()),
            Self::Nobody => Err(Error::forbidden(Stranger::Nobody.to_string())),
            Self::Account(account) => state.permits(account, changes).map_err(Error::forbidden),
        }
    }

    /// The name of the account; "" for root.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Nobody | Self::Root => "",
            Self::Account(account) => &account.name,
        }
    }
}

/// Who wants a change, and how it is recorded and recognised. Nobody by default, who may change nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Requester {
    pub(crate) caller: Caller,
    /// The same for the audit log; absent for what this daemon does by itself.
    pub(crate) author: Option<Author>,
    /// What the client calls this change, so that it can repeat the request safely.
    pub(crate) key: Option<String>,
}

impl Requester {
    /// This daemon, by itself or to finish what it has let somebody begin.
    pub(crate) fn daemon() -> Self {
        Self { caller: Caller::Root, ..Self::default() }
    }
}
