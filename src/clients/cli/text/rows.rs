//! The output of list commands: rows of named fields, printed as a table, as JSON lines or with a template.

use serde_json::{Map, Value};
use swarm_template::{MissingFieldBehavior, Template};

use super::table;

/// The columns and the default table template of a list command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableLayout {
    /// The Go template of the command's default table, as in Docker but without the leading word `table`.
    pub(crate) template: &'static str,
    /// The names of the fields that a table template can use, each with its column heading.
    pub(crate) headings: &'static [(&'static str, &'static str)],
}

/// A row in the output of a list command, as a map from field names to values. The special field `$labels` provides the
/// labels for the template function `.Label "key"` and is not shown.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutputRow(Map<String, Value>);

impl OutputRow {
    /// Returns the table row with the given field added.
    #[must_use]
    pub(crate) fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.0.insert(field.to_owned(), value.into());
        self
    }

    /// Returns the value of a field as text, which is empty if the row has no such field.
    pub(crate) fn text(&self, field: &str) -> String {
        match self.0.get(field) {
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => String::new(),
        }
    }

    /// Returns the row with an object's labels added, both as the text field `Labels` and for the template function
    /// `.Label "key"`.
    #[must_use]
    pub(crate) fn with_labels(self, labels: &swarm_domain::Labels) -> Self {
        let text: Vec<String> =
            labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let map: Map<String, Value> =
            labels.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect();
        self.with("Labels", text.join(",")).with("$labels", map)
    }
}

impl TableLayout {
    pub(super) fn check_format(&self, format: Option<&str>) -> anyhow::Result<()> {
        self.parse(format.unwrap_or("table")).map(drop)
    }

    pub(crate) fn text(
        &self,
        format: Option<&str>,
        rows: Vec<OutputRow>,
    ) -> anyhow::Result<String> {
        let rows: Vec<Value> = rows.into_iter().map(|row| Value::Object(row.0)).collect();
        self.render(explicit_format(format).unwrap_or("table"), &rows)
    }

    /// Parses the `--format` value of a list command. Returns whether a header row is printed, and the Go template for
    /// each row.
    fn parse(&self, format: &str) -> anyhow::Result<(bool, Template)> {
        let format = format.trim().replace("\\t", "\t").replace("\\n", "\n");
        let (heading, template) = match format.as_str() {
            "table" => (true, self.template),
            "json" => (false, "{{json .}}"),
            other => match other.strip_prefix("table ") {
                Some(template) => (true, template.trim()),
                None => (false, other),
            },
        };
        Ok((heading, Template::parse(template)?))
    }

    fn render(&self, format: &str, rows: &[Value]) -> anyhow::Result<String> {
        let (heading, template) = self.parse(format)?;
        let mut text = String::new();
        if heading {
            text.push_str(&template.render(&self.heading(), MissingFieldBehavior::Refused)?);
            text.push('\n');
        }
        for row in rows {
            text.push_str(&template.render(row, MissingFieldBehavior::Refused)?);
            text.push('\n');
        }
        Ok(if heading { table::align(&text) } else { text })
    }

    fn heading(&self) -> Value {
        let fields =
            self.headings.iter().map(|(field, text)| ((*field).to_owned(), (*text).into()));
        Value::Object(fields.collect())
    }
}

/// Returns the value of `--format`, or `None` if it is empty, which selects the default format as in Docker.
pub(crate) fn explicit_format(format: Option<&str>) -> Option<&str> {
    format.filter(|format| !format.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: TableLayout = TableLayout {
        template: "{{.ID}} {{if .Self}}*{{else}} {{ end }}\t{{.Hostname}}\t{{.Status}}",
        headings: &[("ID", "ID"), ("Self", ""), ("Hostname", "HOSTNAME"), ("Status", "STATUS")],
    };

    fn rows() -> Vec<Value> {
        let row = OutputRow::default()
            .with("ID", "k4x0wazur26nfs8sm441cyzbz")
            .with("Self", true)
            .with("Hostname", "vm")
            .with("Status", "Ready");
        vec![Value::Object(row.0)]
    }

    #[test]
    fn formats_match_docker() {
        let table = NODES.render("table", &rows()).unwrap();
        assert_eq!(
            table,
            "ID                            HOSTNAME   STATUS\n\
             k4x0wazur26nfs8sm441cyzbz *   vm         Ready\n"
        );
        assert_eq!(NODES.render("{{.Hostname}}\\t{{.Status}}", &rows()).unwrap(), "vm\tReady\n");
        let custom = NODES.render("table {{.Hostname}}\\t{{.Status | upper}}", &rows()).unwrap();
        assert_eq!(custom, "HOSTNAME   STATUS\nvm         READY\n");
        let json = NODES.render("json", &rows()).unwrap();
        assert!(json.starts_with("{\"Hostname\":\"vm\""), "{json}");
        assert!(NODES.render("{{.Nope}}", &rows()).is_err());
    }
}
