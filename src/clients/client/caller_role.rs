//! The role of a client's account, as the daemon's responses report it.

use std::sync::{Arc, OnceLock};

use http::{Response, StatusCode};
use swarm_api_types::accounts::login::ROLE_HEADER;
use swarm_domain::access::AccessRole;

/// The first role that the daemon has reported to a client. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct CallerRole(Arc<OnceLock<Option<AccessRole>>>);

impl CallerRole {
    /// Returns `None` if the caller has no role or is not authenticated. Without a report, it counts as an admin.
    pub fn get(&self) -> Option<AccessRole> {
        self.0.get().copied().unwrap_or(Some(AccessRole::Admin))
    }

    pub(crate) fn record<B>(&self, response: &Response<B>) {
        let header = response.headers().get(ROLE_HEADER);
        if header.is_some() || response.status() == StatusCode::UNAUTHORIZED {
            self.0.get_or_init(|| header?.to_str().ok()?.parse().ok());
        }
    }
}
