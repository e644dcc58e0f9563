//! The DNS names of a service that also resolve to tasks that are not ready (Kubernetes: `publishNotReadyAddresses`).
//! The members of a clustered database need them, because they must find each other in order to become ready.

use crate::labels::DNS_PUBLISH_NOT_READY;
use crate::{Labels, ServiceSpec};

/// Returns the DNS names that a service's labels publish for tasks that are not ready, in lower case.
pub fn read(labels: &Labels) -> Vec<String> {
    let text = labels.get(DNS_PUBLISH_NOT_READY).map_or("", String::as_str);
    text.split([',', ' ']).filter(|name| !name.is_empty()).map(str::to_ascii_lowercase).collect()
}

/// Adds DNS names to those that a service's labels publish for tasks that are not ready.
pub fn add(labels: &mut Labels, names: &[String]) {
    let all = [&read(labels), names].concat();
    labels.insert(DNS_PUBLISH_NOT_READY.to_owned(), all.join(","));
}

/// Checks that each name in the label is the service's name or one of its network aliases.
pub(crate) fn validate(spec: &ServiceSpec) -> Result<(), String> {
    // A managed canary has a copy of its primary service's labels, under another name.
    if spec.managed_canary_of().is_some() {
        return Ok(());
    }
    let is_own = |name: &String| {
        let networks = spec.task_template.networks.iter().chain(&spec.networks);
        let mut own = networks.flat_map(|it| &it.aliases).chain([&spec.name]);
        own.any(|it| it.eq_ignore_ascii_case(name))
    };
    read(&spec.labels).into_iter().find(|name| !is_own(name)).map_or(Ok(()), |name| {
        Err(format!(
            "the label {DNS_PUBLISH_NOT_READY}: {name:?} is not a DNS name of the service: list \
             {} or its network aliases",
            spec.name
        ))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_services_own_names_are_accepted() {
        let template = json!({"Networks": [{"Target": "back", "Aliases": ["Peers"]}]});
        let mut spec: ServiceSpec =
            serde_json::from_value(json!({"Name": "db", "TaskTemplate": template})).unwrap();
        add(&mut spec.labels, &["PEERS".to_owned()]);
        add(&mut spec.labels, &["db".to_owned()]);
        assert_eq!(read(&spec.labels), ["peers", "db"]);
        assert_eq!(validate(&spec), Ok(()));
        assert_eq!(validate(&spec.clone().into_managed_canary(10, 3)), Ok(()));
        add(&mut spec.labels, &["true".to_owned()]);
        assert!(validate(&spec).unwrap_err().contains("list db or its network aliases"));
    }
}
