//! Repeats the flags that selected the daemon in the commands that a message advises. Pasted without them, a command would act
//! on the user's default cluster.

const PROGRAM: &str = "swarm ";
/// The commands that act on the machine on which they run, or that name their own hosts.
const LOCAL_COMMANDS: [&str; 11] = [
    "-",
    "backup restore",
    "context",
    "daemon",
    "init",
    "join ",
    "leave",
    "migrate",
    "recover",
    "system",
    "unlock ",
];

/// Inserts flags into the commands of a text, which stand in backticks or on an indented line of their own.
pub(crate) fn insert(text: &str, flags: &str) -> String {
    let mut result = String::new();
    for line in text.split_inclusive('\n') {
        let mut copied = 0;
        for (at, _) in line.match_indices(PROGRAM) {
            let (before, arguments) = (&line[..at], at + PROGRAM.len());
            let is_command = before.ends_with('`') || at > 0 && before.trim().is_empty();
            if is_command && is_for_same_daemon(before, &line[arguments..]) {
                result.extend([&line[copied..arguments], flags, " "]);
                copied = arguments;
            }
        }
        result.push_str(&line[copied..]);
    }
    result
}

/// Whether the sentence around a command means this user and this daemon, rather than an admin or another host.
fn is_for_same_daemon(before: &str, rest: &str) -> bool {
    let (arguments, after) = rest.split_once('`').unwrap_or((rest, ""));
    let clause = before.rsplit(';').next().unwrap_or_default();
    let is_for_others =
        ["an admin ", "it requires `", "another manager"].iter().any(|it| clause.contains(it));
    let is_elsewhere =
        [" there", " on ", " for this node on "].iter().any(|it| after.starts_with(it));
    let is_local = LOCAL_COMMANDS.iter().any(|it| format!("{arguments} ").starts_with(it));
    after.starts_with(" here") || !(is_for_others || is_elsewhere || is_local)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_commands_for_the_same_user_and_daemon_get_the_flags() {
        for text in [
            "see `swarm @service ps a`, or `swarm @stack rm b`\n  swarm @join-token worker\n",
            "swarm is locked: run `swarm @unlock` here",
            "check the swarm daemon (`swarm status` there), or run `swarm leave --force` and `swarm join`",
            "ask an admin to run `swarm stack limit a --tasks 3`; see `swarm @stack ps a`",
            "it requires `swarm grant ci viewer`",
        ] {
            assert_eq!(super::insert(&text.replace('@', ""), "-c b"), text.replace('@', "-c b "));
        }
    }
}
