//! The devices of a Compose service: `devices`, `gpus`, and `deploy.resources.reservations.devices`.

use swarm_domain::container::device_request::{ALL_DEVICES, DeviceKind, DeviceRequest};
use swarm_domain::service::TaskTemplate;
use swarm_values::device::{self, DeviceArg};

use crate::fields::YamlMappingReader;
use crate::tree::YamlNode;
use crate::unconverted::compose as unconverted;

/// The capabilities of NVIDIA's driver. A CDI device comes with all of them.
const NVIDIA_CAPABILITIES: [&str; 7] =
    ["nvidia", "compute", "compat32", "graphics", "utility", "video", "display"];

/// Adds the service-level keys `devices` and `gpus` to a task template.
pub(super) fn read(service: &YamlMappingReader<'_>, task: &mut TaskTemplate) {
    for (number, item) in service.list("devices").iter().enumerate() {
        if let Some(device) = read_device(service, number, item) {
            device.add_to(task);
        }
    }
    if service.get("gpus").is_some_and(|it| it.text().is_some()) {
        let request =
            service.parsed("gpus", |it| DeviceRequest::counted(DeviceKind::any_gpu(), it));
        task.add_device_requests(request.flatten());
    } else {
        for item in service.items("gpus") {
            task.add_device_requests(read_request(&item, Some("gpu")));
        }
    }
}

pub(super) fn reservations(fields: &YamlMappingReader<'_>) -> Vec<DeviceRequest> {
    fields.items("devices").iter().flat_map(|item| read_request(item, None)).collect()
}

/// Reads an item of `devices`: a CDI name, `SOURCE:TARGET:PERMISSIONS`, or a mapping of the three.
fn read_device(
    service: &YamlMappingReader<'_>,
    number: usize,
    item: &YamlNode,
) -> Option<DeviceArg> {
    let path = format!("{}.{number}", service.path_of("devices"));
    let text = if let Some(text) = item.text() {
        text.to_owned()
    } else {
        let fields = YamlMappingReader::new(item, path.clone(), service.log);
        let part = |name| fields.text(name).filter(|text| !text.is_empty());
        let (source, target, permissions) = (part("source"), part("target"), part("permissions"));
        fields.reject_unknown();
        let Some(source) = source else {
            fields.error("source", "is required, for example /dev/ttyUSB0");
            return None;
        };
        device::short_syntax(&source, target.as_deref(), permissions.as_deref())
    };
    let device = device::parse(&text);
    device.map_err(|message| service.log.error(item.position, format!("{path}: {message}"))).ok()
}

/// Reads one device request. `class` is the capability that the request has without naming it.
fn read_request(fields: &YamlMappingReader<'_>, class: Option<&str>) -> Vec<DeviceRequest> {
    let (driver, capabilities) = (fields.text("driver"), fields.texts("capabilities"));
    let (count, names) = (fields.text("count"), fields.texts("device_ids"));
    fields.report_unconverted(unconverted::DEVICE_REQUEST);
    fields.reject_unknown();
    let capabilities: Vec<&str> = capabilities.iter().map(String::as_str).chain(class).collect();
    let requests = requests(driver.as_deref().unwrap_or_default(), &capabilities, count, &names);
    requests.map_err(|(field, message)| fields.error(field, message)).unwrap_or_default()
}

/// Converts the fields of a device request. An error names the field that is wrong.
fn requests(
    driver: &str,
    capabilities: &[&str],
    count: Option<String>,
    names: &[String],
) -> Result<Vec<DeviceRequest>, (&'static str, String)> {
    if count.is_some() && !names.is_empty() {
        return Err(("count", "set either `count` or `device_ids`, not both".to_owned()));
    }
    let of_names = |parse: &dyn Fn(&str) -> Result<DeviceRequest, String>| {
        let all: Result<Vec<_>, _> = names.iter().map(|name| parse(name)).collect();
        all.map_err(|message| ("device_ids", message))
    };
    if driver == "cdi" {
        if names.is_empty() {
            let message = "the driver cdi needs `device_ids` such as nvidia.com/gpu=0: to reserve a number of devices, \
                           write their kind as the driver, such as nvidia.com/gpu";
            return Err(("driver", message.to_owned()));
        }
        return of_names(&|name| name.parse());
    }
    let kind = kind(driver, capabilities)?;
    if !names.is_empty() {
        return of_names(&|name| DeviceRequest::named(kind.clone(), name));
    }
    let request = DeviceRequest::counted(kind, &count.unwrap_or_else(|| ALL_DEVICES.to_owned()));
    Ok(request.map_err(|message| ("count", message))?.into_iter().collect())
}

fn kind(driver: &str, capabilities: &[&str]) -> Result<DeviceKind, (&'static str, String)> {
    let is_nvidia = |it: &&str| NVIDIA_CAPABILITIES.contains(&it.trim_start_matches("nvidia-"));
    let unknown = capabilities.iter().find(|it| !is_nvidia(it) && !matches!(**it, "gpu" | "tpu"));
    let has = |class| capabilities.contains(&class);
    let kind = match (driver, unknown) {
        _ if driver.contains('/') => driver,
        (_, Some(unknown)) => {
            let message = format!(
                "the capability {unknown:?} is unknown: write gpu or tpu, or a CDI kind such as example.com/fpga as the driver"
            );
            return Err(("capabilities", message));
        }
        ("", None) if capabilities.is_empty() => {
            return Err(("capabilities", "is required, for example [gpu]".to_owned()));
        }
        ("", None) if capabilities.iter().all(|it| *it == "tpu") => "tpu",
        _ if has("tpu") => {
            let message =
                "tpu cannot be combined with a GPU's driver or capabilities: remove one of them";
            return Err(("capabilities", message.to_owned()));
        }
        ("", None) if !capabilities.iter().any(is_nvidia) => "gpu",
        ("" | "nvidia", None) => "nvidia.com/gpu",
        ("amd", None) => "amd.com/gpu",
        (_, None) => {
            let message = format!(
                "the driver {driver:?} is unknown: write nvidia, amd, cdi or a CDI kind such as example.com/fpga"
            );
            return Err(("driver", message));
        }
    };
    kind.parse().map_err(|message| ("driver", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drivers_and_capabilities_select_a_kind() {
        for (driver, capabilities, count, names, expected) in [
            ("", "gpu", None, "", "gpu=all"),
            ("", "tpu", Some("2"), "", "2 tpu"),
            ("", "gpu utility", Some("1"), "", "1 nvidia.com/gpu"),
            ("", "nvidia-compute", None, "0 3", "nvidia.com/gpu=0, nvidia.com/gpu=3"),
            ("amd", "gpu", Some("all"), "", "amd.com/gpu=all"),
            ("cdi", "gpu", None, "a.com/b=c", "a.com/b=c"),
            ("a.com/fpga", "fpga", Some("1"), "", "1 a.com/fpga"),
            ("nvidia", "gpu", Some("0"), "", ""),
            ("nvidia", "gpu", Some("1"), "0", "error in count"),
            ("cdi", "gpu", Some("1"), "", "error in driver"),
            ("cdi", "gpu", None, "0", "error in device_ids"),
            ("other", "gpu", None, "", "error in driver"),
            ("", "", None, "", "error in capabilities"),
            ("", "gpus", None, "", "error in capabilities"),
            ("nvidia", "tpu", None, "", "error in capabilities"),
        ] {
            let capabilities: Vec<_> = capabilities.split_whitespace().collect();
            let names: Vec<_> = names.split_whitespace().map(str::to_owned).collect();
            let found = match requests(driver, &capabilities, count.map(str::to_owned), &names) {
                Ok(all) => all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
                Err((field, _)) => format!("error in {field}"),
            };
            assert_eq!(found, expected, "{driver} {capabilities:?}");
        }
    }
}
