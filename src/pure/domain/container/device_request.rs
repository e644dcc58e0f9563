//! A container's requests for devices of the Container Device Interface (CDI), such as GPUs.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::resources::ResourceRequirements;
use crate::service::TaskTemplate;

/// The CDI device name that stands for every device of its kind on a node.
pub const ALL_DEVICES: &str = "all";
/// The maximum number of devices in one request, and of requests of one container.
pub const MAX_REQUESTED_DEVICES: u32 = 256;
/// The maximum length of a device kind or name, in bytes.
const MAX_NAME_BYTES: usize = 253;
/// The device classes that may be requested without a vendor: the generic capabilities of the Compose specification.
const GENERIC_CLASSES: [&str; 2] = ["gpu", "tpu"];

/// A request for the exclusive use of some CDI devices of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", try_from = "DeviceRequestFields")]
pub struct DeviceRequest {
    /// The kind of the requested devices.
    pub kind: DeviceKind,
    /// The number or the name of the requested devices.
    #[serde(flatten)]
    pub selection: DeviceSelection,
}

/// The JSON members of a device request. They are decoded one by one, so that an error names the member.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DeviceRequestFields {
    kind: DeviceKind,
    count: Option<u32>,
    name: Option<String>,
}

impl TryFrom<DeviceRequestFields> for DeviceRequest {
    type Error = &'static str;

    fn try_from(fields: DeviceRequestFields) -> Result<Self, Self::Error> {
        let selection = match (fields.count, fields.name) {
            (Some(count), None) => DeviceSelection::Count(count),
            (None, Some(name)) => DeviceSelection::Name(name),
            (None, None) | (Some(_), Some(_)) => return Err("set either Count or Name"),
        };
        Ok(Self { kind: fields.kind, selection })
    }
}

/// The way in which a request chooses among a node's devices of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum DeviceSelection {
    /// The request takes this many free devices.
    Count(u32),
    /// The request takes the device with this name, such as an index, a UUID or [`ALL_DEVICES`].
    Name(String),
}

/// A CDI kind such as `nvidia.com/gpu`, or the class `gpu` or `tpu`, which stands for that class of every vendor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct DeviceKind(String);

#[doc(hidden)]
impl DeviceKind {
    /// Returns the kind that stands for the GPUs of every vendor.
    pub fn any_gpu() -> Self {
        Self("gpu".to_owned())
    }

    /// Returns the kind as it is written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether every device of the kind `other` is also of this kind.
    pub fn includes(&self, other: &str) -> bool {
        self.0 == other || other.split_once('/').is_some_and(|(_, class)| class == self.0)
    }

    /// Whether a device can be of both kinds.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.includes(&other.0) || other.includes(&self.0)
    }
}

/// Whether a text is a part of a CDI name: letters and digits, with the given punctuation between them.
fn is_name_part(text: &str, punctuation: &str) -> bool {
    let is_alphanumeric = |it: char| it.is_ascii_alphanumeric();
    text.len() <= MAX_NAME_BYTES
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|it| is_alphanumeric(it) || punctuation.contains(it))
}

impl FromStr for DeviceKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The dot in the vendor's domain tells a kind from a relative path.
        let is_qualified = text.split_once('/').is_some_and(|(vendor, class)| {
            vendor.contains('.') && is_name_part(vendor, "_-.") && is_name_part(class, "_-.")
        });
        if is_qualified || GENERIC_CLASSES.contains(&text) {
            return Ok(Self(text.to_owned()));
        }
        Err(format!(
            "{text:?} is not a device kind: write gpu, tpu or a CDI kind such as nvidia.com/gpu"
        ))
    }
}

impl TryFrom<String> for DeviceKind {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for DeviceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[doc(hidden)]
impl DeviceRequest {
    /// Creates a request for the device with a name.
    pub fn named(kind: DeviceKind, name: &str) -> Result<Self, String> {
        let request = Self { kind, selection: DeviceSelection::Name(name.to_owned()) };
        request.check().map(|()| request)
    }

    /// Parses a number of devices, or `all`, into a request; `None` if the number is 0.
    pub fn counted(kind: DeviceKind, count: &str) -> Result<Option<Self>, String> {
        // Docker's API writes -1 for all devices.
        if count == ALL_DEVICES || count == "-1" {
            return Self::named(kind, ALL_DEVICES).map(Some);
        }
        let invalid =
            |_| format!("{count:?} is not a number of devices: write a whole number or all");
        let count: u32 = count.parse().map_err(invalid)?;
        let request =
            (count > 0).then_some(Self { kind, selection: DeviceSelection::Count(count) });
        request.iter().try_for_each(Self::check)?;
        Ok(request)
    }

    /// Checks the number or the name in the request.
    pub fn check(&self) -> Result<(), String> {
        match &self.selection {
            DeviceSelection::Count(count) if !(1..=MAX_REQUESTED_DEVICES).contains(count) => {
                Err(format!(
                    "cannot reserve {count} devices: request from 1 to {MAX_REQUESTED_DEVICES}"
                ))
            }
            DeviceSelection::Name(name) if !is_name_part(name, "_-.:") => Err(format!(
                "{name:?} is not a CDI device name: write an index, a UUID or all, as `swarm node inspect` lists them"
            )),
            DeviceSelection::Count(_) | DeviceSelection::Name(_) => Ok(()),
        }
    }
}

impl FromStr for DeviceRequest {
    type Err = String;

    /// Parses a fully qualified CDI device name, such as `nvidia.com/gpu=0`.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not a CDI device name such as nvidia.com/gpu=0");
        let (kind, name) = text.split_once('=').ok_or_else(invalid)?;
        Self::named(kind.parse()?, name)
    }
}

impl fmt::Display for DeviceRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.selection {
            DeviceSelection::Count(count) => write!(f, "{count} {}", self.kind),
            DeviceSelection::Name(name) => write!(f, "{}={name}", self.kind),
        }
    }
}

#[doc(hidden)]
impl ResourceRequirements {
    /// Returns a container's requests for CDI devices.
    pub fn device_requests(&self) -> &[DeviceRequest] {
        self.reservations.as_ref().map_or(&[], |it| it.devices.as_slice())
    }
}

#[doc(hidden)]
impl TaskTemplate {
    /// Returns the requests for CDI devices of all containers of a task.
    pub fn device_requests(&self) -> impl Iterator<Item = &DeviceRequest> {
        let auxiliaries = self.companions.iter().flat_map(|it| &it.resources);
        self.resources.iter().chain(auxiliaries).flat_map(ResourceRequirements::device_requests)
    }

    /// Adds requests for CDI devices to the main container, except for those that the container already has.
    pub fn add_device_requests(&mut self, requests: impl IntoIterator<Item = DeviceRequest>) {
        for request in requests {
            let resources = self.resources.get_or_insert_default();
            let known = &mut resources.reservations.get_or_insert_default().devices;
            if matches!(request.selection, DeviceSelection::Count(_)) || !known.contains(&request) {
                known.push(request);
            }
        }
    }

    /// Removes the main container's requests for CDI devices that match a predicate.
    pub fn remove_device_requests(&mut self, is_removed: impl Fn(&DeviceRequest) -> bool) {
        for reservations in self.resources.iter_mut().flat_map(|it| &mut it.reservations) {
            reservations.devices.retain(|it| !is_removed(it));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cdi_names_are_parsed_and_paths_are_not() {
        for text in ["nvidia.com/gpu=0", "nvidia.com/gpu=0:1", "a.b/c.d=GPU-1f", "gpu=all"] {
            assert_eq!(text.parse::<DeviceRequest>().unwrap().to_string(), text);
        }
        for text in ["/dev/a=b", "dev/snd=0", "fpga=0", "a.b/c=", "a.b/c=x,y", "a.b/c/d=0", "a.b/c"]
        {
            assert!(text.parse::<DeviceRequest>().is_err(), "{text}");
        }
    }

    #[test]
    fn counts_are_bounded_and_zero_requests_nothing() {
        let counted = |count| DeviceRequest::counted(DeviceKind::any_gpu(), count);
        assert_eq!(json!(counted("2").unwrap()), json!({"Kind": "gpu", "Count": 2}));
        assert_eq!(json!(counted("-1").unwrap()), json!({"Kind": "gpu", "Name": "all"}));
        assert_eq!(counted("0"), Ok(None));
        assert!(counted("257").unwrap_err().contains("from 1 to 256"));
        assert!(counted("0.5").unwrap_err().contains("whole number"));
    }

    #[test]
    fn a_request_has_either_a_count_or_a_name() {
        for request in [json!({"Kind": "gpu"}), json!({"Kind": "gpu", "Count": 1, "Name": "0"})] {
            let error = serde_json::from_value::<DeviceRequest>(request).unwrap_err();
            assert_eq!(error.to_string(), "set either Count or Name");
        }
    }

    #[test]
    fn a_class_includes_that_class_of_every_vendor() {
        let (any, nvidia) =
            (DeviceKind::any_gpu(), "nvidia.com/gpu".parse::<DeviceKind>().unwrap());
        assert!(any.includes("amd.com/gpu") && !any.includes("amd.com/fpga"));
        assert!(!nvidia.includes("gpu") && nvidia.overlaps(&any));
    }
}
