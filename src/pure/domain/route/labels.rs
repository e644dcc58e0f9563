//! Helpers for parsing the labels of one router, pool or middleware.

use std::collections::BTreeMap;

use super::RouteDiagnostic;
use crate::collections::CollectMap as _;
use crate::text::duration::DurationSyntax;

/// The settings of one router, pool or middleware, keyed by lowercase name: `tls.certresolver` for
/// `traefik.http.routers.web.tls.certresolver`. Parsers remove the settings that they handle; the rest is reported to the
/// user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RoutingLabelGroup(pub(super) BTreeMap<String, String>);

impl RoutingLabelGroup {
    /// Removes and returns a setting.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    /// Removes a setting and splits it into trimmed list items.
    pub(super) fn take_list(&mut self, name: &str) -> Vec<String> {
        self.take(name).map(|text| list(&text)).unwrap_or_default()
    }

    /// Removes a boolean setting; absent means false.
    pub(super) fn take_bool(&mut self, name: &str) -> bool {
        self.take(name).is_some_and(|text| is_on(&text))
    }

    /// Removes and parses a numeric setting.
    pub(super) fn take_number<T: std::str::FromStr>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, String> {
        let Some(text) = self.take(name).filter(|text| !text.is_empty()) else { return Ok(None) };
        text.trim().parse().map(Some).map_err(|_| format!("{name} is not a number: {text}"))
    }

    /// Removes and parses a duration (`1m30s`, or seconds), in milliseconds.
    pub(super) fn take_millis(&mut self, name: &str) -> Result<Option<u64>, String> {
        let Some(text) = self.take(name).filter(|text| !text.is_empty()) else { return Ok(None) };
        let bad = || format!("{name} is not a duration such as 10s: {text}");
        match text.trim() {
            "" => Ok(Some(0)),
            trimmed => DurationSyntax::Traefik.parse_millis(trimmed).map(Some).ok_or_else(bad),
        }
    }

    /// Removes all settings whose names begin with `prefix`, and returns them without it.
    pub(super) fn take_prefixed(&mut self, prefix: &str) -> BTreeMap<String, String> {
        let names: Vec<String> =
            self.0.keys().filter(|name| name.starts_with(prefix)).cloned().collect();
        let taken = names.into_iter().filter_map(|name| {
            Some((name.strip_prefix(prefix)?.to_owned(), self.0.remove(&name)?))
        });
        taken.collect_map()
    }
}

/// Collects the diagnostics about the labels of one router, pool or middleware.
#[derive(Debug)]
pub(super) struct LabelDiagnostics<'a> {
    /// All diagnostics of the route table.
    pub(super) all: &'a mut Vec<RouteDiagnostic>,
    pub(super) service: &'a str,
    /// The common key prefix of the labels of the router, pool or middleware that is being parsed.
    pub(super) label: &'a str,
}

impl LabelDiagnostics<'_> {
    pub(super) fn ignore(&mut self, setting: &str, text: impl Into<String>) {
        let note = self.note(setting, text.into());
        self.all.push(note);
    }

    /// Reports a label whose problem disables a route.
    pub(super) fn reject(&mut self, setting: &str, text: impl Into<String>) {
        let note = self.note(setting, text.into());
        self.all.push(RouteDiagnostic { drops_route: true, ..note });
    }

    fn note(&self, setting: &str, text: String) -> RouteDiagnostic {
        let dot = if setting.is_empty() || self.label.is_empty() { "" } else { "." };
        let label = format!("{}{dot}{setting}", self.label);
        RouteDiagnostic { service: self.service.to_owned(), label, text, drops_route: false }
    }
}

/// Splits a comma-separated list.
pub(super) fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Whether a value is `true` in one of the forms that Go accepts.
pub(super) fn is_on(text: &str) -> bool {
    matches!(text.trim(), "1" | "t" | "T" | "true" | "True" | "TRUE")
}
