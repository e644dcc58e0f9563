//! Role grants: a role together with its scope.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    AccessRole, Account, AccountOrigin, Permission, PermissionDenied, STACK, check_name, stack_of,
};
use crate::Labels;
use crate::text::shell;

/// The maximum length of a grant's label, in bytes.
const MAX_LABEL: usize = 256;

/// A role granted for the whole cluster, for one stack, or for the objects with a label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RoleGrant {
    pub role: AccessRole,
    /// If set, limits the grant to the stack with exactly this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    /// If set, limits the grant to objects with this label, written as `KEY=VALUE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Whether the grant also allows `exec` in the containers within its scope, except those with privileged access to
    /// their host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exec: bool,
}

impl RoleGrant {
    /// Creates a cluster-wide grant.
    pub const fn of(role: AccessRole) -> Self {
        Self { role, stack: None, label: None, exec: false }
    }

    /// Whether two grants have the same role and scope. An account has at most one such grant, with or without `exec`.
    pub(super) fn has_same_role_and_scope(&self, other: &Self) -> bool {
        (self.role, &self.stack, &self.label) == (other.role, &other.stack, &other.label)
    }

    /// Whether the grant allows a permission on an object with these labels. `None` stands for the whole cluster.
    pub(super) fn allows(&self, permission: Permission, labels: Option<&Labels>) -> bool {
        let is_of = |stack: &String| labels.is_some_and(|labels| stack_of(labels) == stack);
        let has = |label: &String| {
            let both = label.split_once('=').zip(labels);
            both.is_some_and(|((key, value), labels)| labels.get(key).is_some_and(|it| it == value))
        };
        let covers = self.stack.iter().all(is_of) && self.label.iter().all(has);
        (covers || permission <= Permission::Authenticated) && permission <= self.role.permission()
    }

    /// Validates the stack or label, and checks that the role can be scoped.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.exec && self.role == AccessRole::Viewer {
            return Err(
                "exec: a viewer cannot run commands: grant deployer, or omit --exec".to_owned()
            );
        }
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

impl Account {
    /// Checks that the account has a permission for every object of a stack.
    pub fn may_in_stack(
        &self,
        permission: Permission,
        stack: &str,
    ) -> Result<(), PermissionDenied> {
        self.may(permission, Some(&Labels::from([(STACK.to_owned(), stack.to_owned())])), None)
    }

    /// Checks that one of the account's grants allows `exec` in the containers of a service with these labels. If the
    /// labels are `None`, a grant for any scope is enough.
    pub fn may_exec(&self, labels: Option<&Labels>) -> Result<(), String> {
        let covers = |it: &&RoleGrant| labels.is_none() || it.allows(Permission::Deploy, labels);
        if self.is_admin() || self.grants.iter().filter(covers).any(|it| it.exec) {
            return Ok(());
        }
        let stack = labels.map(stack_of).filter(|it| !it.is_empty()).map(str::to_owned);
        let deploys = self.grants.iter().filter(covers).find(|it| it.role >= AccessRole::Deployer);
        let grant =
            deploys.cloned().unwrap_or(RoleGrant { stack, ..RoleGrant::of(AccessRole::Deployer) });
        let (name, grant) = (&self.name, RoleGrant { exec: true, ..grant });
        let remedy = match &self.origin {
            AccountOrigin::Stored => format!("it requires `swarm grant {name} {grant}`"),
            AccountOrigin::Provider(provider) => {
                format!("it requires `swarm grant {provider} {grant} --claim NAME=VALUE`")
            }
            AccountOrigin::Containers | AccountOrigin::GitSource => {
                "it requires an account".to_owned()
            }
        };
        Err(format!("{name} may not run commands in this container: {remedy}"))
    }
}

fn check_label(label: &str) -> Result<(), String> {
    let parts = label.split_once('=').filter(|(key, value)| !key.is_empty() && !value.is_empty());
    let is_plain = label.len() <= MAX_LABEL && !label.contains(char::is_control);
    match parts.filter(|_| is_plain) {
        None => Err(format!(
            "label: the label must have the form KEY=VALUE, such as team=shop, and be at most \
             {MAX_LABEL} bytes long"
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
        self.label.iter().try_for_each(|label| write!(f, " --label {}", shell::quote(label)))?;
        if self.exec { f.write_str(" --exec") } else { Ok(()) }
    }
}
