//! Who may run a command. The API decides that; `tests/operator/pasted_advice/roles.txt` compares this table with its refusals.

use swarm_domain::access::AccessRole::{self, Admin, Deployer, Operator, Viewer};

/// What a user needs for a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandAccess {
    /// The command acts on the machine on which it runs, or names its own hosts.
    Local,
    /// The command needs at least this role. Its object or its options may need more.
    Role(AccessRole),
}

impl CommandAccess {
    /// Classifies a command by the text after `swarm`.
    pub fn of(arguments: &str) -> Self {
        let words: Vec<&str> = arguments.split_whitespace().collect();
        Self::Role(match words[..] {
            [flag, ..] if flag.starts_with('-') => return Self::Local,
            ["context" | "daemon" | "init" | "join" | "leave" | "migrate" | "recover", ..]
            | ["system" | "unlock", ..]
            | ["backup", "restore" | "verify", ..] => return Self::Local,
            [.., "--help"] => Viewer,
            _ if needs_admin(&words) => Admin,
            ["image", "ls", "--cluster", ..] | ["stack", "git", "ls" | "inspect", ..] => Viewer,
            ["node", "update" | "drain" | "rm", ..]
            | ["image", "ls" | "prune", ..]
            | ["rebalance", ..] => Operator,
            ["exec" | "run" | "port-forward", ..]
            | [_, "create" | "update" | "rm" | "rollback", ..]
            | ["service", "scale" | "autoscale" | "run" | "start" | "stop" | "restart", ..]
            | ["service", "pause" | "unpause", ..]
            | ["stack", "deploy" | "follow" | "unfollow" | "git", ..]
            | ["volume", "backup" | "restore" | "snapshot", ..]
            | ["stack", "env", "set" | "rm", ..]
            | ["secret" | "config", "set", ..]
            | ["route", "pause" | "resume", ..]
            | ["network", "allow" | "deny", ..]
            | ["image", "push", ..] => Deployer,
            _ => Viewer,
        })
    }
}

fn needs_admin(words: &[&str]) -> bool {
    matches!(
        words,
        ["user" | "token" | "provider" | "grant" | "revoke" | "audit" | "backup" | "login", ..]
            | ["update" | "upgrade" | "join-token" | "unlock-key" | "cp" | "attach" | "alert", ..]
            | ["policy", "allow" | "deny" | "restrict", ..]
            | ["admission", "set" | "rm", ..]
            | ["dashboard", "publish" | "unpublish", ..]
            | ["node", "add" | "promote" | "demote" | "replace", ..]
            | ["service", "register", ..]
            | ["stack", "limit", _, _, ..]
            | ["volume", "move" | "copy" | "use" | "detach", ..]
            | ["volume", "class", "set" | "rm", ..]
            | ["volume", "rm", "--keep-data", ..]
            | ["node", "drain", "--move-volumes", ..]
    )
}
