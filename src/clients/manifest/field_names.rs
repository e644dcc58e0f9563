//! Translates the API's field paths in the daemon's messages to the keys of the file that the user wrote.

/// A field of a service spec, and its key in a Compose file and in a Kubernetes manifest, if it has one. A field without a row
/// gets the key of its closest parent.
#[rustfmt::skip]
const KEYS: &[(&str, &str, &str)] = &[
    ("TaskTemplate.ContainerSpec.Args", "command", "args"),
    ("TaskTemplate.ContainerSpec.CapabilityAdd", "cap_add", "securityContext.capabilities.add"),
    ("TaskTemplate.ContainerSpec.CapabilityDrop", "cap_drop", "securityContext.capabilities.drop"),
    ("TaskTemplate.ContainerSpec.Command", "entrypoint", "command"),
    ("TaskTemplate.ContainerSpec.Configs", "configs", "configMap"),
    ("TaskTemplate.ContainerSpec.Devices", "devices", ""),
    ("TaskTemplate.ContainerSpec.Dir", "working_dir", "workingDir"),
    ("TaskTemplate.ContainerSpec.Env", "environment", "env"),
    ("TaskTemplate.ContainerSpec.Groups", "group_add", "securityContext.supplementalGroups"),
    ("TaskTemplate.ContainerSpec.Healthcheck", "healthcheck", ""),
    ("TaskTemplate.ContainerSpec.Healthcheck.Interval", "healthcheck.interval", ""),
    ("TaskTemplate.ContainerSpec.Healthcheck.Retries", "healthcheck.retries", ""),
    ("TaskTemplate.ContainerSpec.Healthcheck.StartInterval", "healthcheck.start_interval", ""),
    ("TaskTemplate.ContainerSpec.Healthcheck.StartPeriod", "healthcheck.start_period", ""),
    ("TaskTemplate.ContainerSpec.Healthcheck.Test", "healthcheck.test", ""),
    ("TaskTemplate.ContainerSpec.Healthcheck.Timeout", "healthcheck.timeout", ""),
    ("TaskTemplate.ContainerSpec.Hostname", "hostname", "hostname"),
    ("TaskTemplate.ContainerSpec.Hosts", "extra_hosts", "hostAliases"),
    ("TaskTemplate.ContainerSpec.Image", "image", "image"),
    ("TaskTemplate.ContainerSpec.Isolation", "isolation", ""),
    ("TaskTemplate.ContainerSpec.Labels", "labels", "labels"),
    ("TaskTemplate.ContainerSpec.Mounts", "volumes", "volumes"),
    ("TaskTemplate.ContainerSpec.OomScoreAdj", "oom_score_adj", ""),
    ("TaskTemplate.ContainerSpec.Privileges", "security_opt", "securityContext"),
    ("TaskTemplate.ContainerSpec.Privileges.CredentialSpec", "credential_spec", ""),
    ("TaskTemplate.ContainerSpec.Secrets", "secrets", "secret"),
    ("TaskTemplate.ContainerSpec.StopSignal", "stop_signal", ""),
    ("TaskTemplate.ContainerSpec.Sysctls", "sysctls", "securityContext.sysctls"),
    ("TaskTemplate.ContainerSpec.Ulimits", "ulimits", ""),
    ("TaskTemplate.ContainerSpec.User", "user", "securityContext.runAsUser"),
    ("TaskTemplate.LogDriver", "logging", ""),
    ("TaskTemplate.Networks", "networks", "hostNetwork"),
    ("TaskTemplate.Placement.Constraints", "deploy.placement.constraints", "nodeSelector"),
    ("TaskTemplate.Placement.MaxReplicas", "deploy.placement.max_replicas_per_node", ""),
    ("TaskTemplate.Resources", "deploy.resources", "resources"),
    ("TaskTemplate.Resources.Limits.MemoryBytes", "deploy.resources.limits.memory", "resources.limits.memory"),
    ("TaskTemplate.Resources.Limits.NanoCPUs", "deploy.resources.limits.cpus", "resources.limits.cpu"),
    ("TaskTemplate.Resources.Reservations.CDIDevices", "deploy.resources.reservations.devices", "resources"),
    ("TaskTemplate.Resources.Reservations.MemoryBytes", "deploy.resources.reservations.memory", "resources.requests.memory"),
    ("TaskTemplate.Resources.Reservations.NanoCPUs", "deploy.resources.reservations.cpus", "resources.requests.cpu"),
    ("TaskTemplate.Resources.SwapBytes", "memswap_limit", ""),
    ("EndpointSpec.Ports", "ports", "ports"),
    ("Mode.Replicated", "deploy.replicas", "replicas"),
    ("Mode.ReplicatedJob.MaxConcurrent", "deploy.replicas", "parallelism"),
    ("Mode.ReplicatedJob.TotalCompletions", "deploy.replicas", "completions"),
    ("RollbackConfig", "deploy.rollback_config", ""),
    ("UpdateConfig", "deploy.update_config", "strategy"),
    ("Labels", "deploy.labels", ""),
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StackFormat {
    /// Service specs, as the stack's history stores them.
    #[default]
    Api,
    Compose,
    Kubernetes,
}

impl StackFormat {
    /// Replaces each field path that a colon follows, as in `invalid TaskTemplate.ContainerSpec.Dir: …`.
    pub fn rename_fields(self, message: &str) -> String {
        let rename = |word: &str| match word.strip_suffix(": ").and_then(|path| self.key(path)) {
            Some(key) => format!("{key}: "),
            None => word.to_owned(),
        };
        message.split_inclusive([' ', '\n', '(']).map(rename).collect()
    }

    fn key(self, path: &str) -> Option<String> {
        if let Some(rest) = path.strip_prefix("TaskTemplate.Companions.") {
            let (container, path) = rest.split_once('.')?;
            return Some(format!(
                "{} of {container}",
                self.listed_key(&format!("TaskTemplate.{path}"))?
            ));
        }
        self.listed_key(path)
    }

    fn listed_key(self, path: &str) -> Option<String> {
        let contains = |parent: &str| {
            path.strip_prefix(parent).is_some_and(|it| it.is_empty() || it.starts_with('.'))
        };
        let &(_, compose, kubernetes) =
            KEYS.iter().filter(|row| contains(row.0)).max_by_key(|row| row.0.len())?;
        let key = match self {
            Self::Api => "",
            Self::Compose => compose,
            Self::Kubernetes => kubernetes,
        };
        (!key.is_empty()).then(|| key.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::StackFormat::{Api, Compose, Kubernetes};

    #[test]
    fn fields_get_the_keys_of_the_file_and_other_text_stays() {
        let directory = "invalid TaskTemplate.ContainerSpec.Dir: \"Labels: x\"";
        for (format, message, expected) in [
            (Api, directory, directory),
            (Compose, directory, "invalid working_dir: \"Labels: x\""),
            (Kubernetes, directory, "invalid workingDir: \"Labels: x\""),
            (
                Compose,
                "TaskTemplate.ContainerSpec.Mounts.Source: a; EndpointSpec.Ports: b",
                "volumes: a; ports: b",
            ),
            (
                Compose,
                "TaskTemplate.Companions.init.ContainerSpec.Env: a",
                "environment of init: a",
            ),
            (Compose, "TaskTemplate.Unknown: a.b: c", "TaskTemplate.Unknown: a.b: c"),
        ] {
            assert_eq!(format.rename_fields(message), expected);
        }
    }
}
