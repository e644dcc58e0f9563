//! Expands the templates of a task. Agents do that for each task, and managers for a sample task before they store a spec.
//!
//! An unknown field is an error, so that no task runs with a wrong value.

use serde_json::Value;
use swarm_template::{
    MissingFieldBehavior, RenderBudget, Template, TemplateError, TemplateErrorKind,
};

use super::template::function;
use crate::container::{ContainerSpec, FileTarget};
use crate::{ConfigId, SecretId};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid template {text:?}: {reason}")]
pub struct InvalidTemplate {
    /// The text that identifies the invalid template in the error: the whole template, or the name of the variable,
    /// option, secret or config that contains it.
    pub text: String,
    /// The reason why the template cannot be expanded.
    pub reason: String,
    pub(crate) kind: TemplateErrorKind,
}

/// How to write braces that are no template.
pub(crate) const LITERAL_BRACES: &str = r#"write a literal {{ as {{"{{"}}"#;

impl InvalidTemplate {
    /// Redacts the error of a template that users with the viewer role may not read: `name` replaces the text, and the reason
    /// is left out if it could quote the template or a value.
    #[must_use]
    pub fn redacted(self, name: &str) -> Self {
        let reason = match self.kind {
            // These quote at most the name of a field or a file.
            TemplateErrorKind::Unclosed
            | TemplateErrorKind::UnknownField
            | TemplateErrorKind::WrongArguments
            | TemplateErrorKind::WrongType
            | TemplateErrorKind::MissingFile(_)
            | TemplateErrorKind::NotText => self.reason,
            TemplateErrorKind::UnknownName | TemplateErrorKind::Other => format!(
                "it has a syntax error, an unknown function or an invalid argument; {LITERAL_BRACES}"
            ),
        };
        Self { text: name.to_owned(), reason, kind: self.kind }
    }
}

/// A secret or config whose content a templated file includes.
#[derive(Clone, Copy, Debug)]
pub enum IncludedFile {
    Secret(SecretId),
    Config(ConfigId),
}

#[derive(Debug)]
pub struct TemplateExpander {
    pub(crate) values: Value,
    pub(crate) budget: RenderBudget,
}

impl TemplateExpander {
    /// Takes the result of [`super::template::template_values`].
    pub fn new(values: Value) -> Self {
        Self { values, budget: RenderBudget::default() }
    }

    pub fn field(&self, text: &str) -> Result<String, InvalidTemplate> {
        let render = |it: Template| {
            it.render_within(&self.values, MissingFieldBehavior::Refused, &function, &self.budget)
        };
        self.parse(text).and_then(render).map_err(|TemplateError { kind, reason }| {
            InvalidTemplate { text: text.to_owned(), reason, kind }
        })
    }

    /// Expands a templated secret or config, which can include the other files and the variables of its container.
    pub fn file<'a>(
        &self,
        data: &[u8],
        container: &ContainerSpec,
        read: &dyn Fn(IncludedFile) -> Option<&'a [u8]>,
    ) -> Result<String, InvalidTemplate> {
        let include = |kind: &str, name: &str| {
            self.budget.spend(|| {
                container.env.len() + container.secrets.len() + container.configs.len()
            })?;
            if kind == "env" {
                let value =
                    container.env.iter().find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
                return self
                    .field(value.unwrap_or_default())
                    .map_err(|it| it.kind.because(it.reason));
            }
            let missing = || {
                TemplateErrorKind::MissingFile(name.to_owned())
                    .because(format!("{kind} target {name} not found"))
            };
            utf8(included_file(container, kind, name).and_then(read).ok_or_else(missing)?)
                .map(str::to_owned)
        };
        let functions = |name: &str, arguments: &[Value]| match (name, arguments) {
            ("secret" | "config" | "env", [Value::String(wanted)]) => {
                Some(include(name, wanted).map(Value::from))
            }
            _ => function(name, arguments),
        };
        let render = |it: Template| {
            it.render_within(&self.values, MissingFieldBehavior::Refused, &functions, &self.budget)
        };
        let expanded = utf8(data).and_then(|text| self.parse(text)).and_then(render);
        expanded.map_err(|TemplateError { kind, reason }| InvalidTemplate {
            text: String::new(),
            reason,
            kind,
        })
    }

    fn parse(&self, text: &str) -> Result<Template, TemplateError> {
        self.budget.spend(|| text.len())?;
        Template::parse(text)
    }
}

fn included_file(container: &ContainerSpec, kind: &str, target: &str) -> Option<IncludedFile> {
    let is_it = |file: &Option<FileTarget>| file.as_ref().is_some_and(|it| it.name == target);
    if kind == "secret" {
        container
            .secrets
            .iter()
            .find(|it| is_it(&it.file))
            .map(|it| IncludedFile::Secret(it.secret_id))
    } else {
        container
            .configs
            .iter()
            .find(|it| is_it(&it.file))
            .map(|it| IncludedFile::Config(it.config_id))
    }
}

fn utf8(data: &[u8]) -> Result<&str, TemplateError> {
    std::str::from_utf8(data).map_err(|error| {
        TemplateErrorKind::NotText.because(format!("it is not valid UTF-8: {error}"))
    })
}
