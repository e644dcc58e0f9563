//! Changes the limits of one stack.

use swarm_domain::cluster::stack_limits::StackLimits;

use crate::admission_webhooks::edit_cluster;
use crate::{App, ChangeOrigin, Error};

/// Replaces the limits of a stack with the result of `edit`, under the checks of any change of the cluster's settings.
pub async fn update(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
    edit: impl Fn(StackLimits) -> StackLimits + Sync,
) -> Result<(), Error> {
    app.change(by, |read| {
        edit_cluster(&read.view, |spec| {
            spec.set_stack_limits(edit(spec.limits_or_default(stack)));
            spec.check_stack_limits().map_err(Error::invalid)?;
            spec.validate().map_err(crate::cluster::invalid_argument)
        })
    })
    .await
}
