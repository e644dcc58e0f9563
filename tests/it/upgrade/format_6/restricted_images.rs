//! The restricted images of a spec version.

use swarm_domain::{Service, ServiceId, ServiceSpec};
use swarm_raft::object::{decode_object, encode_object};
use swarm_state::Object;

#[test]
fn a_spec_version_stores_its_restricted_images() {
    let (_, mut version) = Service::create(ServiceId::from_bytes([2; 16]), ServiceSpec::default());
    version.restricted_images.insert("web".to_owned());
    let object = Object::SpecVersion(version.into());
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(b"\x7a\x03web"), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok(object));
}
