//! Masks credentials that are not stored in secrets: in error texts, which every viewer and webhook gets, and in labels.

use serde_json::Value;

use crate::container::hook::{HookActionSpec, HookKind};
use crate::labels::{HOOK_PREFIX, PROBE_PREFIX, ROUTE_PASSWORD, ROUTE_PREFIX};
use crate::text::search::replace_words;
use crate::{ServiceSpec, TaskCondition, TaskStatus};

/// The placeholder for a masked value.
pub const HIDDEN: &str = "(hidden)";

/// A variable, option or header whose name contains one of these words holds a credential.
const CREDENTIAL_NAME_PARTS: [&str; 7] =
    ["PASS", "PW", "SECRET", "TOKEN", "KEY", "CREDENTIAL", "AUTH"];
/// The minimum length of a credential that is masked in error texts. Shorter values occur in such texts by chance.
const MIN_CREDENTIAL_BYTES: usize = 5;
/// The text that precedes the options of a volume in the engine's error for a failed mount.
const MOUNT_OPTIONS_MARKER: &str = "data: ";

/// Whether the name of a variable, option or header suggests that its value is a credential.
pub fn is_credential_name(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    CREDENTIAL_NAME_PARTS.iter().any(|part| name.contains(part))
}

impl TaskStatus {
    /// Masks the credentials from this service spec in a task's error message. The task condition that the message
    /// encodes, such as "not ready", is preserved.
    pub fn mask_credentials(&mut self, spec: Option<&ServiceSpec>) {
        let masked = |text: &str| mask_error(text, &spec.map(credentials).unwrap_or_default());
        if !self.check_output.is_empty() {
            self.check_output = masked(&self.check_output);
        }
        self.error = match self.condition() {
            TaskCondition::NotReady(reason) => TaskCondition::NotReady(&masked(reason)).to_string(),
            TaskCondition::OtherError(error) => masked(error),
            TaskCondition::Normal | TaskCondition::Unhealthy | TaskCondition::Vanished => return,
        };
    }
}

fn mask_error(text: &str, credentials: &[String]) -> String {
    let text = mask_url_passwords(&mask_mount_options(text));
    replace_words(&text, credentials, HIDDEN)
}

/// Masks the volume options in the engine's error message for a failed mount. Everything from the first credential up to
/// the failure cause at the end of the message is masked, because the credentials cannot be found exactly: the service
/// spec does not list an existing volume's options, and a password may contain any separator.
fn mask_mount_options(text: &str) -> String {
    let Some((start, rest)) = text.split_once(MOUNT_OPTIONS_MARKER) else { return text.to_owned() };
    let (options, cause) = rest.split_at(rest.rfind(": ").unwrap_or(rest.len()));
    let mut shown = Vec::new();
    for option in options.split(',') {
        // CIFS also accepts `username=NAME%PASSWORD`.
        let is_credential =
            |(name, value): &(&str, &str)| is_credential_name(name) || value.contains('%');
        match option.split_once('=').filter(is_credential) {
            Some((name, _)) => {
                shown.push(format!("{name}={HIDDEN}"));
                break;
            }
            None => shown.push(option.to_owned()),
        }
    }
    format!("{start}{MOUNT_OPTIONS_MARKER}{}{cause}", shown.join(","))
}

pub fn mask_url_passwords(text: &str) -> String {
    let mut parts = text.split("://");
    let mut masked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let authority = part.split(|it: char| it == '/' || it.is_whitespace()).next();
        masked += &match authority.and_then(|it| it.rfind('@')) {
            Some(at) => format!("://{HIDDEN}{}", part.split_at(at).1),
            None => format!("://{part}"),
        };
    }
    masked
}

/// The values in a spec whose names suggest a credential.
fn credentials(spec: &ServiceSpec) -> Vec<String> {
    let template = &spec.task_template;
    let hooks = HookKind::ALL.into_iter().filter_map(|kind| spec.labels.get(&kind.label()));
    let actions: Vec<HookActionSpec> =
        hooks.filter_map(|text| hook_actions(text)).flatten().collect();
    let variables = template.containers().flat_map(|it| &it.env);
    let variables = variables.chain(actions.iter().flat_map(|it| &it.environment));
    let mut named: Vec<(&str, &str)> = variables.filter_map(|it| it.split_once('=')).collect();
    let pairs = actions.iter().flat_map(|it| &it.headers);
    let pairs = pairs.chain(template.log_driver.iter().flat_map(|it| &it.options));
    let pairs = pairs.chain(spec.labels.iter().filter(|(key, _)| is_header_label(key)));
    named.extend(pairs.map(|(name, value)| (name.as_str(), value.as_str())));
    for mount in template.containers().flat_map(|it| &it.mounts) {
        let options =
            mount.extra.get("VolumeOptions").and_then(|it| it.pointer("/DriverConfig/Options"));
        for (name, value) in options.and_then(Value::as_object).into_iter().flatten() {
            let value = value.as_str().unwrap_or_default();
            named.push((name.as_str(), value));
            named.extend(value.split(',').filter_map(|it| it.split_once('=')));
        }
    }
    named.retain(|(name, value)| is_credential_name(name) && value.len() >= MIN_CREDENTIAL_BYTES);
    named.into_iter().map(|(_, value)| value.to_owned()).collect()
}

/// Whether a label sets a header of the requests that a probe or the reverse proxy sends to tasks.
fn is_header_label(key: &str) -> bool {
    key.strip_prefix(PROBE_PREFIX).is_some_and(|rest| rest.contains(".header."))
        || key.strip_prefix(ROUTE_PREFIX).is_some_and(|rest| rest.starts_with("request-header."))
}

/// The actions in a hook's label; `None` if the label holds a plain command or URL.
fn hook_actions(text: &str) -> Option<Vec<HookActionSpec>> {
    serde_json::from_str(text).ok()
}

/// The value of a label as accounts with the viewer role see it: without password hashes, request headers, the
/// environment of hooks, and passwords in URLs. Traefik labels are not masked, because a Traefik service reads them
/// through the API with the viewer role.
pub fn masked_label(key: &str, value: &str) -> String {
    if key == ROUTE_PASSWORD || is_header_label(key) {
        return HIDDEN.to_owned();
    }
    if ![HOOK_PREFIX, PROBE_PREFIX, ROUTE_PREFIX].iter().any(|it| key.starts_with(it)) {
        return value.to_owned();
    }
    let Some(mut actions) = hook_actions(value) else { return mask_url_passwords(value) };
    for action in &mut actions {
        action.environment.iter_mut().for_each(|it| *it = masked_variable(it));
        action.headers.values_mut().for_each(|it| HIDDEN.clone_into(it));
        action.http = mask_url_passwords(&action.http);
    }
    serde_json::json!(actions).to_string()
}

/// An environment variable, written as `NAME=value`, without its value.
pub fn masked_variable(line: &str) -> String {
    line.split_once('=').map_or_else(|| line.to_owned(), |(name, _)| format!("{name}={HIDDEN}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn task_errors_keep_their_cause_and_lose_credentials() {
        let hook = json!([{"command": ["init"], "environment": ["API_TOKEN=hook-token"]}]);
        let spec = json!({
            "Labels": {"swarm.hook.post-start": hook.to_string(), "swarm.probe.readiness.header.Authorization": "Bearer abc"},
            "TaskTemplate": {
                "ContainerSpec": {"Env": ["DB_PASSWORD=hunter2", "MODE=production", "KEY=not ready"]},
                "LogDriver": {"Name": "splunk", "Options": {"splunk-token": "log-token"}},
            },
        });
        let spec: ServiceSpec = serde_json::from_value(spec).unwrap();
        for (reported, stored) in [
            (
                "mount //nas/a:/v, flags: 0x1, data: addr=nas,username=a,password=x,y: z: no route to host",
                "mount //nas/a:/v, flags: 0x1, data: addr=nas,username=a,password=(hidden): no route to host",
            ),
            ("data: user=a%b,vers=3: permission denied", "data: user=(hidden): permission denied"),
            ("data: addr=nas,nfsvers=4: timed out", "data: addr=nas,nfsvers=4: timed out"),
            ("post-start hook: hook-token, hunter2", "post-start hook: (hidden), (hidden)"),
            ("not ready: Bearer abc in production", "not ready: (hidden) in production"),
            ("log-token for https://a:b@logs/x@y", "(hidden) for https://(hidden)@logs/x@y"),
        ] {
            let mut status = TaskStatus { error: reported.to_owned(), ..TaskStatus::default() };
            status.check_output = "login with hunter2".to_owned();
            status.mask_credentials(Some(&spec));
            assert_eq!(status.check_output, "login with (hidden)");
            assert_eq!(status.error, stored);
        }
    }
}
