//! Rejects features that not every manager supports yet.

use swarm_domain::Format;
use swarm_state::State;

use super::error::{Error, GrpcStatusCode};

/// Rejects a feature until the cluster's data format version includes `feature`, that is, until all managers support it.
pub(crate) fn require_format(state: &State, feature: Format, what: &str) -> Result<(), Error> {
    if state.format().has(feature) {
        return Ok(());
    }
    let text = format!(
        "{what} need a newer release on every manager: upgrade all managers first; the feature \
         becomes available ten minutes after the last upgrade (`swarm status` lists the \
         remaining managers)"
    );
    Err(Error::control(GrpcStatusCode::FailedPrecondition, text))
}
