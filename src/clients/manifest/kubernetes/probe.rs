//! Converts the probes of a container to labels of its service.

use std::collections::BTreeMap;

use swarm_domain::Labels;
use swarm_domain::container::probe::{ProbeHandlerSpec, ProbeKind, ProbeLabelSetting};

use super::unused_fields;
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

/// Reads the startup, readiness and liveness probes of a container.
pub(super) fn read_all(container: &YamlMappingReader<'_>, ports: &BTreeMap<String, u16>) -> Labels {
    let mut labels = Labels::new();
    for (member, kind) in [
        ("startupProbe", ProbeKind::Startup),
        ("readinessProbe", ProbeKind::Readiness),
        ("livenessProbe", ProbeKind::Liveness),
    ] {
        if let Some(probe) = container.nested(member) {
            read(&probe, kind, ports, &mut labels);
        }
    }
    labels
}

fn read(
    probe: &YamlMappingReader<'_>,
    kind: ProbeKind,
    ports: &BTreeMap<String, u16>,
    labels: &mut Labels,
) {
    let mut action = None;
    if let Some(exec) = probe.nested("exec") {
        action = Some(ProbeHandlerSpec::Command(exec.texts("command")));
        unused_fields::reject_unknown(&exec);
    }
    if let Some(http) = probe.nested("httpGet") {
        action = http_handler(&http, ports);
        for (name, value) in headers(&http) {
            kind.write_setting(labels, ProbeLabelSetting::Header { name, value });
        }
        unused_fields::reject_unknown(&http);
    }
    if let Some(tcp) = probe.nested("tcpSocket") {
        action = port(&tcp, "port", ports).map(ProbeHandlerSpec::Tcp);
        tcp.report_unconverted(unconverted::PROBE_ACTION);
        unused_fields::reject_unknown(&tcp);
    }
    if let Some(grpc) = probe.nested("grpc") {
        let service = grpc.text("service");
        action = port(&grpc, "port", ports).map(|port| ProbeHandlerSpec::Grpc { port, service });
        unused_fields::reject_unknown(&grpc);
    }
    let positive = |member| probe.number::<u32>(member).filter(|number| *number > 0);
    let settings = [
        positive("initialDelaySeconds").map(u64::from).map(ProbeLabelSetting::DelaySeconds),
        positive("periodSeconds").map(u64::from).map(ProbeLabelSetting::IntervalSeconds),
        positive("timeoutSeconds").map(u64::from).map(ProbeLabelSetting::TimeoutSeconds),
        positive("failureThreshold").map(ProbeLabelSetting::Failures),
        positive("successThreshold").map(ProbeLabelSetting::Successes),
    ];
    for setting in settings.into_iter().flatten() {
        kind.write_setting(labels, setting);
    }
    probe.report_unconverted(unconverted::PROBE);
    unused_fields::reject_unknown(probe);
    match action {
        Some(action) => kind.write_handler(labels, &action),
        None => probe.log.error(
            probe.position,
            format!(
                "{}: one of httpGet, tcpSocket, grpc or exec is required, with its port",
                probe.path
            ),
        ),
    }
}

/// Reads an `httpGet` action.
pub(super) fn http_handler(
    http: &YamlMappingReader<'_>,
    ports: &BTreeMap<String, u16>,
) -> Option<ProbeHandlerSpec> {
    let tls = http.text("scheme").is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"));
    let path = http.text("path").unwrap_or_default();
    http.report_unconverted(unconverted::PROBE_ACTION);
    let port = port(http, "port", ports)?;
    Some(ProbeHandlerSpec::Http { tls, port, path })
}

pub(super) fn headers(http: &YamlMappingReader<'_>) -> Vec<(String, String)> {
    let mut headers = Vec::new();
    for item in http.list("httpHeaders") {
        let header = YamlMappingReader::new(item, http.path_of("httpHeaders"), http.log);
        let (name, value) = (header.text("name"), header.text("value"));
        unused_fields::reject_unknown(&header);
        headers.extend(name.map(|name| (name, value.unwrap_or_default())));
    }
    headers
}

/// Reads a port, given as a number or as the name of a container port.
#[track_caller]
pub(super) fn port(
    fields: &YamlMappingReader<'_>,
    member: &'static str,
    ports: &BTreeMap<String, u16>,
) -> Option<u16> {
    fields.parsed(member, |text| match text.parse() {
        Ok(port) if port > 0 => Ok(port),
        _ => ports
            .get(text)
            .copied()
            .ok_or_else(|| format!("the container has no port named {text:?}")),
    })
}
