//! The permission to use host devices: `device=/dev/ttyUSB0`, a directory with all devices below it, or a kind of CDI device
//! such as `device=gpu`.

use super::paths::is_at_or_below;
use super::{Grant, SpecPolicy, Violation, normalise};
use crate::container::ContainerSpec;
use crate::container::device_request::DeviceKind;
use crate::service::TaskTemplate;

impl SpecPolicy {
    /// The devices that services may use. Policies of earlier releases do not list devices; if such a policy permits the
    /// whole disk and every capability, it effectively permits all devices.
    pub fn permitted_devices(&self) -> Vec<String> {
        let has_disk = self.bind_mounts.iter().any(|entry| entry == "/");
        let has_capabilities = self.capabilities.iter().any(|entry| entry == "ALL");
        match &self.devices {
            Some(devices) => devices.clone(),
            None if has_disk && has_capabilities => vec!["/".to_owned()],
            None => Vec::new(),
        }
    }

    pub(super) fn devices(&self, container: &ContainerSpec) -> impl Iterator<Item = Violation> {
        let permitted = self.permitted_devices();
        let refused = container.devices.iter().filter_map(move |device| {
            // A path that cannot be normalised may refer to any device.
            let path = normalise(&device.path_on_host).unwrap_or_else(|| "/".to_owned());
            let is_permitted = permitted.iter().any(|entry| is_at_or_below(&path, entry));
            (!is_permitted).then_some((path, &device.path_on_host))
        });
        refused.map(|(path, shown)| Violation {
            field: "TaskTemplate.ContainerSpec.Devices",
            what: format!("the device {shown}"),
            grant: Some(Grant::Device(path)),
        })
    }

    /// Lists the requests for CDI devices whose kind the policy does not permit.
    pub(super) fn device_requests(&self, template: &TaskTemplate) -> Vec<Violation> {
        let permitted = self.permitted_devices();
        let refused = template
            .device_requests()
            .filter(|it| !permitted.iter().any(|entry| includes_kind(entry, it.kind.as_str())));
        let violations = refused.map(|request| Violation {
            field: "TaskTemplate.Resources.Reservations.CDIDevices",
            what: format!("a device of the kind {}", request.kind),
            grant: Some(Grant::Device(request.kind.to_string())),
        });
        violations.collect()
    }
}

/// Whether an entry of a policy's devices permits a kind of CDI device. The entry `/` permits every device.
pub(super) fn includes_kind(entry: &str, kind: &str) -> bool {
    entry == "/" || entry.parse::<DeviceKind>().is_ok_and(|it| it.includes(kind))
}
