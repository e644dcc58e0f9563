//! Init containers that set host kernel parameters with `sysctl`, as those of Elasticsearch do. Containers may not do so,
//! so the settings are left to the operator of the nodes.

use swarm_domain::text::shell;
use swarm_values::words;

/// Removes the `sysctl` calls from a container's command. Returns their settings as shell words, and whether the command
/// does anything else.
pub(super) fn extract(command: &mut [String], args: &mut [String]) -> (Vec<String>, bool) {
    let mut settings = Vec::new();
    let first = command.iter().chain(args.iter()).next().map(String::as_str).unwrap_or_default();
    if first.rsplit('/').next() == Some("sysctl") {
        let arguments = command.iter().chain(args.iter());
        settings.extend(arguments.filter(|word| word.contains('=')).map(|it| shell::quote(it)));
        return (settings, false);
    }
    let mut remains = false;
    for script in command.iter_mut().chain(args.iter_mut()).filter(|word| word.contains(' ')) {
        let mut rest = String::new();
        for part in script.split_inclusive([';', '\n', '&', '|']) {
            let bare = part.trim_end_matches([';', '\n', '&', '|']);
            let mut arguments = words::split(bare).unwrap_or_default().into_iter();
            if arguments.next().as_deref() == Some("sysctl") {
                settings.extend(
                    arguments.filter(|word| word.contains('=')).map(|it| shell::quote(&it)),
                );
                rest.push_str(&format!("true {}", &part[bare.len()..]));
            } else {
                remains |= !matches!(bare.trim(), "" | "true");
                rest.push_str(part);
            }
        }
        *script = rest;
    }
    (settings, remains || !command.iter().chain(args.iter()).any(|word| is_shell(word)))
}

fn is_shell(word: &str) -> bool {
    matches!(word.rsplit('/').next(), Some("sh" | "bash" | "ash"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sysctl_calls_are_removed_and_other_commands_remain() {
        let arguments =
            |all: &[&str]| all.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let map = "vm.max_map_count=262144";
        let mut plain = arguments(&["sysctl", "-w", map]);
        assert_eq!(extract(&mut plain, &mut []), (arguments(&[map]), false));
        let (mut shell, mut script) = (
            arguments(&["/bin/sh", "-c"]),
            arguments(&["sysctl -w vm.max_map_count=262144 && chown 1 /data"]),
        );
        assert_eq!(extract(&mut shell, &mut script), (arguments(&[map]), true));
        assert_eq!(script, ["true && chown 1 /data"]);
        let mut only = arguments(&["sh", "-c", "sysctl -w vm.max_map_count=262144"]);
        assert_eq!(extract(&mut only, &mut []), (arguments(&[map]), false));
        let mut other = arguments(&["modprobe", "nfs"]);
        assert_eq!(extract(&mut other, &mut []), (Vec::new(), true));
    }
}
