//! Parses `--device /dev/ttyUSB0:/dev/modem:rw`, `--device nvidia.com/gpu=0` and `--gpus 2`.

use swarm_domain::container::HostDevice;
use swarm_domain::container::device_request::{DeviceKind, DeviceRequest};
use swarm_domain::service::TaskTemplate;

/// A device as a flag or a Compose file names it.
#[derive(Clone, Debug)]
pub enum DeviceArg {
    /// A device node of the host, which any number of tasks may share.
    Path(HostDevice),
    /// A CDI device, which the scheduler assigns to one task at a time.
    Cdi(DeviceRequest),
}

impl DeviceArg {
    pub fn add_to(self, task: &mut TaskTemplate) {
        match self {
            Self::Path(device) => task.container_spec.devices.push(device),
            Self::Cdi(request) => task.add_device_requests([request]),
        }
    }
}

/// The requests that the flag `--gpus` stands for; empty for `--gpus 0`.
#[derive(Clone, Debug)]
pub struct GpuRequests(pub Vec<DeviceRequest>);

/// Parses `--gpus`: a number, `all`, or `device=` with a list of indexes or UUIDs.
pub fn gpus(text: &str) -> Result<GpuRequests, String> {
    // Docker's client needs quotes around a list of devices.
    let text = text.trim_matches('"');
    let requests = match text.strip_prefix("device=") {
        Some(names) => {
            let named =
                names.split(',').map(|name| DeviceRequest::named(DeviceKind::any_gpu(), name));
            named.collect::<Result<_, _>>()?
        }
        None => DeviceRequest::counted(DeviceKind::any_gpu(), text)?.into_iter().collect(),
    };
    Ok(GpuRequests(requests))
}

/// Writes the fields of a device in a Compose file's long syntax as one text. Compose repeats a CDI name as its target.
pub fn short_syntax(source: &str, target: Option<&str>, permissions: Option<&str>) -> String {
    let (target, permissions) = (target.unwrap_or(source), permissions.unwrap_or("rwm"));
    if is_cdi_name(source) && (target, permissions) == (source, "rwm") {
        return source.to_owned();
    }
    format!("{source}:{target}:{permissions}")
}

fn is_cdi_name(text: &str) -> bool {
    !text.starts_with('/') && text.contains('=')
}

/// Parses a device: a CDI name, or its path on the host, optionally with its path in the container and its permissions.
pub fn parse(text: &str) -> Result<DeviceArg, String> {
    if is_cdi_name(text) {
        text.parse().map(DeviceArg::Cdi)
    } else {
        path(text).map(DeviceArg::Path)
    }
}

fn path(text: &str) -> Result<HostDevice, String> {
    let is_mode = |part: &str| !part.is_empty() && part.chars().all(|c| "rwm".contains(c));
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, mode) = match parts.as_slice() {
        [source] => (*source, *source, "rwm"),
        [source, mode] if is_mode(mode) => (*source, *source, *mode),
        [source, target] => (*source, *target, "rwm"),
        [source, target, mode] => (*source, *target, *mode),
        _ => return Err(format!("invalid device specification: {text}")),
    };
    let target = if target.is_empty() { source } else { target };
    for path in [source, target] {
        if !path.starts_with('/') {
            return Err(format!("{path} is not an absolute path"));
        }
    }
    if !is_mode(mode) {
        return Err(format!("bad mode specified: {mode}"));
    }
    Ok(HostDevice {
        path_on_host: source.to_owned(),
        path_in_container: target.to_owned(),
        cgroup_permissions: mode.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpus_are_counted_or_named() {
        let shown =
            |text| gpus(text).unwrap().0.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(shown("2"), ["2 gpu"]);
        assert_eq!(shown("\"device=0,GPU-1f\""), ["gpu=0", "gpu=GPU-1f"]);
        assert!(shown("0").is_empty() && gpus("device=").is_err());
    }

    #[test]
    fn devices_follow_docker_syntax() {
        for (text, expected) in [
            ("/dev/a", "/dev/a /dev/a rwm"),
            ("/dev/a:r", "/dev/a /dev/a r"),
            ("/dev/a:/dev/b", "/dev/a /dev/b rwm"),
            ("/dev/a:/dev/b:rw", "/dev/a /dev/b rw"),
            ("/dev/a::rw", "/dev/a /dev/a rw"),
            ("vendor.com/gpu=0:1", "vendor.com/gpu=0:1"),
            ("/dev/a:b", "b is not an absolute path"),
            ("/dev/a:/dev/b:x", "bad mode specified: x"),
            ("/dev/a:/dev/b:r:w", "invalid device specification: /dev/a:/dev/b:r:w"),
        ] {
            let shown = |device| match device {
                DeviceArg::Path(it) => {
                    [it.path_on_host, it.path_in_container, it.cgroup_permissions].join(" ")
                }
                DeviceArg::Cdi(request) => request.to_string(),
            };
            assert_eq!(parse(text).map_or_else(|error| error, shown), expected, "{text}");
        }
    }
}
