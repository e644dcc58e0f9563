//! The flags that every list command takes: `--filter`, `--format` and `--quiet`.
//!
//! A command declares its columns, identifier and filter keys in a [`ListDefinition`]. [`ListArgs::query`] checks the
//! flags against that definition before the first request, and the resulting [`ListQuery`] filters and prints the rows.

use clap::Args;
use swarm_client::filters::FilterArgs;
use swarm_values::UsageError;

use super::rows::{OutputRow, TableLayout, explicit_format};
use crate::command_context::OutputStreams;

/// The flags that all list commands share.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ListArgs {
    /// Filter output based on conditions provided; may be repeated. An unknown key lists the valid keys
    #[arg(short = 'f', long = "filter", value_name = "KEY=VALUE")]
    pub(crate) filters: Vec<String>,
    /// Output format: 'table', 'table TEMPLATE', 'json', or a Go template with the fields that 'json' shows
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Only display IDs or names
    #[arg(short, long)]
    quiet: bool,
}

/// The definition of a list command such as `swarm service ls`: its table layout, the identifier that `--quiet` prints,
/// and the keys that `--filter` accepts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListDefinition {
    /// The columns that the list command can show, and the template of its default table.
    pub(crate) table: TableLayout,
    /// The Go template of the line that `--quiet` prints for each row.
    pub(crate) identifier: &'static str,
    /// The keys that `--filter` accepts, each with the way in which it is evaluated.
    pub(crate) filters: &'static [(&'static str, FilterMatch)],
}

/// How the value of a `--filter` key is compared with a row. A field that lists several items, separated by `, `, matches
/// if one of its items does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FilterMatch {
    /// The command sends the filter to the daemon, which evaluates it.
    Daemon,
    /// The filter matches a row if the row's field with this name equals the filter's value.
    Exact(&'static str),
    /// The filter matches a row if the row's field with this name begins with the filter's value, as for Docker's filters
    /// `name` and `id`.
    Prefix(&'static str),
    /// The filter matches a row if the row's field with this name contains the filter's value.
    Substring(&'static str),
    /// The filter matches a row if the row's field with this name begins with the filter's value. The value must be one
    /// of the words listed in this variant.
    OneOf(&'static str, &'static [&'static str]),
}

/// The validated `--filter`, `--format` and `--quiet` flags of a list command, which select and print its rows.
#[derive(Clone, Debug)]
pub(crate) struct ListQuery {
    definition: ListDefinition,
    filters: FilterArgs,
    format: Option<String>,
    quiet: bool,
}

impl ListArgs {
    /// Validates the `--filter` keys and the `--format` template against the list command's definition, and returns the
    /// resulting query.
    pub(crate) fn query(&self, definition: ListDefinition) -> anyhow::Result<ListQuery> {
        let has_column = |field| definition.table.headings.iter().any(|(name, _)| *name == field);
        let mut fields = definition.filters.iter().filter_map(|(_, rule)| rule.field());
        debug_assert!(
            fields.all(has_column),
            "a filter refers to a field that is not a column of the table"
        );
        let filters = FilterArgs::parse(&self.filters)?;
        check_filters(&filters, definition.filters)?;
        let format = explicit_format(self.format.as_deref());
        definition.table.check_format(format)?;
        Ok(ListQuery { definition, filters, format: format.map(str::to_owned), quiet: self.quiet })
    }

    /// Returns the list flags with `--quiet` cleared if `--format` is also given, since Docker lets `--format` win when
    /// listing services and tasks.
    #[must_use]
    pub(crate) fn preferring_format(&self) -> Self {
        let quiet = self.quiet && explicit_format(self.format.as_deref()).is_none();
        Self { quiet, ..self.clone() }
    }

    /// Returns whether the value of `--format` equals `name`, and clears the value if so. This lets a command handle a
    /// special output format that the other list commands do not have.
    pub(crate) fn take_format(&mut self, name: &str) -> bool {
        self.format.take_if(|format| format == name).is_some()
    }
}

/// Checks that every `--filter` has a known key, and an allowed value if the key accepts only a fixed set of values.
pub(crate) fn check_filters(
    filters: &FilterArgs,
    known: &[(&str, FilterMatch)],
) -> Result<(), UsageError> {
    for key in filters.keys() {
        let Some((_, rule)) = known.iter().find(|(name, _)| *name == key) else {
            // Keys that begin with an underscore are internal to Docker's client.
            let keys = known.iter().map(|(name, _)| *name).filter(|name| !name.starts_with('_'));
            let keys = keys.collect::<Vec<_>>().join(", ");
            return Err(UsageError(format!("invalid filter '{key}': the valid keys are {keys}")));
        };
        if let FilterMatch::OneOf(_, words) = rule
            && let Some(value) = filters.values(key).find(|value| !words.contains(value))
        {
            let words = words.join(", ");
            return Err(UsageError(format!(
                "invalid filter '{key}={value}': the valid values are {words}"
            )));
        }
    }
    Ok(())
}

impl FilterMatch {
    /// Returns the name of the table row's field that this `--filter` key is compared with, or `None` if the daemon
    /// evaluates the filter.
    const fn field(self) -> Option<&'static str> {
        match self {
            Self::Daemon => None,
            Self::Exact(field)
            | Self::Prefix(field)
            | Self::Substring(field)
            | Self::OneOf(field, _) => Some(field),
        }
    }

    fn matches(self, row: &OutputRow, value: &str) -> bool {
        let text = self.field().map(|field| row.text(field)).unwrap_or_default();
        let mut items = text.split(", ");
        match self {
            Self::Daemon => true,
            Self::Exact(_) => items.any(|item| item == value),
            Self::Prefix(_) | Self::OneOf(..) => items.any(|item| item.starts_with(value)),
            Self::Substring(_) => text.contains(value),
        }
    }
}

impl ListQuery {
    /// Returns the filters that the command must send to the daemon.
    pub(crate) fn daemon_filters(&self) -> FilterArgs {
        let mut sent = FilterArgs::default();
        for (key, _) in self.definition.filters.iter().filter(|(_, rule)| rule.field().is_none()) {
            self.filters.values(key).for_each(|value| sent.add(key, value));
        }
        sent
    }

    /// Whether only the identifiers of the rows are printed.
    pub(crate) const fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Returns the value of `--format`, or `None` if it is absent or `--quiet` overrides it.
    pub(crate) fn format(&self) -> Option<&str> {
        self.format.as_deref().filter(|_| !self.quiet)
    }

    /// Whether the list command prints its default table. That output is meant for people rather than scripts, so the
    /// command may print additional lines.
    pub(crate) const fn is_default_table(&self) -> bool {
        !self.quiet && self.format.is_none()
    }

    /// Returns this list query with the Go template of its default table replaced by the given one.
    #[must_use]
    pub(crate) const fn with_table_template(mut self, template: &'static str) -> Self {
        self.definition.table.template = template;
        self
    }

    /// Whether a row passes the filters: it must match one value of every key that is given.
    pub(crate) fn matches(&self, row: &OutputRow) -> bool {
        self.definition.filters.iter().all(|(key, rule)| {
            let mut values = self.filters.values(key).peekable();
            values.peek().is_none() || values.any(|value| rule.matches(row, value))
        })
    }

    /// Returns the rows that pass the filters as text in the requested format.
    pub(crate) fn text(&self, rows: impl IntoIterator<Item = OutputRow>) -> anyhow::Result<String> {
        let format = if self.quiet { Some(self.definition.identifier) } else { self.format() };
        let rows = rows.into_iter().filter(|row| self.matches(row));
        self.definition.table.text(format, rows.collect())
    }

    /// Prints the rows that pass the filters in the requested format.
    pub(crate) fn print(
        &self,
        out: &mut OutputStreams,
        rows: impl IntoIterator<Item = OutputRow>,
    ) -> anyhow::Result<()> {
        Ok(out.text(self.text(rows)?)?)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        list: ListArgs,
    }

    const USERS: ListDefinition = ListDefinition {
        table: TableLayout {
            template: "{{.Name}}\t{{.Teams}}",
            headings: &[("Name", "NAME"), ("Teams", "TEAMS"), ("Active", "ACTIVE")],
        },
        identifier: "{{.Name}}",
        filters: &[
            ("_internal", FilterMatch::Daemon),
            ("active", FilterMatch::OneOf("Active", &["true", "false"])),
            ("label", FilterMatch::Daemon),
            ("name", FilterMatch::Prefix("Name")),
            ("team", FilterMatch::Exact("Teams")),
            ("text", FilterMatch::Substring("Teams")),
        ],
    };

    fn query(flags: &str) -> anyhow::Result<ListQuery> {
        Program::try_parse_from(["ls"].into_iter().chain(flags.split(' ')))?.list.query(USERS)
    }

    fn output(flags: &str) -> String {
        let users = [("anna", "red, blue", true), ("anton", "redwood", false), ("ben", "", true)];
        let rows = users.map(|(name, teams, active)| {
            OutputRow::default().with("Name", name).with("Teams", teams).with("Active", active)
        });
        query(flags).unwrap().text(rows).unwrap()
    }

    #[test]
    fn a_row_must_match_one_value_of_every_key() {
        assert_eq!(output("-q"), "anna\nanton\nben\n");
        assert_eq!(output("-q -f name=an"), "anna\nanton\n");
        assert_eq!(output("-q -f name=ann -f name=b"), "anna\nben\n");
        assert_eq!(output("-q -f name=an -f active=false"), "anton\n");
        assert_eq!(output("-q -f team=red"), "anna\n");
        assert_eq!(output("-q -f team=blue"), "anna\n");
        assert_eq!(output("-q -f text=woo"), "anton\n");
    }

    #[test]
    fn an_empty_list_is_a_heading_or_nothing() {
        assert_eq!(output("-f name=x"), "NAME      TEAMS\n");
        assert_eq!(output("-f name=x --format json"), "");
        assert_eq!(output("-f name=x -q"), "");
    }

    #[test]
    fn only_the_daemons_filters_are_sent() {
        let sent = query("-f name=a -f label=b=c").unwrap().daemon_filters();
        assert_eq!(sent.to_json(), r#"{"label":{"b=c":true}}"#);
    }

    #[test]
    fn invalid_flags_name_what_is_valid() {
        let error = |flags| query(flags).unwrap_err().to_string();
        assert_eq!(
            error("-f nmae=a"),
            "invalid filter 'nmae': the valid keys are active, label, name, team, text"
        );
        assert_eq!(
            error("-f active=yes"),
            "invalid filter 'active=yes': the valid values are true, false"
        );
        assert!(error("--format {{.Name").contains("template parsing error"));
    }
}
