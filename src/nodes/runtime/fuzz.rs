//! Entry points of the fuzz tests for the engine's responses and the requests to it.

use std::hint::black_box;

use swarm_domain::ServiceSpec;

use super::docker::logs::decoder::LogDecoder;
use super::docker::models;
use super::spec::{self, bind_sources, create_body};
use super::stream;
use super::template::expand;

/// Reads a container, an event or a description of an engine.
pub fn engine(bytes: &[u8]) {
    if let Ok(found) = serde_json::from_slice(bytes) {
        drop(models::container(found));
    }
    if let Ok(event) = serde_json::from_slice(bytes) {
        black_box(stream::hint(&event));
    }
    if let Ok(info) = serde_json::from_slice(bytes) {
        drop(models::description(info));
    }
    black_box(stream::parse_time(bytes));
}

/// Reads a container's log, and checks that nothing is added to it.
pub fn line(bytes: &[u8]) {
    let (mut decoder, mut length) = (LogDecoder::default(), 0);
    decoder.add(bytes);
    while let Ok(Some(part)) = decoder.next_part() {
        length += part.data.len();
    }
    assert!(length + decoder.finish().map_or(0, |part| part.data.len()) <= bytes.len());
}

pub fn template(text: &str) {
    drop(expand(text, &spec::fixtures::plan_of(ServiceSpec::default())));
}

/// Translates an accepted spec, and checks that the task's files are mounted read-only at valid
/// paths.
pub fn container(spec: ServiceSpec) {
    let plan = spec::fixtures::plan_of(spec);
    drop(bind_sources(&plan));
    let Ok(body) = create_body(&plan) else { return };
    let mounts = body.host_config.and_then(|host| host.mounts).unwrap_or_default();
    let files = plan.files_dir.display().to_string();
    for mount in
        mounts.iter().filter(|it| it.source.as_ref().is_some_and(|it| it.starts_with(&files)))
    {
        let target = mount.target.as_deref().unwrap_or_default();
        assert!(target.starts_with('/') && !target.split('/').any(|part| part == ".."), "{target}");
        assert_eq!(mount.read_only, Some(true), "{target}");
    }
}
