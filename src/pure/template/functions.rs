//! The template functions that format text, such as `printf` and Docker's `pad`. The others are in
//! `eval`.

use serde_json::Value;

use super::budget::MAX_COLUMNS;
use super::{TemplateError, fail};

/// Formats arguments with the verbs `s`, `v`, `d`, `t` and `q`, each with width and precision.
pub(super) fn printf(format: &str, arguments: &[Value]) -> Result<String, TemplateError> {
    let mut out = String::new();
    let mut arguments = arguments.iter();
    let mut rest = format;
    while let Some((text, directive)) = rest.split_once('%') {
        out.push_str(text);
        let is_verb = |char: char| !matches!(char, '-' | '.' | '0'..='9');
        let Some((end, verb)) = directive.char_indices().find(|(_, char)| is_verb(*char)) else {
            return fail("printf: % at the end");
        };
        rest = &directive[end + verb.len_utf8()..];
        match verb {
            '%' => out.push('%'),
            's' | 'v' | 'd' | 't' | 'q' => {
                let shape = FormatSpec::parse(&directive[..end])?;
                let value = arguments.next();
                let text = value.map(|value| shape.apply(verb, value));
                out.push_str(&text.unwrap_or_else(|| format!("%!{verb}(MISSING)")));
            }
            _ => return fail(format!("printf: %{verb} is not supported")),
        }
    }
    out.push_str(rest);
    Ok(out)
}

/// The flags, width and precision of a `printf` directive, between `%` and the verb.
struct FormatSpec {
    fill: Padding,
    width: usize,
    /// The most characters of a text that are printed.
    precision: usize,
}

/// The padding of a value that is narrower than its column.
enum Padding {
    SpacesBefore,
    SpacesAfter,
    /// Zeros before a number; spaces before a text.
    ZerosBefore,
}

impl FormatSpec {
    fn parse(text: &str) -> Result<Self, TemplateError> {
        let sizes = text.trim_start_matches(['-', '0']);
        let flags = &text[..text.len() - sizes.len()];
        let fill = if flags.contains('-') {
            Padding::SpacesAfter
        } else if flags.contains('0') {
            Padding::ZerosBefore
        } else {
            Padding::SpacesBefore
        };
        let size = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse().ok() };
        let (width, precision) = match sizes.split_once('.') {
            Some((width, precision)) => (size(width), size(precision)),
            None => (size(sizes), Some(usize::MAX)),
        };
        match (width, precision) {
            (Some(width), Some(precision)) if width <= MAX_COLUMNS => {
                Ok(Self { fill, width, precision })
            }
            _ => fail(format!("printf: %{text} has an invalid width")),
        }
    }

    fn apply(&self, verb: char, value: &Value) -> String {
        let mut text = print(value);
        if value.is_string() {
            text = text.chars().take(self.precision).collect();
        }
        if verb == 'q' {
            text = Value::from(text).to_string();
        }
        let missing = self.width.saturating_sub(text.chars().count());
        match self.fill {
            Padding::SpacesAfter => text + &" ".repeat(missing),
            Padding::ZerosBefore if value.is_number() => {
                let digits = text.trim_start_matches('-');
                let sign = &text[..text.len() - digits.len()];
                format!("{sign}{}{digits}", "0".repeat(missing))
            }
            Padding::ZerosBefore | Padding::SpacesBefore => " ".repeat(missing) + &text,
        }
    }
}

/// Puts a number of spaces before and after a text; an empty text stays empty.
pub(super) fn pad(text: &str, before: &Value, after: &Value) -> Result<String, TemplateError> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let spaces = |count: &Value| match size(count) {
        Some(count) if count <= MAX_COLUMNS => Ok(" ".repeat(count)),
        _ => fail(format!("pad: {} is not a valid number of spaces", print(count))),
    };
    Ok(format!("{}{text}{}", spaces(before)?, spaces(after)?))
}

/// Implements the template function `slice`: `slice x 1 2` is Go's `x[1:2]`, a part of a list or of a string's bytes.
/// Unlike in Go, an index beyond the end is no error, because table headings go through the same template and are often
/// shorter than the values.
pub(super) fn slice(whole: &Value, ends: &[Value]) -> Result<Value, TemplateError> {
    let mut numbers = [0, usize::MAX];
    for (number, end) in numbers.iter_mut().zip(ends) {
        let Some(end) = size(end) else {
            return fail(format!("slice: {} is not an index", print(end)));
        };
        *number = end;
    }
    let range = |length: usize| numbers[0].min(length)..numbers[1].min(length);
    let part = match whole {
        Value::String(text) => text.get(range(text.len())).map(Value::from),
        Value::Array(items) => {
            items.get(range(items.len())).map(|part| Value::Array(part.to_vec()))
        }
        _ => return fail(format!("slice: {} is neither a list nor a string", print(whole))),
    };
    part.map_or_else(|| fail("slice: index out of range"), Ok)
}

/// The word with its first letter in upper case: `Running`.
pub fn capital(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

fn size(value: &Value) -> Option<usize> {
    value.as_u64().and_then(|size| usize::try_from(size).ok())
}

/// Formats a value as Go's `%v` does.
pub(super) fn print(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(print).collect::<Vec<_>>().join(" "))
        }
        Value::Object(members) => {
            let members: Vec<String> = members
                .iter()
                .filter(|(key, _)| !key.starts_with('$'))
                .map(|(key, value)| format!("{key}:{}", print(value)))
                .collect();
            format!("map[{}]", members.join(" "))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn printf_behaves_as_in_go() {
        let value = json!("a text");
        for (format, value, expected) in [
            ("%s!", &value, "a text!"),
            ("%.3s|", &value, "a t|"),
            ("%5.1s|%%", &value, "    a|%"),
            ("%-8s|", &value, "a text  |"),
            ("%8v|", &value, "  a text|"),
            ("%08s|", &value, "  a text|"),
            ("%q", &value, "\"a text\""),
            ("%03d", &json!(7), "007"),
            ("%04d", &json!(-7), "-007"),
            ("%-03d|", &json!(7), "7  |"),
            ("%.1d", &json!(1234), "1234"),
            ("%3d%s", &json!(7), "  7%!s(MISSING)"),
        ] {
            assert_eq!(printf(format, std::slice::from_ref(value)).unwrap(), expected, "{format}");
        }
        for (format, part) in [
            ("5%", "at the end"),
            ("%x", "not supported"),
            ("%99999999s", "width"),
            ("%1-s", "width"),
        ] {
            let error = printf(format, std::slice::from_ref(&value)).unwrap_err().to_string();
            assert!(error.contains(part), "{format}: {error}");
        }
    }

    #[test]
    fn pads_are_spaces_and_have_a_bound() {
        let padded = |text: &str, count: i64| pad(text, &json!(1), &json!(count));
        assert_eq!(padded("a", 2).unwrap(), " a  ");
        assert_eq!(padded("", 2).unwrap(), "");
        assert!(padded("a", -1).is_err() && padded("a", i64::MAX).is_err());
    }

    #[test]
    fn slice_clamps_indexes_to_the_length() {
        let part = |whole: Value, ends: &[i64]| {
            let ends: Vec<Value> = ends.iter().map(|end| json!(end)).collect();
            slice(&whole, &ends).ok()
        };
        assert_eq!(part(json!("k4x0wazur26n"), &[0, 4]), Some(json!("k4x0")));
        assert_eq!(part(json!("web"), &[1]), Some(json!("eb")));
        assert_eq!(part(json!([1, 2, 3]), &[1, 2]), Some(json!([2])));
        assert_eq!(part(json!("web"), &[]), Some(json!("web")));
        assert_eq!(part(json!("ID"), &[0, 4]), Some(json!("ID")));
        assert_eq!(part(json!("ID"), &[3, 4]), Some(json!("")));
        for (whole, ends) in [
            (json!("web"), &[-1][..]),
            (json!("web"), &[2, 1]),
            (json!("é"), &[1]),
            (json!(1), &[]),
        ] {
            assert_eq!(part(whole, ends), None);
        }
    }
}
