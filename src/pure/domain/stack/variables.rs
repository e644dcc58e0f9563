//! The variables that the cluster stores for a stack, and that each of its deployments reads.
//!
//! The messages of deployments from git show `${NAME}` in place of a value of four bytes or more. A viewer, who gets no values,
//! cannot plan a stack that has stored variables.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::collections::DynSort as _;
use crate::task::check_output::as_one_line;
use crate::text::search::{Match, WordSet, replace_matches};

/// The maximum total size of the names and values of a stack's variables.
const MAX_TOTAL_BYTES: usize = 64 << 10;
/// The length below which a value is not masked, because it would match unrelated text.
const MIN_MASKED_BYTES: usize = 4;
/// The length from which a part of a value is masked where a text may have been cut: at the end of a line, and beside `…`.
const MIN_TRUNCATED_BYTES: usize = 12;

/// The stored variables of a stack, by name. Values may be credentials, so `Debug` omits them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoredVariables(pub BTreeMap<String, String>);

impl fmt::Debug for StoredVariables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl StoredVariables {
    /// Names the invalid variable, without its value.
    pub fn check(&self) -> Result<(), String> {
        for (name, value) in &self.0 {
            check_name(name)?;
            if value.contains('\0') {
                return Err(format!(
                    "the value of {name} has a NUL byte: store binary data in a secret"
                ));
            }
        }
        let bytes: usize = self.0.iter().map(|(name, value)| name.len() + value.len()).sum();
        if bytes > MAX_TOTAL_BYTES {
            return Err(format!(
                "the variables of the stack would exceed {} KiB in total: store large values in configs or secrets",
                MAX_TOTAL_BYTES >> 10
            ));
        }
        Ok(())
    }
}

/// The variables that deployers have set or removed, each with the value that it had before; `None` if it had none. An admin
/// confirms such a change by setting or removing the variable.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct UnconfirmedVariables(pub BTreeMap<String, Option<String>>);

impl fmt::Debug for UnconfirmedVariables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl UnconfirmedVariables {
    /// Returns the stored variables as the admins have left them.
    pub fn reverted(&self, stored: &StoredVariables) -> StoredVariables {
        let mut confirmed = stored.clone();
        for (name, value) in &self.0 {
            confirmed.0.remove(name);
            confirmed.0.extend(value.clone().map(|value| (name.clone(), value)));
        }
        confirmed
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || !name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_') {
        return Err(format!("the variable name {name:?} may contain only letters, digits and _"));
    }
    Ok(())
}

/// The names and values of the variables to hide in messages that viewers may read.
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct VariableMask(pub BTreeSet<(String, String)>);

impl VariableMask {
    #[must_use]
    pub fn union(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Replaces the value of each variable in a message with `${NAME}`, also where it is quoted with escapes, or is part of a
    /// check's output.
    pub fn apply(&self, message: &str) -> String {
        let placeholders = Vec::from_iter(self.0.iter().map(|(name, _)| format!("${{{name}}}")));
        let mut forms = Vec::new();
        for (placeholder, (_, value)) in placeholders.iter().zip(&self.0) {
            let (quoted, joined) = (format!("{value:?}"), as_one_line(value));
            let whole = [value.as_str(), &quoted[1..quoted.len() - 1], &joined];
            let all = whole.into_iter().chain(value.lines().map(str::trim));
            let long = all.filter(|it| it.len() >= MIN_MASKED_BYTES);
            forms.extend(long.map(|it| (placeholder.as_str(), it.to_owned())));
        }
        let is_cut_after = |end: usize, length: usize| {
            let next = || message.get(end..).map(|it| it.chars().next());
            length >= MIN_TRUNCATED_BYTES && matches!(next(), Some(None | Some('\n' | '\r' | '…')))
        };
        let set = WordSet::new(forms.iter().map(|it| it.1.bytes()));
        let mut found: Vec<Match> = set.find(message.bytes(), is_cut_after).collect();
        if message.contains('…') {
            let mirror = |at: usize| message.len() - at;
            let is_cut_before = |end: usize, length: usize| {
                length >= MIN_TRUNCATED_BYTES
                    && message.get(..mirror(end)).is_some_and(|it| it.ends_with('…'))
            };
            let set = WordSet::new(forms.iter().map(|it| it.1.bytes().rev()));
            let ends = set.find(message.bytes().rev(), is_cut_before);
            found.extend(
                ends.map(|it| Match { range: mirror(it.range.end)..mirror(it.range.start), ..it }),
            );
            found.dyn_sort_by_key(|it| it.range.end);
        }
        replace_matches(message, found, |word| forms[word].0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_masked_once_in_every_form() {
        let pairs = [
            ("A", "hunter"),
            ("PORT", "hunter2"),
            ("C", "1"),
            ("D", "PORT"),
            ("E", "a\"b\nsecond"),
        ];
        let mask = VariableMask(pairs.map(|(name, it)| (name.to_owned(), it.to_owned())).into());
        let message = format!("línea 1: hunter2, hunter, {:?}, second", pairs[4].1);
        assert_eq!(mask.apply(&message), "línea 1: ${PORT}, ${A}, \"${E}\", ${E}");
        let long = VariableMask([("KEY".to_owned(), "0123456789abcdef".to_owned())].into());
        assert_eq!(long.apply("cut: 0123456789abc\n0123"), "cut: ${KEY}\n0123");
        assert_eq!(long.apply("a 0123456789abc…3456789abcdef b"), "a ${KEY}…${KEY} b");
        assert_eq!(long.apply("0123456789abc 3456789abcdef"), "0123456789abc 3456789abcdef");
    }
}
