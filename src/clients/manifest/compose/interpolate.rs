//! Variable interpolation: `$VAR`, `${VAR}` with its modifiers, and `$$` for a dollar sign.
//!
//! ```text
//! ${A:-x} x if A is unset or empty   ${A:?x} error x in that case   ${A:+x} x if it is neither
//! ${A-x}  x if A is unset            ${A?x}  error x in that case   ${A+x}  x if it is set
//! ```
//!
//! Substituted values are not interpolated again. The operand x may contain variables itself, but it is often a password
//! or its hash: `docker stack deploy` keeps every `$` in it, and `docker compose` replaces all variables. So a `$` in x
//! is kept unless it names a variable that is set.

use crate::byte_budget::ByteBudget;

/// The maximum nesting depth of expressions such as `${A:-${B:-…}}`.
const MAX_DEPTH: usize = 16;
/// The maximum length of an interpolated string, in bytes.
const MAX_LENGTH: usize = 1 << 20;

/// How many times the length of a string may be read again after nested expressions that turn out to be literal text.
const MAX_REREADS: usize = MAX_DEPTH;

pub(crate) type VariableLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InterpolationError {
    /// The string has invalid interpolation syntax. Docker's client rejects such a string too.
    #[error("Invalid template: {0:?}")]
    Template(String),
    /// A required variable is missing, which Docker's client reports like invalid syntax.
    #[error("Invalid template: {message:?}")]
    Required { name: String, message: String },
    #[error("{0}")]
    Limit(String),
}

/// How to treat a `$` that is not followed by the name of a set variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnsetVariablePolicy {
    /// `$NAME` expands to the empty string, and any other `$` is an error.
    Emptied,
    /// A `$` that is not followed by the name of a set variable is kept literally. This applies, for example, inside the
    /// default value `x` of `${A:-x}`.
    Kept,
}

/// Interpolates the variables in a string. `unset` is called for each variable that has neither a value nor a default,
/// and so expands to the empty string.
pub(super) fn expand(
    text: &str,
    rule: UnsetVariablePolicy,
    lookup: VariableLookup<'_>,
    unset: &mut dyn FnMut(&str),
) -> Result<String, InterpolationError> {
    let rereads = ByteBudget::of_bytes(MAX_REREADS * text.len());
    let mut reader = Interpolator { rest: text, lookup, unset, rereads: &rereads };
    reader.expand_until(None, rule, 0).map_err(|error| match error {
        InterpolationFailure::InvalidSyntax => InterpolationError::Template(text.to_owned()),
        InterpolationFailure::Error(error) => error,
    })
}

/// Interpolates one variable in a string, and a placeholder for each other one. Returns `None` if it is unset and has no default.
pub(crate) fn expand_one(text: &str, name: &str, value: Option<&str>) -> Option<String> {
    let lookup = |other: &str| if other == name { value } else { Some("-") }.map(str::to_owned);
    let mut is_complete = true;
    let expanded =
        expand(text, UnsetVariablePolicy::Emptied, &lookup, &mut |_| is_complete = false);
    expanded.ok().filter(|_| is_complete)
}

/// The reason why interpolation stopped early.
enum InterpolationFailure {
    InvalidSyntax,
    Error(InterpolationError),
}

struct Interpolator<'a, 'b> {
    rest: &'a str,
    lookup: VariableLookup<'b>,
    unset: &'b mut dyn FnMut(&str),
    rereads: &'b ByteBudget,
}

impl<'a> Interpolator<'a, '_> {
    /// Interpolates up to the character `end`, which is not consumed, or up to the end of the input if `end` does not
    /// occur.
    fn expand_until(
        &mut self,
        end: Option<char>,
        rule: UnsetVariablePolicy,
        depth: usize,
    ) -> Result<String, InterpolationFailure> {
        let mut expanded = String::new();
        loop {
            let is_next = |c| c == '$' || Some(c) == end;
            let next = self.rest.find(is_next).unwrap_or(self.rest.len());
            expanded.push_str(&self.rest[..next]);
            self.rest = &self.rest[next..];
            let Some(after) = self.rest.strip_prefix('$') else { return Ok(expanded) };
            self.rest = after;
            if let Some(after) = after.strip_prefix('$') {
                self.rest = after;
                expanded.push('$');
            } else if let Some(after) = after.strip_prefix('{') {
                self.rest = after;
                expanded.push_str(&self.braced(depth)?);
            } else {
                match (self.name(), rule) {
                    (Some(name), UnsetVariablePolicy::Emptied) => {
                        expanded.push_str(&self.value(name))
                    }
                    (Some(name), UnsetVariablePolicy::Kept) => {
                        let value = (self.lookup)(name);
                        expanded.push_str(&value.unwrap_or_else(|| format!("${name}")));
                    }
                    (None, UnsetVariablePolicy::Emptied) => {
                        return Err(InterpolationFailure::InvalidSyntax);
                    }
                    (None, UnsetVariablePolicy::Kept) => expanded.push('$'),
                }
            }
            if expanded.len() > MAX_LENGTH {
                let message = "the value exceeds 1 MiB after variable interpolation".to_owned();
                return Err(InterpolationFailure::Error(InterpolationError::Limit(message)));
            }
        }
    }

    /// Reads the name of a variable, if one follows.
    fn name(&mut self) -> Option<&'a str> {
        let is_part = |c: char| c == '_' || c.is_ascii_alphanumeric();
        let end = self.rest.find(|c| !is_part(c)).unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at(end);
        if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
            return None;
        }
        self.rest = rest;
        Some(name)
    }

    fn value(&mut self, name: &str) -> String {
        (self.lookup)(name).unwrap_or_else(|| {
            (self.unset)(name);
            String::new()
        })
    }

    /// Replaces a variable in braces; the text begins after `${`.
    fn braced(&mut self, depth: usize) -> Result<String, InterpolationFailure> {
        if depth >= MAX_DEPTH {
            let message = format!("variables nested deeper than {MAX_DEPTH} levels");
            return Err(InterpolationFailure::Error(InterpolationError::Limit(message)));
        }
        let name = self.name().ok_or(InterpolationFailure::InvalidSyntax)?.to_owned();
        let after = self.rest.strip_prefix(':');
        let counts_empty = after.is_some();
        let mut rest = after.unwrap_or(self.rest).chars();
        let form = rest.next();
        if form == Some('}') && !counts_empty {
            self.rest = rest.as_str();
            return Ok(self.value(&name));
        }
        let Some(form @ ('-' | '?' | '+')) = form else {
            return Err(InterpolationFailure::InvalidSyntax);
        };
        self.rest = rest.as_str();
        let value = (self.lookup)(&name);
        let is_there = value.as_ref().is_some_and(|value| !(counts_empty && value.is_empty()));
        let is_used = is_there == (form == '+');
        let word = if is_used {
            self.operand(depth + 1)?
        } else {
            // The operand is not used; it is parsed only to find its end.
            let lookup = |_: &str| Some(String::from("-"));
            let mut reader = Interpolator {
                rest: self.rest,
                lookup: &lookup,
                unset: &mut |_| {},
                rereads: self.rereads,
            };
            reader.operand(depth + 1)?;
            self.rest = reader.rest;
            String::new()
        };
        match (form, is_there) {
            ('-' | '?', true) => Ok(value.unwrap_or_default()),
            ('-', false) | ('+', true) => Ok(word),
            ('+', false) => Ok(String::new()),
            _ => {
                let message = format!("required variable {name} is missing a value: {word}");
                Err(InterpolationFailure::Error(InterpolationError::Required { name, message }))
            }
        }
    }

    /// Reads the operand of a variable expression, such as the default value `x` in `${A:-x}`, and the closing `}`.
    fn operand(&mut self, depth: usize) -> Result<String, InterpolationFailure> {
        let begin = self.rest;
        let word = match self.expand_until(Some('}'), UnsetVariablePolicy::Kept, depth) {
            Err(InterpolationFailure::Error(error)) => {
                return Err(InterpolationFailure::Error(error));
            }
            word => word.ok().filter(|_| self.rest.starts_with('}')),
        };
        if let Some(word) = word {
            self.rest = &self.rest[1..];
            return Ok(word);
        }
        self.rereads.spend(begin.len() - self.rest.len());
        if self.rereads.is_exceeded() {
            let message = "too many `${` are not closed: write a literal `$` as `$$`".to_owned();
            return Err(InterpolationFailure::Error(InterpolationError::Limit(message)));
        }
        // The nested `${` does not start a valid expression, so it is literal text.
        let (word, rest) = begin.split_once('}').ok_or(InterpolationFailure::InvalidSyntax)?;
        self.rest = rest;
        Ok(word.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(name: &str) -> Option<String> {
        let known = [("A", "a"), ("EMPTY", ""), ("HASH", "$apr1$x")];
        known.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
    }

    fn expanded(text: &str) -> Result<String, InterpolationError> {
        expand(text, UnsetVariablePolicy::Emptied, &lookup, &mut |_| {})
    }

    #[test]
    fn all_modifiers_are_supported() {
        for (text, expected) in [
            ("$A ${A} $$A $${A}", "a a $A ${A}"),
            ("${EMPTY:-x}${EMPTY-x}${NONE:-y}${NONE-y}${A:-z}", "xyya"),
            ("${EMPTY:+x}${EMPTY+x}${NONE:+y}${A:+z}", "xz"),
            ("${A:?must}${EMPTY?must}", "a"),
            ("${NONE:-${EMPTY:-${A}b}} ${NONE:-$$A}", "ab $A"),
            ("${NONE:-a:b/c-d?e} ${A:+{}", "a:b/c-d?e {"),
            ("$HASH ${HASH}", "$apr1$x $apr1$x"),
            ("^/(sys|proc)($$|/) größer", "^/(sys|proc)($|/) größer"),
            ("${A:-${NONE:?never asked}}", "a"),
        ] {
            assert_eq!(expanded(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn dollar_signs_in_a_default_value_are_kept() {
        for (text, expected) in [
            ("${NONE:-admin:$apr1$salt$hash/.}", "admin:$apr1$salt$hash/."),
            ("${NONE-$2y$05$a.b}!", "$2y$05$a.b!"),
            ("${A:+x$}${NONE:-5$ $(a) $A}", "x$5$ $(a) a"),
            ("${NONE:-a${b}", "a${b"),
            ("${A:-a${b}", "a"),
        ] {
            assert_eq!(expanded(text).as_deref(), Ok(expected), "{text}");
        }
        let kept = |text| expand(text, UnsetVariablePolicy::Kept, &lookup, &mut |_| {});
        assert_eq!(kept("abc$Def1$$ $A ${A}$").as_deref(), Ok("abc$Def1$ a a$"));
    }

    #[test]
    fn invalid_expressions_are_reported() {
        let missing = "required variable NONE is missing a value: which one";
        for (text, expected) in [
            ("a ${NONE:?which one}", missing),
            ("${EMPTY:?}", "required variable EMPTY is missing a value: "),
            ("${EMPTY:-${NONE:?which one}}", missing),
            ("cost: 5$", "cost: 5$"),
            ("$(date)", "$(date)"),
            ("${A${A}}", "${A${A}}"),
            ("${A:}", "${A:}"),
            ("${A", "${A"),
            ("${A:-b", "${A:-b"),
        ] {
            assert_eq!(
                expanded(text).unwrap_err().to_string(),
                format!("Invalid template: {expected:?}"),
                "{text}"
            );
        }
        let deep = expanded(&"${NONE:-".repeat(5_000));
        assert!(
            matches!(deep, Err(InterpolationError::Limit(message)) if message.contains("nested deeper"))
        );
        let mut names = Vec::new();
        let mut unset = |name: &str| names.push(name.to_owned());
        let text = "$NONE ${NONE:-x$B} ${A:-$OTHER}";
        assert_eq!(
            expand(text, UnsetVariablePolicy::Emptied, &lookup, &mut unset).unwrap(),
            " x$B a"
        );
        assert_eq!(names, ["NONE"]);
    }
}
