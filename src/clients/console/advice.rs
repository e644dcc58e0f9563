//! Adapts the commands in a message to the user who reads it.
//!
//! A command that the user may run gets the flags that selected the daemon: without them, it would act on the user's default
//! cluster. Any other command is marked with the role that it needs.
//!
//! Commands that are meant for another host get no flags. Tables, JSON, `docker` and the dashboard show neither flags nor
//! marks.

mod access;

use swarm_client::caller_role::CallerRole;
use swarm_domain::access::AccessRole;
use swarm_domain::text::advice::CommandHost;

pub use self::access::CommandAccess;

const PROGRAM: &str = "swarm ";

/// The user who reads a command's messages.
#[derive(Clone, Debug, Default)]
pub struct MessageReader {
    /// The flags by which the user has selected the daemon, as shell words.
    pub daemon_flags: Option<String>,
    pub role: CallerRole,
}

/// Who runs an advised command.
enum CommandRunner {
    /// The reader, with the daemon that has responded.
    Reader,
    /// A user with a higher role.
    Role(AccessRole),
    /// Someone with a shell on a host.
    HostUser,
}

impl CommandRunner {
    fn of(access: CommandAccess, host: Option<CommandHost>, reader: Option<AccessRole>) -> Self {
        match (access, host) {
            (CommandAccess::Role(role), None | Some(CommandHost::ThisNode)) => {
                if reader < Some(role) { Self::Role(role) } else { Self::Reader }
            }
            (_, Some(CommandHost::ThisNode)) if reader == Some(AccessRole::Admin) => Self::Reader,
            _ => Self::HostUser,
        }
    }
}

/// Adapts the commands of a text, which stand in backticks or on an indented line of their own.
pub(crate) fn adapt(text: &str, flags: Option<&str>, reader: Option<AccessRole>) -> String {
    let mut result = String::new();
    for line in text.split_inclusive('\n') {
        let mut copied = 0;
        for (at, _) in line.match_indices(PROGRAM) {
            let (before, start) = (&line[..at], at + PROGRAM.len());
            let (end, gap) = match line[start..].find('`') {
                _ if at < copied => continue,
                Some(length) if before.ends_with('`') || before.ends_with(" | ") => {
                    (start + length + 1, " ")
                }
                _ if at > 0 && before.trim().is_empty() => {
                    (line.trim_end().len().max(start), "   ")
                }
                _ => continue,
            };
            let access = CommandAccess::of(line[start..end].trim_end_matches('`'));
            match (CommandRunner::of(access, CommandHost::read(&line[end..]), reader), flags) {
                (CommandRunner::Reader, Some(flags)) => {
                    let piped = format!(" | {PROGRAM}");
                    let arguments = line[start..end].replace(&piped, &format!("{piped}{flags} "));
                    result.extend([&line[copied..start], flags, " ", arguments.as_str()]);
                }
                (CommandRunner::Role(role), _) => {
                    result.extend([&line[copied..end], gap, "(", role.as_str(), "s only)"]);
                }
                (CommandRunner::Reader | CommandRunner::HostUser, _) => continue,
            }
            copied = end;
        }
        result.push_str(&line[copied..]);
    }
    result
}

#[cfg(test)]
mod tests {
    use swarm_domain::access::AccessRole::{Admin, Deployer, Operator, Viewer};

    /// `@` stands for the flags, and `<…>` for an added mark.
    #[test]
    fn commands_get_the_readers_flags_or_the_role_that_they_need() {
        for (role, text) in [
            (
                Some(Admin),
                "see `swarm @service ps a`, or `swarm @stack rm b`\n  swarm @join-token worker\n",
            ),
            (Some(Admin), "swarm is locked: run `swarm @unlock` here"),
            (
                Some(Admin),
                "check the swarm daemon (`swarm status` there), or run `swarm leave --force` and `swarm join`",
            ),
            (Some(Admin), "use `helm template . | swarm @stack deploy -c - a`"),
            (Some(Admin), "an admin can run `swarm @cp a:/ - | swarm @cp - b:/`"),
            (
                Some(Operator),
                "run `swarm @node update n1` or `swarm volume move a n1`< (admins only)>",
            ),
            (
                Some(Deployer),
                "run `swarm stack limit a --tasks 3`< (admins only)>; see `swarm @stack ps a`",
            ),
            (
                Some(Deployer),
                "  swarm node update n1<   (operators only)>\n  swarm @service rm a\n",
            ),
            (
                Some(Viewer),
                "`swarm service rm a`< (deployers only)>, `swarm unlock` here, `swarm é\n  swarm @",
            ),
            (None, "`swarm grant ci viewer`< (admins only)>, or `swarm user ls` on a manager"),
        ] {
            let message: String = text.split(['<', '>']).step_by(2).collect();
            assert_eq!(
                super::adapt(&message.replace('@', ""), Some("-c b"), role),
                text.replace(['<', '>'], "").replace('@', "-c b ")
            );
        }
    }
}
