//! Parses environment variables, labels, host entries and capabilities.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail};
use swarm_domain::Labels;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::action::variable_name;

use super::UsageError;

/// A function that looks up a variable in the CLI user's environment, for `--env NAME` without a value.
pub type EnvLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Looks up a variable in the caller's environment.
pub fn caller(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Collects a container's environment variables from env files, then from flags. If a name occurs more than once, only
/// its last occurrence is kept.
pub fn environment(
    files: &[String],
    flags: &[String],
    lookup: EnvLookup<'_>,
) -> anyhow::Result<Vec<String>> {
    let mut variables = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(file)
            .with_context(|| format!("cannot read the environment file {file}"))?;
        for line in text.trim_start_matches('\u{feff}').lines().map(str::trim_start) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let name = line.split('=').next().unwrap_or_default();
            if name.is_empty() || name.contains(char::is_whitespace) {
                bail!("poorly formatted environment: variable '{name}' in {file}: {line}");
            }
            // As in Docker, a name without a value is passed only if the caller has it.
            if line.contains('=') {
                variables.push(line.to_owned());
            } else if let Some(value) = lookup(name) {
                variables.push(format!("{name}={value}"));
            }
        }
    }
    for flag in flags {
        variables.push(variable(flag, lookup)?);
    }
    let mut kept: BTreeMap<&str, usize> = BTreeMap::new();
    for (index, variable) in variables.iter().enumerate() {
        let known = kept.entry(variable_name(variable)).or_insert(index);
        // The repetition of a variable does not move it.
        if variables[*known] != *variable {
            *known = index;
        }
    }
    let indexes: BTreeSet<usize> = kept.into_values().collect();
    Ok(indexes.into_iter().map(|index| variables[index].clone()).collect())
}

/// Parses one `--env`: `NAME=value`, or `NAME` for the caller's value.
pub fn variable(flag: &str, lookup: EnvLookup<'_>) -> anyhow::Result<String> {
    if variable_name(flag).is_empty() {
        bail!(UsageError(format!("invalid environment variable: {flag}")));
    }
    if flag.contains('=') {
        return Ok(flag.to_owned());
    }
    Ok(lookup(flag).map_or_else(|| flag.to_owned(), |value| format!("{flag}={value}")))
}

/// Parses `key[=value]` flags to a map.
pub fn pairs(flags: &[String]) -> Labels {
    flags
        .iter()
        .map(|flag| {
            let (key, value) = flag.split_once('=').unwrap_or((flag, ""));
            (key.to_owned(), value.to_owned())
        })
        .collect_map()
}

/// Converts `--host name:ip` to the form in which Swarm stores it, `ip name`. The address may be `host-gateway`.
pub fn host_entry(text: &str) -> Result<String, String> {
    let bad = || format!("bad format for add-host: {text:?}");
    let (name, ip) = text.split_once([':', '=']).ok_or_else(bad)?;
    if name.is_empty() {
        return Err(bad());
    }
    let bare = ip.trim_start_matches('[').trim_end_matches(']');
    // The engine of each node replaces `host-gateway` by its own address.
    if ip != "host-gateway" && bare.parse::<std::net::IpAddr>().is_err() {
        return Err(format!("invalid IP address in add-host: {ip:?}"));
    }
    Ok(format!("{bare} {name}"))
}

/// The capabilities with the engine's names, `CAP_NET_ADMIN` or `ALL`, sorted and without duplicates.
pub fn capabilities(flags: &[String]) -> BTreeSet<String> {
    flags
        .iter()
        .map(|flag| {
            let name = flag.trim().to_uppercase();
            let bare = name == "ALL" || name == "RESET" || name.starts_with("CAP_");
            if bare { name } else { format!("CAP_{name}") }
        })
        .filter(|name| name != "CAP_")
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_variables_win_and_names_are_looked_up() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("env").display().to_string();
        std::fs::write(&file, "# comment\nA=1\nHOMELESS\nPATHLIKE\n\n  B=2\n").unwrap();
        let lookup = |name: &str| (name != "HOMELESS").then(|| "x".to_owned());
        let flags = ["A=3".to_owned(), "Z".to_owned(), "HOMELESS".to_owned()];
        let variables = environment(&[file], &flags, &lookup).unwrap();
        assert_eq!(variables, ["PATHLIKE=x", "B=2", "A=3", "Z=x", "HOMELESS"]);
        assert!(environment(&[], &["=1".to_owned()], &lookup).is_err());
        assert!(environment(&["/nope".to_owned()], &[], &lookup).is_err());
    }

    #[test]
    fn many_variables_take_no_quadratic_time() {
        let flags = Vec::from_iter((0..200_000).map(|it| format!("A{it}=1")));
        assert!(environment(&[], &flags, &|_| None).unwrap() == flags);
    }

    #[test]
    fn hosts_and_capabilities() {
        assert_eq!(host_entry("a:1.2.3.4").unwrap(), "1.2.3.4 a");
        assert_eq!(host_entry("a:::1").unwrap(), "::1 a");
        assert_eq!(host_entry("a:host-gateway").unwrap(), "host-gateway a");
        assert!(host_entry("a").unwrap_err().contains("bad format"));
        assert!(host_entry("a:b").unwrap_err().contains("invalid IP"));
        let set = capabilities(&["net_admin".into(), "CAP_NET_ADMIN".into(), "all".into()]);
        assert_eq!(set.into_iter().collect::<Vec<_>>(), ["ALL", "CAP_NET_ADMIN"]);
    }
}
