//! The flag `--format` of reports: commands that print one object rather than a list of rows.

use clap::Args;
use serde::Serialize;
use swarm_template::{Template, TemplateError};

use super::rows::explicit_format;
use crate::command_context::OutputStreams;
use crate::inspect;

/// The `--format` flag, shared by all commands that print a single report rather than a list.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ReportArgs {
    /// Output format: 'json', or a Go template with the fields that 'json' shows
    #[arg(short, long, value_name = "FORMAT", value_parser = checked_format)]
    format: Option<String>,
}

/// Validates a `--format` template during argument parsing, so that a command with an invalid template fails before it
/// changes anything.
fn checked_format(text: &str) -> Result<String, TemplateError> {
    Template::parse(text).map(|_| text.to_owned())
}

impl ReportArgs {
    /// Returns the value of `--format`, or `None` if the command prints its default human-readable text.
    pub(crate) fn format(&self) -> Option<&str> {
        explicit_format(self.format.as_deref())
    }

    /// Returns a command's report in the format given with `--format`, with a final newline. Without that flag, returns
    /// the human-readable text that the closure `plain` produces.
    pub(crate) fn text(
        &self,
        report: &impl Serialize,
        plain: impl FnOnce() -> String,
    ) -> anyhow::Result<String> {
        match self.format() {
            Some(format) => {
                Ok(inspect::format_one(format, &serde_json::to_string(report)?)? + "\n")
            }
            None => Ok(plain()),
        }
    }

    /// Prints a command's report in the format given with `--format`. Without that flag, prints the human-readable text
    /// that the closure `plain` produces.
    pub(crate) fn print(
        &self,
        out: &mut OutputStreams,
        report: &impl Serialize,
        plain: impl FnOnce() -> String,
    ) -> anyhow::Result<()> {
        Ok(out.text(self.text(report, plain)?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_json_or_a_template_or_plain_text() {
        let text = |format: Option<&str>| {
            let args = ReportArgs { format: format.map(str::to_owned) };
            args.text(&serde_json::json!({"Days": 90}), || "90 days\n".to_owned()).unwrap()
        };
        assert_eq!(text(Some("json")), "{\"Days\":90}\n");
        assert_eq!(text(Some("{{.Days}}")), "90\n");
        assert_eq!((text(None), text(Some(""))), ("90 days\n".into(), "90 days\n".into()));
        assert!(checked_format("{{.Days").is_err());
    }
}
