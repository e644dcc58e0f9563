//! Usage errors that the argument parser cannot detect, because they depend on several arguments or on the daemon's
//! state.

use swarm_client::address::InvalidAddress;
use swarm_template::TemplateError;
use swarm_values::UsageError;

/// Whether an error is a usage error. Template errors count, since templates only come from `--format`.
pub(crate) fn is_usage_error(error: &anyhow::Error) -> bool {
    error.is::<UsageError>() || error.is::<TemplateError>() || error.is::<InvalidAddress>()
}
