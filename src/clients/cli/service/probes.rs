//! The flags `--startup`, `--readiness` and `--liveness`, which write the labels that configure a service's probes.

use clap::Args;
use swarm_domain::Labels;
use swarm_domain::container::probe::{
    HEADER, ProbeHandler, ProbeHandlerSpec, ProbeKind, ProbeLabelSetting, SETTINGS,
};
use swarm_domain::text::spelling::is_misspelling;

/// The probe flags of `service create` and `service update`.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct ProbeFlags {
    /// Startup probe: http://:PORT/PATH, tcp://:PORT, grpc://:PORT or a command, optionally followed by options
    /// (,interval=5s,timeout=1s,failures=30,delay=0s)
    #[arg(long, value_name = "PROBE", value_parser = ProbeArg::parse)]
    startup: Option<ProbeArg>,
    /// Readiness probe, which a task must pass to receive traffic, such as http://:8080/healthz,interval=5s
    #[arg(long, value_name = "PROBE", value_parser = ProbeArg::parse)]
    readiness: Option<ProbeArg>,
    /// Liveness probe: a task that fails it is stopped and replaced
    #[arg(long, value_name = "PROBE", value_parser = ProbeArg::parse)]
    liveness: Option<ProbeArg>,
}

/// The value of a probe flag: the probe handler and its options. An empty handler removes the probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ProbeArg {
    handler: String,
    settings: Vec<(String, String)>,
}

impl ProbeArg {
    /// Parses a value such as `http://:8080/healthz,interval=5s`. Options are parsed from the end, because a command may
    /// contain commas.
    fn parse(text: &str) -> Result<Self, String> {
        let (mut handler, mut settings) = (text.trim(), Vec::new());
        while let Some((before, option)) = handler.rsplit_once(',')
            && let Some((name, value)) = option.split_once('=')
        {
            let name = name.trim();
            if !SETTINGS.contains(&name) && !name.starts_with(HEADER) {
                let is_typo = SETTINGS.iter().any(|known| is_misspelling(known, name));
                if is_typo || handler.contains("://:") {
                    let known = SETTINGS.join(", ");
                    return Err(format!(
                        "unknown probe option {name}: valid options are {known} and {HEADER}NAME"
                    ));
                }
                break;
            }
            settings.push((name.to_owned(), value.trim().to_owned()));
            handler = before.trim_end();
        }
        if !handler.is_empty() || !settings.is_empty() {
            handler.parse::<ProbeHandler>()?;
        }
        Ok(Self { handler: handler.to_owned(), settings })
    }
}

impl ProbeFlags {
    /// Writes each probe flag that the user gave into the service's labels, replacing the earlier settings of that probe.
    pub(super) fn apply(&self, labels: &mut Labels) {
        let given = [&self.startup, &self.readiness, &self.liveness];
        for (kind, probe) in ProbeKind::ALL.into_iter().zip(given) {
            let Some(probe) = probe else { continue };
            kind.remove_labels(labels);
            for (name, value) in probe.settings.iter().cloned() {
                kind.write_setting(labels, ProbeLabelSetting::Verbatim { name, value });
            }
            if !probe.handler.is_empty() {
                kind.write_handler(labels, &ProbeHandlerSpec::Verbatim(probe.handler.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_replaces_the_labels_of_its_probe() {
        let old = [("swarm.probe.readiness.delay", "1s"), ("swarm.probe.liveness", "tcp://:1")];
        let mut labels: Labels = old.map(|(name, value)| (name.into(), value.into())).into();
        let text = "http://:80/a?b=1,2,interval=5s, header.Host=shop.test";
        let flags =
            ProbeFlags { readiness: Some(ProbeArg::parse(text).unwrap()), ..Default::default() };
        flags.apply(&mut labels);
        let all: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let expected = [
            "swarm.probe.liveness=tcp://:1",
            "swarm.probe.readiness=http://:80/a?b=1,2",
            "swarm.probe.readiness.header.Host=shop.test",
            "swarm.probe.readiness.interval=5s",
        ];
        assert_eq!(all, expected);
        let none = ProbeArg::parse("").unwrap();
        ProbeFlags { readiness: Some(none), ..Default::default() }.apply(&mut labels);
        assert_eq!(labels.len(), 1, "an empty flag removes the probe");
    }

    #[test]
    fn commands_keep_their_commas_and_misspelled_options_are_rejected() {
        let command = "psql -c 'select a,b from c where d=1'";
        assert_eq!(ProbeArg::parse(command).unwrap().handler, command);
        for (wrong, told) in [
            ("http://:80/,intervall=5s", "interval, timeout"),
            ("true,failure=3", "unknown probe option failure"),
            ("http://localhost:80/", "write http://:80/"),
            (",interval=5s", "the value is empty"),
        ] {
            let error = ProbeArg::parse(wrong).unwrap_err();
            assert!(error.contains(told), "{error}");
        }
    }
}
