//! Entry points through which the fuzz tests reach the CLI's parsers.

use std::hint::black_box;

use super::service;
use super::text::units;
pub use swarm_manifest::fuzz::stack_file;
use swarm_template::{MissingFieldBehavior, Template};
use swarm_values::{csv, device, files, mount, number, placement, port, words};

/// Parses a text as the value of each kind of flag.
pub fn values(text: &str) {
    drop(csv::fields(text));
    drop(device::parse(text));
    drop(files::parse(text));
    drop(mount::parse(text));
    drop(number::duration(text));
    drop(swarm_domain::text::duration::parse_extended(text));
    drop(number::bytes(text));
    drop(number::cpus(text));
    drop(number::ratio(text));
    drop(number::ulimit(text));
    drop(placement::preference(text));
    drop(placement::generic(text));
    drop(placement::network(text));
    drop(port::parse(text));
    drop(words::split(text));
    black_box(units::parse_time(text));
    drop(units::ellipsis(text, 7));
    drop(swarm_template::capital(text));
    units::short_id(text);
}

/// Returns the messages in a log stream, up to the first invalid frame.
pub fn output(stream: &[u8]) -> Vec<Vec<u8>> {
    service::messages(stream)
}

/// Parses a text as a `--format` template, and renders it with an object and with values of other types.
pub fn template(text: &str) {
    let Ok(template) = Template::parse(text) else { return };
    let object = serde_json::json!({"Name": "web", "Ports": [80, {"a": null}], "Labels": {"a": "b"},
        "N": -1.5e300, "Spec": {"Mode": {"Replicated": {"Replicas": 3}}}});
    for data in [object, serde_json::Value::Null, serde_json::json!([1, "two"])] {
        drop(template.render(&data, MissingFieldBehavior::Shown));
        drop(template.render(&data, MissingFieldBehavior::Refused));
    }
}
