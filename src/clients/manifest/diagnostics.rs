//! Source positions in stack files, and the errors and warnings that refer to them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::sync::Arc;

use swarm_domain::git_source::MissingInput;
pub(crate) use swarm_yaml::SourcePosition;

const MAX_SHOWN_ERRORS: usize = 10;
/// The number of characters of the source line that are shown around an error.
const EXCERPT_WIDTH: usize = 100;

/// An error or warning at a source position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Diagnostic {
    position: SourcePosition,
    text: String,
}

/// An error or warning with the name of its file and its line, if it is about one.
#[derive(Clone, Debug)]
pub struct LocatedMessage {
    /// The message, without its location.
    pub text: String,
    /// The file's name; `None` if the message has no source position.
    pub file: Option<String>,
    /// The line in `file`, counted from 1.
    pub line: Option<usize>,
}

/// The interpolation of one variable in a Compose file.
#[derive(Clone, Debug)]
pub(super) struct VariableUse {
    pub(super) name: String,
    /// The key path of the text that uses the variable, such as `services.web.ports.[]`.
    pub(super) path: Arc<str>,
    /// The text that uses the variable, before interpolation.
    pub(super) text: Arc<str>,
    pub(super) position: SourcePosition,
}

/// Collects the errors and warnings about stack files, with the files' text. Reading continues after an error, so that
/// the user sees all errors at once.
#[derive(Debug, Default)]
pub struct Diagnostics {
    files: RefCell<Vec<(String, String)>>,
    errors: RefCell<Vec<Diagnostic>>,
    warnings: RefCell<Vec<Diagnostic>>,
    warning_texts: RefCell<BTreeSet<String>>,
    /// Keys that have no effect in a swarm, each with its first position.
    ignored: RefCell<BTreeMap<String, SourcePosition>>,
    /// The line ranges that messages never quote, since they contain secrets.
    hidden: RefCell<Vec<(usize, RangeInclusive<usize>)>>,
    variable_uses: RefCell<Vec<VariableUse>>,
    missing_inputs: RefCell<BTreeSet<MissingInput>>,
    /// For tests: the record of which stack file fields the conversion code has looked up.
    #[cfg(test)]
    pub(super) field_reads: RefCell<super::field_tests::FieldReads>,
}

impl Diagnostics {
    /// Adds a file and returns its number, which positions in the file refer to.
    pub(super) fn add_file(&self, name: &str, text: String) -> usize {
        let mut files = self.files.borrow_mut();
        files.push((name.to_owned(), text));
        files.len() - 1
    }

    /// Returns the name and the text of each file that was added.
    pub(super) fn files(&self) -> Vec<(String, String)> {
        self.files.borrow().clone()
    }

    /// Prevents error messages from quoting the given lines of a file, which contain secrets. Messages give only their
    /// line numbers.
    pub(super) fn hide(&self, file: usize, lines: RangeInclusive<usize>) {
        self.hidden.borrow_mut().push((file, lines));
    }

    /// Adds an error, which prevents the use of the files.
    pub(super) fn error(&self, position: SourcePosition, text: impl Into<String>) {
        self.errors.borrow_mut().push(Diagnostic { position, text: text.into() });
    }

    /// Adds a warning about a setting that has no effect or an unexpected effect. Duplicate warnings are dropped.
    pub(super) fn warn(&self, position: SourcePosition, text: impl Into<String>) {
        let text = text.into();
        if self.warning_texts.borrow_mut().insert(text.clone()) {
            self.warnings.borrow_mut().push(Diagnostic { position, text });
        }
    }

    /// Whether no errors have been reported.
    pub(super) fn is_clean(&self) -> bool {
        self.errors.borrow().is_empty()
    }

    /// Records a key that has no effect in a swarm.
    pub(super) fn ignored(&self, position: SourcePosition, key: &str) {
        self.ignored.borrow_mut().entry(key.to_owned()).or_insert(position);
    }

    pub(super) fn record_variable_use(&self, used: VariableUse) {
        self.variable_uses.borrow_mut().push(used);
    }

    /// Records what would remedy an error or a warning.
    pub(super) fn record_missing(&self, input: MissingInput) {
        self.missing_inputs.borrow_mut().insert(input);
    }

    /// Returns the variables that the files lack.
    pub fn missing_inputs(&self) -> BTreeSet<MissingInput> {
        self.missing_inputs.borrow().clone()
    }

    /// Returns the interpolations of variables so far.
    pub(super) fn variable_uses(&self) -> Vec<VariableUse> {
        self.variable_uses.borrow().clone()
    }

    /// Returns a message with the file and the line of a position.
    pub(super) fn locate(&self, position: SourcePosition, text: String) -> LocatedMessage {
        let files = self.files.borrow();
        let file = files.get(position.file).filter(|_| position.line > 0).map(|it| it.0.clone());
        LocatedMessage { text, line: file.as_ref().map(|_| position.line), file }
    }

    /// Returns the errors, and the warnings with the ignored keys, each with its file and line.
    pub(super) fn located(&self) -> [Vec<LocatedMessage>; 2] {
        [self.errors.borrow().clone(), self.all_warnings()]
            .map(|all| all.into_iter().map(|it| self.locate(it.position, it.text)).collect())
    }

    /// Returns the warnings, and one more for each ignored key.
    fn all_warnings(&self) -> Vec<Diagnostic> {
        let mut warnings = self.warnings.borrow().clone();
        warnings.extend(self.ignored.borrow().iter().map(|(key, position)| Diagnostic {
            position: *position,
            text: format!("`{key}` has no effect in a swarm"),
        }));
        warnings
    }

    /// Returns the warnings for the user, if there are no errors.
    pub fn finish(&self) -> anyhow::Result<Vec<String>> {
        let errors = self.errors.borrow();
        if errors.is_empty() {
            let mut warnings: Vec<String> =
                self.warnings.borrow().iter().map(|note| note.text.clone()).collect();
            let ignored: Vec<String> = self.ignored.borrow().keys().cloned().collect();
            if !ignored.is_empty() {
                warnings.push(format!(
                    "ignored, since it has no effect in a swarm: {}",
                    ignored.join(", ")
                ));
            }
            return Ok(warnings);
        }
        anyhow::bail!("{}", self.render_all(&errors))
    }

    /// Returns the texts of the errors, and those of the warnings and ignored keys, without positions.
    #[cfg(test)]
    pub(super) fn texts(&self) -> [Vec<String>; 2] {
        let texts = |all: &[Diagnostic]| all.iter().map(|it| it.text.clone()).collect::<Vec<_>>();
        let mut notes = texts(&self.warnings.borrow());
        notes.extend(self.ignored.borrow().keys().cloned());
        [texts(&self.errors.borrow()), notes]
    }

    /// Formats a position for messages, such as `web.yaml:12`.
    pub(super) fn format_position(&self, position: SourcePosition) -> String {
        let files = self.files.borrow();
        let name = files.get(position.file).map(|(name, _)| name.as_str()).unwrap_or_default();
        format!("{name}:{}", position.line)
    }

    /// Treats warnings as errors, for `--strict`.
    pub fn deny_warnings(&self) -> anyhow::Result<()> {
        let warnings = self.all_warnings();
        if warnings.is_empty() { Ok(()) } else { anyhow::bail!("{}", self.render_all(&warnings)) }
    }

    fn render_all(&self, diagnostics: &[Diagnostic]) -> String {
        let mut text = String::new();
        for diagnostic in diagnostics.iter().take(MAX_SHOWN_ERRORS) {
            if !text.is_empty() {
                text.push('\n');
            }
            self.render(diagnostic, &mut text);
        }
        if diagnostics.len() > MAX_SHOWN_ERRORS {
            text.push_str(&format!("\nand {} more", diagnostics.len() - MAX_SHOWN_ERRORS));
        }
        text
    }

    /// Writes a message such as `stack.yml:3:5: …`, then the line and a caret below the column.
    fn render(&self, diagnostic: &Diagnostic, text: &mut String) {
        let SourcePosition { file, line, column } = diagnostic.position;
        let files = self.files.borrow();
        let Some((name, content)) = files.get(file).filter(|_| line > 0) else {
            text.push_str(&diagnostic.text);
            return;
        };
        // Writing to a `String` cannot fail.
        write!(text, "{name}:{line}:{column}: {}", diagnostic.text).ok();
        let is_hidden =
            |(of, lines): &(usize, RangeInclusive<usize>)| *of == file && lines.contains(&line);
        if self.hidden.borrow().iter().any(is_hidden) {
            return;
        }
        let Some(shown) = content.lines().nth(line - 1) else { return };
        let from = (column - 1).saturating_sub(EXCERPT_WIDTH / 2);
        let shown: String = shown.chars().skip(from).take(EXCERPT_WIDTH).collect();
        let before = shown.chars().take(column - 1 - from);
        let blank: String = before.map(|c| if c == '\t' { '\t' } else { ' ' }).collect();
        write!(text, "\n  {}\n  {blank}^", shown.trim_end()).ok();
    }
}
