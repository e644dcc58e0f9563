//! Converts services to C structs and back. Changes are parsed as a Compose file, so that each field has its Compose
//! meaning.

use std::ffi::{c_char, c_int};

use serde_json::{Value, json};
use swarm_client::stack::files::service_spec_from_compose;
use swarm_client::{Error, ServiceInfo, image};
use swarm_domain::ServiceSpec;
use swarm_domain::container::{Healthcheck, MountKind};
use swarm_domain::service::policy::RestartCondition;
use swarm_domain::service::{DEPENDS_ON, Protocol};

use super::allocations::{FfiAllocationArena, count};
use super::runtime::text;
use super::types::{containerv_healthcheck, containerv_service};

/// Returns a service's name without the stack name prefix, as it appears in the Compose file.
pub(super) fn short_name<'a>(application: &str, name: &'a str) -> &'a str {
    let own = name.strip_prefix(application).and_then(|rest| rest.strip_prefix('_'));
    own.unwrap_or(name)
}

/// Returns a service's name with the stack name prefix, as it appears in the swarm.
pub(super) fn full_name(application: &str, name: &str) -> String {
    if short_name(application, name) == name {
        format!("{application}_{name}")
    } else {
        name.to_owned()
    }
}

/// Converts a service to its C struct.
pub(super) fn service(
    memory: &mut FfiAllocationArena,
    application: &str,
    service: &ServiceInfo,
) -> containerv_service {
    let spec = &service.spec;
    let container = &spec.task_template.container_spec;
    let ports = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports).map(|port| {
        let protocol = match port.protocol {
            Protocol::Tcp => String::new(),
            other => format!("/{}", other.as_str()),
        };
        format!("{}:{}{protocol}", port.published_port, port.target_port)
    });
    let (ports, port_count) = memory.texts(ports);
    let volumes = volumes(spec, application);
    let (volumes, volume_count) = memory.texts(volumes);
    let needed = spec.labels.get(DEPENDS_ON).into_iter().flat_map(|names| names.split_whitespace());
    let (depends_on, dependency_count) =
        memory.texts(needed.map(|name| short_name(application, name)));
    let restart = match spec.restart_policy().condition {
        Some(RestartCondition::None) => "no",
        Some(RestartCondition::OnFailure) => "on-failure",
        Some(RestartCondition::Any) | None => "always",
    };
    let privileges = container.extra.get("Privileges");
    let is_bound = privileges.is_some_and(|it| it["NoNewPrivileges"] == true);
    let healthcheck = container.healthcheck.as_ref().filter(|check| check.is_on());
    containerv_service {
        name: memory.text(short_name(application, &spec.name)),
        image: memory.text(container.image.split('@').next().unwrap_or_default()),
        command: memory.text(&[&container.command[..], &container.args].concat().join(" ")),
        environment: memory.texts(&container.env).0,
        ports,
        port_count,
        volumes,
        volume_count,
        depends_on,
        dependency_count,
        healthcheck: healthcheck.map_or(std::ptr::null(), |check| self::healthcheck(memory, check)),
        restart: memory.text(restart),
        replicas: spec.mode.slots().and_then(|it| c_int::try_from(it).ok()).unwrap_or_default(),
        security_profile: memory.text(if is_bound { NO_NEW_PRIVILEGES } else { "default" }),
    }
}

const NO_NEW_PRIVILEGES: &str = "no-new-privileges";

fn volumes(spec: &ServiceSpec, application: &str) -> Vec<String> {
    let mounts = &spec.task_template.container_spec.mounts;
    let own = mounts.iter().filter(|mount| mount.kind != MountKind::Tmpfs);
    let text = |source: &str, target: &str, read_only: bool| {
        let end = if read_only { ":ro" } else { "" };
        format!("{}:{target}{end}", short_name(application, source))
    };
    own.map(|mount| text(&mount.source, &mount.target, mount.read_only)).collect()
}

fn healthcheck(
    memory: &mut FfiAllocationArena,
    check: &Healthcheck,
) -> *const containerv_healthcheck {
    let seconds = |time: Option<swarm_domain::Nanos>| {
        c_int::try_from(time.unwrap_or_default().duration().as_secs()).unwrap_or(c_int::MAX)
    };
    let check = containerv_healthcheck {
        test_command: memory.text(&check.test.get(1..).unwrap_or_default().join(" ")),
        interval_seconds: seconds(check.interval),
        timeout_seconds: seconds(check.timeout),
        retries: count(usize::try_from(check.retries.unwrap_or_default()).unwrap_or_default()),
        start_period_seconds: seconds(check.start_period),
    };
    memory.array(vec![check])
}

/// Converts the fields that the C caller has set in a `containerv_service` struct to a Compose service definition, for a
/// service update.
///
/// # Safety
/// Every pointer field must be NULL or valid as documented on `containerv_service`.
pub(super) unsafe fn to_compose_fields(config: &containerv_service) -> Result<Value, Error> {
    let mut members = json!({});
    // SAFETY: guaranteed by this function's safety contract.
    let texts = unsafe {
        [
            ("image", text(config.image)?),
            ("command", text(config.command)?),
            ("restart", text(config.restart)?),
            ("security_profile", text(config.security_profile)?),
        ]
    };
    for (name, text) in texts {
        if let Some(text) = text {
            members[name] = text.into();
        }
    }
    // SAFETY: guaranteed by this function's safety contract.
    let lists = unsafe {
        [
            ("environment", list(config.environment, None)?),
            ("ports", list(config.ports, Some(config.port_count))?),
            ("volumes", list(config.volumes, Some(config.volume_count))?),
            ("depends_on", list(config.depends_on, Some(config.dependency_count))?),
        ]
    };
    for (name, list) in lists {
        if let Some(list) = list {
            members[name] = list.into();
        }
    }
    // SAFETY: guaranteed by this function's safety contract.
    if let Some(check) = unsafe { config.healthcheck.as_ref() } {
        // SAFETY: as above.
        let test = unsafe { text(check.test_command)? }.unwrap_or_default();
        members["healthcheck"] = json!({ "test": test });
        for (name, seconds) in [
            ("interval", check.interval_seconds),
            ("timeout", check.timeout_seconds),
            ("start_period", check.start_period_seconds),
        ] {
            if seconds != 0 {
                members["healthcheck"][name] = format!("{seconds}s").into();
            }
        }
        if check.retries != 0 {
            members["healthcheck"]["retries"] = check.retries.into();
        }
    }
    if config.replicas != 0 {
        members["deploy"] = json!({ "replicas": config.replicas });
    }
    Ok(members)
}

/// Reads an array of strings that has the given length or is NULL-terminated.
///
/// # Safety
/// `start` must be NULL or point to such an array.
unsafe fn list(
    start: *const *const c_char,
    length: Option<c_int>,
) -> Result<Option<Vec<String>>, Error> {
    if start.is_null() {
        return Ok(None);
    }
    let length = match length {
        Some(length) => {
            let wrong = |_| Error::Invalid(format!("invalid array length {length}"));
            usize::try_from(length).map_err(wrong)?
        }
        None => usize::MAX,
    };
    let mut texts = Vec::new();
    while texts.len() < length {
        // SAFETY: the list has this item, as the items before it were neither the last ones nor NULL.
        match unsafe { text(*start.add(texts.len()))? } {
            Some(text) => texts.push(text.to_owned()),
            None => break,
        }
    }
    Ok(Some(texts))
}

/// Applies the given fields of a Compose service definition to a service spec.
///
/// # Errors
/// Returns all errors in the fields, as for a Compose file.
pub(super) fn change(
    spec: &mut ServiceSpec,
    application: &str,
    mut given: Value,
) -> Result<(), Error> {
    let profile = given.as_object_mut().and_then(|all| all.remove("security_profile"));
    let has = |name: &str| given.get(name).is_some();
    let mut file = given.clone();
    if !has("image") {
        file["image"] = "unchanged".into();
    }
    let name = short_name(application, &spec.name);
    let config = service_spec_from_compose(application, name, &file)
        .map_err(|error| Error::invalid(&error))?;
    let needed = given["depends_on"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let needed: Vec<String> = needed.map(|name| full_name(application, name)).collect();
    let other = config.task_template.container_spec;
    if has("image") {
        image::replace(spec, image::tagged(&other.image));
    }
    let container = &mut spec.task_template.container_spec;
    if has("command") {
        container.args = other.args;
    }
    if has("environment") {
        container.env = other.env;
    }
    if has("volumes") {
        container.mounts = other.mounts;
    }
    if has("healthcheck") {
        container.healthcheck = other.healthcheck;
    }
    match profile.as_ref().and_then(Value::as_str) {
        None => {}
        Some("default") => drop(container.extra.remove("Privileges")),
        Some(NO_NEW_PRIVILEGES) => {
            let bound = json!({ "NoNewPrivileges": true });
            container.extra.insert("Privileges".to_owned(), bound);
        }
        Some(other) => {
            let words =
                format!("invalid security_profile {other:?}: only default and {NO_NEW_PRIVILEGES}");
            return Err(Error::Invalid(format!("{words} are supported")));
        }
    }
    if has("restart") {
        spec.task_template.restart_policy = config.task_template.restart_policy;
    }
    if has("ports") {
        let ports = config.endpoint_spec.unwrap_or_default().ports;
        spec.endpoint_spec.get_or_insert_default().ports = ports;
    }
    if has("depends_on") {
        spec.labels.insert(DEPENDS_ON.to_owned(), needed.join(" "));
    }
    if has("deploy") {
        spec.mode = config.mode;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_given_fields_change_and_errors_match_compose() {
        let mut spec = ServiceSpec { name: "shop_web".to_owned(), ..ServiceSpec::default() };
        spec.task_template.container_spec.image = "web:1".to_owned();
        spec.task_template.container_spec.env = vec!["A=1".to_owned()];
        let config = json!({
            "ports": ["8080:80"], "command": "sleep 9", "depends_on": ["db"], "deploy": {"replicas": 2},
            "healthcheck": {"test": "true", "interval": "5s"}, "security_profile": "no-new-privileges",
        });
        change(&mut spec, "shop", config).unwrap();
        let container = &spec.task_template.container_spec;
        assert_eq!((&*container.image, &container.env[..]), ("web:1", &["A=1".to_owned()][..]));
        assert_eq!(container.args, ["sleep", "9"]);
        assert_eq!(container.extra["Privileges"]["NoNewPrivileges"], true);
        assert_eq!(spec.endpoint_spec.as_ref().unwrap().ports[0].published_port, 8080);
        assert_eq!((spec.replicas(), &*spec.labels[DEPENDS_ON]), (Some(2), "shop_db"));
        let wrong = change(&mut spec, "shop", json!({ "ports": ["eighty"] })).unwrap_err();
        assert!(wrong.to_string().contains("eighty"), "{wrong}");
        let wrong = change(&mut spec, "shop", json!({ "security_profile": "x" })).unwrap_err();
        assert!(wrong.to_string().contains("only default"), "{wrong}");
    }

    #[test]
    fn service_names_convert_between_short_and_full() {
        assert_eq!(
            (short_name("shop", "shop_web"), short_name("shop", "shopping")),
            ("web", "shopping")
        );
        assert_eq!(
            (&*full_name("shop", "web"), &*full_name("shop", "shop_web")),
            ("shop_web", "shop_web")
        );
    }
}
