//! The data that a spec version no longer mounts.

use swarm_domain::volume::unmounted::{DataLocation, UnmountedData};
use swarm_domain::{Service, ServiceId, ServiceSpec};
use swarm_raft::object::{decode_object, encode_object};
use swarm_state::Object;

#[test]
fn a_spec_version_stores_its_unmounted_data() {
    let id = ServiceId::from_bytes([2; 16]);
    let (_, mut version) = Service::create(id, ServiceSpec::default());
    let without = encode_object(&Object::SpecVersion(version.clone().into()));
    let (subpath, share) = ("s".to_owned(), "n:/s".to_owned());
    let location = DataLocation { subpath, share, ..DataLocation::volume("a") };
    let (container, target) = ("c".to_owned(), "/d".to_owned());
    version.unmounted.push(UnmountedData { container, target, location });
    let object = Object::SpecVersion(version.into());
    let bytes = encode_object(&object);
    let json = br#"[{"container":"c","target":"/d","location":{"kind":"Volume","source":"a","subpath":"s","share":"n:/s"}}]"#;
    let end = [&[0x5a, u8::try_from(json.len()).unwrap()][..], json].concat();
    assert!(bytes.ends_with(&end), "{bytes:02x?}");
    assert!(!without.ends_with(&[0x5a, 2, b'[', b']']), "{without:02x?}");
    assert_eq!(decode_object(&bytes), Ok(object));
}
