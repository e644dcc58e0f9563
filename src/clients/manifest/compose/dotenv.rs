//! `.env`: the variables of a project, as `docker compose` reads them.
//!
//! Each line is `NAME=value`, optionally after `export`. Quotes are removed; text in single quotes is literal, elsewhere
//! variables are interpolated. A `$` that names no variable is kept, since it may be part of a password. A quoted value
//! may span several lines. After an unquoted value, ` #` begins a comment.

use std::collections::BTreeMap;

use super::interpolate::{self, UnsetVariablePolicy, VariableLookup};
use crate::byte_budget::ByteBudget;

/// The maximum total size of all values in a `.env` file, in bytes.
const MAX_TOTAL_SIZE: usize = 8 << 20;

/// Adds the variables of a `.env` file to those of earlier files. When a value refers to another variable, the result of the
/// `lookup` function takes precedence over the files' own variables.
pub(super) fn parse(
    text: &str,
    lookup: VariableLookup<'_>,
    mut variables: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, (usize, String)> {
    let (mut rest, mut size) = (text, 0);
    let lookups = ByteBudget::of_bytes(MAX_TOTAL_SIZE);
    while !rest.is_empty() {
        // Computed only on error, because counting lines scans all preceding text.
        let number = || text[..text.len() - rest.len()].matches('\n').count() + 1;
        let line = rest.lines().next().unwrap_or_default();
        let next = rest.split_once('\n').map_or("", |(_, next)| next);
        let shown = line.trim();
        if shown.is_empty() || shown.starts_with('#') {
            rest = next;
            continue;
        }
        let assignment = shown.strip_prefix("export").filter(|it| it.starts_with([' ', '\t']));
        let assignment = assignment.unwrap_or(shown).trim_start();
        let name = assignment.split(['=', ':']).next().unwrap_or_default().trim_end();
        let is_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '[' | ']');
        if name.is_empty() || !name.chars().all(is_name) {
            return Err((number(), format!("`{shown}` is not of the form NAME=value")));
        }
        let assigned = if line.contains(['=', ':']) { rest.split_once(['=', ':']) } else { None };
        let Some((_, value)) = assigned else {
            // A name without `=` takes the caller's variable, so the file sets nothing.
            rest = next;
            continue;
        };
        let known =
            |name: &str| lookups.look_up(|| lookup(name).or_else(|| variables.get(name).cloned()));
        let (value, after) = parse_value(value, &known).map_err(|message| (number(), message))?;
        size += value.len();
        if size > MAX_TOTAL_SIZE || lookups.is_exceeded() {
            return Err((number(), "the values exceed 8 MiB in total".to_owned()));
        }
        variables.insert(name.to_owned(), value);
        rest = after;
    }
    Ok(variables)
}

/// Parses the value of one variable in a `.env` file. Returns the value and the remaining text of the file after the
/// value's line.
fn parse_value<'a>(text: &'a str, lookup: VariableLookup<'_>) -> Result<(String, &'a str), String> {
    let after_line = |text: &'a str| text.split_once('\n').map_or("", |(_, next)| next);
    let trimmed = text.trim_start_matches([' ', '\t']);
    let Some(quote @ ('"' | '\'')) = trimmed.chars().next() else {
        let line = trimmed.lines().next().unwrap_or_default();
        let end = line.find(" #").or_else(|| line.find("\t#")).unwrap_or(line.len());
        let value = expand(line[..end].trim_end(), lookup)?;
        return Ok((value, after_line(text)));
    };
    let mut value = String::new();
    let mut chars = trimmed[1..].char_indices();
    while let Some((offset, char)) = chars.next() {
        if char == quote {
            let value = if quote == '"' { expand(&value, lookup)? } else { value };
            return Ok((value, after_line(&trimmed[1 + offset..])));
        }
        match (char, chars.as_str().chars().next()) {
            ('\\', Some(next)) if next == quote => value.extend(chars.next().map(|_| next)),
            ('\\', Some(next)) if quote == '"' => match unescape(next) {
                Some(text) => value.extend(chars.next().map(|_| text)),
                // Other characters keep the backslash, which may belong to a password.
                None => value.push(char),
            },
            _ => value.push(char),
        }
    }
    Err(format!("missing closing {quote}"))
}

/// Returns the replacement for a backslash escape in double quotes. A dollar sign is doubled, since variables are
/// interpolated later.
const fn unescape(char: char) -> Option<&'static str> {
    match char {
        'n' => Some("\n"),
        't' => Some("\t"),
        'r' => Some("\r"),
        'a' => Some("\x07"),
        'b' => Some("\x08"),
        'f' => Some("\x0c"),
        'v' => Some("\x0b"),
        '$' => Some("$$"),
        '\\' => Some("\\"),
        _ => None,
    }
}

fn expand(text: &str, lookup: VariableLookup<'_>) -> Result<String, String> {
    let expanded = interpolate::expand(text, UnsetVariablePolicy::Kept, lookup, &mut |_| {});
    expanded.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_compose_reads_them() {
        let text = "# comment\r\nA=1\r\nexport B = two words # said\n\nC='$A #'\nD=\"$A\\n${X:-x} \\$A\" # end\n\
                    E=\"a\nb\"\nF=$A$B\nG\nH=\nI=p#q\nSHELL=file\nJ=$SHELL";
        let shell = |name: &str| (name == "SHELL").then(|| "sh".to_owned());
        let variables = parse(text, &shell, BTreeMap::new()).unwrap();
        for (name, value) in [
            ("A", "1"),
            ("B", "two words"),
            ("C", "$A #"),
            ("D", "1\nx $A"),
            ("E", "a\nb"),
            ("F", "1two words"),
            ("H", ""),
            ("I", "p#q"),
            ("J", "sh"),
        ] {
            assert_eq!(variables.get(name).map(String::as_str), Some(value), "{name}");
        }
        assert!(!variables.contains_key("G"));
        let text = "A=abc$Def1\nB=$2y$05$x \nC=\"p\\d$E\\\\\"\nD='it\\'s'\nE: a=b\nF=$$A${A}";
        let variables = parse(text, &shell, BTreeMap::new()).unwrap();
        let values: Vec<&str> = variables.values().map(String::as_str).collect();
        assert_eq!(values, ["abc$Def1", "$2y$05$x", "p\\d$E\\", "it's", "a=b", "$Aabc$Def1"]);
        assert_eq!(
            parse("A=1\nB='x", &shell, BTreeMap::new()).unwrap_err(),
            (2, "missing closing '".to_owned())
        );
        assert_eq!(parse("A=1\n\nsome words", &shell, BTreeMap::new()).unwrap_err().0, 3);
    }
}
