//! The command that follows a repository again. It replaces all settings, so it must repeat them: without its `--branch`, it
//! would deploy the default branch.

use super::{DEFAULT_POLL_INTERVAL, GitSourceSpec};
use crate::text::shell;

/// Returns the arguments of `swarm stack follow` for a spec. The values of variables may be secret, so the command takes them
/// from its environment.
pub fn follow_arguments(stack: &str, spec: &GitSourceSpec) -> String {
    let GitSourceSpec {
        url,
        branch,
        files,
        profiles,
        variables,
        interval,
        prune,
        keep_image_tags,
        build_all,
        credentials,
        known_hosts,
        ca_certificates,
        insecure,
        registry_auth,
    } = spec;
    let mut words = Vec::from_iter(branch.iter().map(|it| format!("--branch={it}")));
    words.extend(files.iter().map(|it| format!("--compose-file={it}")));
    words.extend(profiles.iter().map(|it| format!("--profile={it}")));
    words.extend(variables.keys().map(|it| format!("--env={it}")));
    words.extend(credentials.iter().map(|it| format!("--credentials={it}")));
    words.extend(registry_auth.keys().map(|it| format!("--registry-auth={it}")));
    if *interval != DEFAULT_POLL_INTERVAL {
        words.push(format!("--interval={}s", interval.0 / 1_000_000_000));
    }
    let flags = [
        (*prune, "--prune"),
        (*keep_image_tags, "--no-resolve-image"),
        (*build_all, "--build"),
        (*insecure, "--insecure"),
        (known_hosts.is_some(), "--known-hosts=HOST_KEYS"),
        (ca_certificates.is_some(), "--ca-file=CERTIFICATES"),
    ];
    words.extend(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, it)| (*it).to_owned()));
    words.extend([stack.to_owned(), url.to_string()]);
    shell::join(words)
}
