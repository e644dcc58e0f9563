//! Changes the variables that the cluster stores for a stack. Clients read them when they load the stack's files.

use std::collections::BTreeMap;

use swarm_domain::Format;
use swarm_domain::access::ChangeAuthorRole;
use swarm_domain::stack::Stack;

use super::stack_history::{authorize, check_text};
use crate::{App, ChangeOrigin, Error, RequestStateSnapshot};

/// Removes and sets variables of a stack, which need not be deployed yet. No service changes until its next deployment.
pub async fn update(
    app: &App,
    by: &ChangeOrigin,
    name: &str,
    set: &BTreeMap<String, String>,
    remove: &[String],
) -> Result<(), Error> {
    authorize(by, name)?;
    check_text("stack name", name)?;
    Stack::check_name(name).map_err(Error::invalid)?;
    let decide = |read: &RequestStateSnapshot| {
        let mut stack = read.view.stack_or_new(name);
        // An admin confirms a deployer's removal by repeating it.
        let is_known = |name: &String| {
            stack.variables.0.contains_key(name)
                || by.caller.is_admin() && stack.unconfirmed_variables.0.contains_key(name)
        };
        if let Some(absent) = remove.iter().find(|it| !is_known(it)) {
            return Err(Error::missing(format!(
                "stack {name} has no variable {absent:?}, so nothing was changed: `swarm stack env ls {name}` lists them"
            )));
        }
        let records_author = read.view.format().has(Format::ADMIN_OWNERSHIP);
        stack.edit_variables(
            if records_author { by.caller.author() } else { ChangeAuthorRole::Admin },
            set,
            remove,
        );
        stack.variables.check().map_err(Error::invalid)?;
        Ok(read.view.stack_change(stack).into_iter().collect())
    };
    app.change(by, decide).await
}
