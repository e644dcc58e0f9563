//! What the engine requires of the options of its log drivers. No option is mandatory, since an engine's settings may add it.

use swarm_template::Template;

use crate::Labels;
use crate::validate::{ValidationResult, ensure};

const FIELD: &str = "Options";
/// The options that do not depend on the driver. A final `*` stands for any text.
const COMMON_OPTIONS: &str =
    "tag, labels, labels-regex, env, env-regex, mode, max-buffer-size, cache-*";
/// The fields that the template in the option `tag` can read.
const TAG_FIELDS: &str = "Command Config ContainerArgs ContainerCreated ContainerEntrypoint ContainerEnv ContainerID \
    ContainerImageID ContainerImageName ContainerLabels ContainerName DaemonName FullID Hostname ID ImageFullID ImageID \
    ImageName LogPath Name";
/// The spellings of booleans in Go.
const TRUE: [&str; 6] = ["1", "t", "T", "true", "True", "TRUE"];
const FALSE: [&str; 6] = ["0", "f", "F", "false", "False", "FALSE"];

pub(super) fn check(driver: &str, options: &Labels) -> Vec<ValidationResult> {
    let own = match driver {
        // Without a name, each engine uses its default driver.
        "" | "none" => return Vec::new(),
        "json-file" | "local" => "max-size, max-file, compress, ".to_owned(),
        "journald" => String::new(),
        "gcplogs" => "gcp-*, ".to_owned(),
        "awslogs" | "fluentd" | "gelf" | "splunk" | "syslog" => format!("{driver}-*, "),
        _ => return options.iter().map(|(name, value)| delivery(name, value, options)).collect(),
    };
    let known = own + COMMON_OPTIONS;
    let check = |(name, value): (&String, &String)| {
        let matches = |it: &str| it.strip_suffix('*').map_or(it == name, |it| name.starts_with(it));
        ensure!(
            known.split(", ").any(matches),
            FIELD,
            format!("the log driver {driver} has no option {name:?}: use {known}")
        );
        delivery(name, value, options)?;
        rotation(driver, name, value, options)?;
        if name == "tag" { tag(value) } else { Ok(()) }
    };
    options.iter().map(check).collect()
}

/// Checks an option that the engine handles for all drivers, including plugins.
fn delivery(name: &str, value: &str, options: &Labels) -> ValidationResult {
    let (is_valid, expected) = match name {
        "mode" => (["", "blocking", "non-blocking"].contains(&value), "blocking or non-blocking"),
        "max-buffer-size" => {
            let may_buffer = options.get("mode").is_none_or(|it| it == "non-blocking");
            (
                may_buffer && amount_of_size(value).is_some(),
                "a size such as 4m, with mode=non-blocking",
            )
        }
        "cache-disabled" => (value.is_empty() || is_boolean(value), "true or false"),
        _ => return Ok(()),
    };
    ensure!(is_valid, FIELD, format!("{name} must be {expected}"));
    Ok(())
}

fn rotation(driver: &str, name: &str, value: &str, options: &Labels) -> ValidationResult {
    let allows_zero = driver == "local";
    let (is_valid, expected) = match name {
        "max-size" => {
            (amount_of_size(value).is_some_and(|it| it > 0.0 || allows_zero), "a size such as 10m")
        }
        "max-file" => {
            (value.parse::<u64>().is_ok_and(|it| it > 0 || allows_zero), "a positive number")
        }
        "compress" if options.get("max-file").is_some_and(|it| it == "1") => {
            (FALSE.contains(&value), "false with max-file=1")
        }
        "compress" => (is_boolean(value), "true or false"),
        _ => return Ok(()),
    };
    ensure!(is_valid, FIELD, format!("{name} must be {expected}"));
    Ok(())
}

/// Checks the mistakes in a tag that are certain: the engine knows more of Go's template syntax than this program.
fn tag(text: &str) -> ValidationResult {
    let is_closed = text.rsplit_once("{{").is_none_or(|(_, rest)| rest.contains("}}"));
    let template = Template::parse(text).ok();
    let chains = template.as_ref().and_then(Template::inserted_fields).unwrap_or_default();
    let are_known = chains
        .iter()
        .filter_map(|it| it.first())
        .all(|name| TAG_FIELDS.split(' ').any(|it| it == name));
    let reason = "tag is a template of the engine, not of the service: use fields such as {{.Name}}, {{.ID}} and {{.ImageName}}";
    ensure!(is_closed && are_known, FIELD, reason);
    Ok(())
}

fn is_boolean(text: &str) -> bool {
    TRUE.contains(&text) || FALSE.contains(&text)
}

/// Returns the number before the unit of a size such as `1.5 MiB`; `None` if the text is no size.
fn amount_of_size(text: &str) -> Option<f64> {
    let suffixes = ["bB", "iI", "kmgtpKMGTP", " "];
    let number = suffixes
        .iter()
        .fold(text, |rest, any| rest.strip_suffix(|it| any.contains(it)).unwrap_or(rest));
    number.parse().ok().filter(|it: &f64| it.is_finite() && *it >= 0.0)
}
