//! Role grants: a role together with its scope.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{AccessRole, Permission, STACK, check_name, stack_of};
use crate::domain::Labels;

/// The maximum length of a grant's label, in bytes.
const LABEL_MAX: usize = 256;

/// A role granted for the whole cluster, for one stack, or for the objects with a label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RoleGrant {
    /// The role.
    pub role: AccessRole,
    /// If set, limits the grant to the stack with exactly this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    /// If set, limits the grant to objects with this label, written as `KEY=VALUE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

impl RoleGrant {
    /// Creates a cluster-wide grant.
    #[must_use]
    pub const fn of(role: AccessRole) -> Self {
        Self { role, stack: None, label: None }
    }

    /// Whether the grant allows a permission on an object with these labels. `None` stands for the whole cluster.
    pub(super) fn allows(&self, permission: Permission, labels: Option<&Labels>) -> bool {
        let is_of = |stack: &String| labels.is_some_and(|labels| stack_of(labels) == stack);
        let has = |label: &String| {
            let both = label.split_once('=').zip(labels);
            both.is_some_and(|((key, value), labels)| labels.get(key).is_some_and(|it| it == value))
        };
        let covers = self.stack.iter().all(is_of) && self.label.iter().all(has);
        (covers || permission <= Permission::Know) && permission <= self.role.permission()
    }

    /// Validates the stack or label, and checks that the role can be scoped.
    pub(super) fn check(&self) -> Result<(), String> {
        let field = match (&self.stack, &self.label) {
            (None, None) => return Ok(()),
            (Some(stack), None) => check_name("stack", stack).map(|()| "stack")?,
            (None, Some(label)) => check_label(label).map(|()| "label")?,
            (Some(_), Some(_)) => {
                return Err(
                    "label: a grant applies to either a stack or a label: create two grants"
                        .to_owned(),
                );
            }
        };
        if self.role.can_be_scoped() {
            return Ok(());
        }
        let role = self.role.as_str();
        Err(format!("{field}: {role} is a cluster-wide role: omit --{field}"))
    }
}

fn check_label(label: &str) -> Result<(), String> {
    let parts = label.split_once('=').filter(|(key, value)| !key.is_empty() && !value.is_empty());
    let is_plain = label.len() <= LABEL_MAX && !label.contains(char::is_control);
    match parts.filter(|_| is_plain) {
        None => Err(format!(
            "label: the label must have the form KEY=VALUE, such as team=shop, and be at most \
             {LABEL_MAX} bytes long"
        )),
        Some((STACK, stack)) => {
            Err(format!("label: this label identifies a stack: use --stack {stack}"))
        }
        Some(_) => Ok(()),
    }
}

impl fmt::Display for RoleGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.role.as_str())?;
        self.stack.iter().try_for_each(|stack| write!(f, " --stack {stack}"))?;
        self.label.iter().try_for_each(|label| write!(f, " --label {label}"))
    }
}
