//! The security settings of a container that both managers and agents check: `swarm.non-root` and the seccomp profile.

use serde_json::Value;

use super::ContainerSpec;
use crate::labels::NON_ROOT;
use crate::text::base64;

/// Whether a container must not run as root, as with `runAsNonRoot` of Kubernetes.
pub fn requires_non_root(spec: &ContainerSpec) -> bool {
    spec.labels.get(NON_ROOT).is_some_and(|value| value != "false")
}

/// Checks the user of a container that must not run as root. The message calls the container `subject`.
pub fn check_non_root(subject: &str, user: &str) -> Result<(), String> {
    let Some(problem) = root_problem(user) else { return Ok(()) };
    Err(format!(
        "{subject} must not run as root ({NON_ROOT}, runAsNonRoot), but {problem}: set a numeric user ID other \
         than 0 (--user, runAsUser)"
    ))
}

/// Returns the container's custom seccomp profile, if it has one. An empty profile stands for the engine's default.
pub fn seccomp_profile(spec: &ContainerSpec) -> Result<Option<String>, String> {
    let seccomp = spec.extra.get("Privileges").map_or(&Value::Null, |it| &it["Seccomp"]);
    if seccomp["Mode"] != "custom" {
        return Ok(None);
    }
    let bytes = base64::decode(seccomp["Profile"].as_str().unwrap_or_default()).ok();
    let is_profile = |text: &String| {
        matches!(text.as_str(), "" | "unconfined" | "builtin")
            || serde_json::from_slice::<Value>(text.as_bytes()).is_ok()
    };
    let profile = bytes.and_then(|it| String::from_utf8(it).ok()).filter(is_profile);
    profile.map(Some).ok_or_else(|| {
        "invalid seccomp profile: give the content of its JSON file, in base 64".to_owned()
    })
}

/// Describes why a `USER[:GROUP]` is or may be root. Like the kubelet, this does not trust a name, which may have ID 0.
fn root_problem(user: &str) -> Option<String> {
    let user = user.split(':').next().unwrap_or_default();
    match user.parse::<u32>() {
        Ok(1..) => None,
        Err(_) if !["", "root"].contains(&user) => Some(format!("its user {user} is not numeric")),
        _ => Some("its user is root".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_numeric_user_other_than_zero_is_not_root() {
        for user in ["65532", "1000:0"] {
            assert_eq!(root_problem(user), None);
        }
        for user in ["", "0", "00:5", ":5", "root"] {
            assert_eq!(root_problem(user).unwrap(), "its user is root");
        }
        assert_eq!(root_problem("app:app").unwrap(), "its user app is not numeric");
    }
}
