//! Re-indents lines for the YAML parser, which rejects a flow collection or a quoted scalar that continues at a smaller
//! indentation than its key. Docker's client accepts such files.

use std::collections::BTreeMap;

/// The maximum total number of spaces that re-indenting may add to one YAML file.
const MAX_ADDED_SPACES: usize = 4 << 20;

/// YAML source in which the continuation lines of flow collections and quoted scalars have been indented further.
#[derive(Debug, Default)]
pub(super) struct ReindentedText {
    pub(super) text: String,
    /// The number of added spaces, by line number.
    pub(super) added: BTreeMap<usize, usize>,
}

/// The multi-line YAML construct that is still open at the end of a line.
enum UnclosedYamlSyntax {
    /// No construct is open: the next line starts a mapping entry or a list item.
    Closed,
    /// A plain or block scalar, which includes all following lines indented by at least `from`.
    Scalar { from: usize },
    /// A flow collection or a quoted scalar that begins in column `from`.
    Flow { inside: YamlFlowScanner, from: usize },
}

/// Indents each continuation line of a flow collection or quoted scalar to the column where the construct begins.
pub(super) fn reindent(text: &str) -> ReindentedText {
    let (mut aligned, mut total) = (ReindentedText::default(), 0);
    let mut open = UnclosedYamlSyntax::Closed;
    for (number, line) in text.split_inclusive('\n').enumerate() {
        let chars: Vec<char> = line.trim_end_matches(['\n', '\r']).chars().collect();
        let indent = chars.iter().take_while(|c| **c == ' ').count();
        let is_blank = chars.iter().all(|c| c.is_whitespace());
        open = match open {
            open if is_blank => open,
            _ if line.starts_with("---") && chars.get(3).is_none_or(|c| c.is_whitespace()) => {
                UnclosedYamlSyntax::Closed
            }
            UnclosedYamlSyntax::Scalar { from } if indent >= from => {
                UnclosedYamlSyntax::Scalar { from }
            }
            UnclosedYamlSyntax::Flow { mut inside, from } => {
                let missing = from.saturating_sub(indent);
                if missing > 0 && total + missing <= MAX_ADDED_SPACES {
                    total += missing;
                    aligned.text.extend(std::iter::repeat_n(' ', missing));
                    aligned.added.insert(number + 1, missing);
                }
                match inside.scan(&chars, indent) {
                    Some(_) => UnclosedYamlSyntax::Closed,
                    None => UnclosedYamlSyntax::Flow { inside, from },
                }
            }
            UnclosedYamlSyntax::Closed | UnclosedYamlSyntax::Scalar { .. } => {
                construct_opened_by(&chars, indent)
            }
        };
        aligned.text.push_str(line);
    }
    aligned
}

/// Returns the construct that a line leaves open. The line must begin outside of brackets and quotes.
fn construct_opened_by(line: &[char], indent: usize) -> UnclosedYamlSyntax {
    let is_blank = |at: usize| line.get(at).is_none_or(|c| matches!(c, ' ' | '\t'));
    // A scalar continues in lines that are indented deeper than the last key or dash before it.
    let (mut at, mut from) = (indent, indent);
    while let Some(&first) = line.get(at) {
        match first {
            ' ' | '\t' => at += 1,
            '#' => return UnclosedYamlSyntax::Closed,
            '-' | '?' | ':' if is_blank(at + 1) => {
                from = at + 1;
                at += 1;
            }
            '&' | '!' => at = (at..line.len()).find(|at| is_blank(*at)).unwrap_or(line.len()),
            '|' | '>' => return UnclosedYamlSyntax::Scalar { from },
            '"' | '\'' | '[' | '{' => {
                let mut inside = YamlFlowScanner::default();
                let start = at;
                let Some(end) = inside.scan(line, start) else {
                    return UnclosedYamlSyntax::Flow { inside, from: start };
                };
                let next = (end..line.len()).find(|at| !is_blank(*at));
                match next.filter(|next| line[*next] == ':') {
                    Some(colon) => (at, from) = (colon + 1, start + 1),
                    None => return UnclosedYamlSyntax::Closed,
                }
            }
            _ => {
                let ends = |at: &usize| match line[*at] {
                    ':' => is_blank(at + 1),
                    '#' => is_blank(at - 1),
                    _ => false,
                };
                match (at + 1..line.len()).find(ends) {
                    Some(end) if line[end] == ':' => (at, from) = (end + 1, at + 1),
                    Some(_) => return UnclosedYamlSyntax::Closed,
                    None => return UnclosedYamlSyntax::Scalar { from },
                }
            }
        }
    }
    UnclosedYamlSyntax::Closed
}

/// The state of the scanner inside a flow collection or a quoted scalar.
#[derive(Default)]
struct YamlFlowScanner {
    /// The number of open brackets.
    depth: usize,
    quote: Option<char>,
    /// Whether the scanner is inside an unquoted (plain) YAML scalar, in which quotes have no special meaning.
    is_plain: bool,
}

impl YamlFlowScanner {
    /// Scans a line of a YAML flow collection or quoted scalar, starting at column `at`. If the collection or scalar ends
    /// in this line, returns the column after its end.
    fn scan(&mut self, line: &[char], mut at: usize) -> Option<usize> {
        while let Some(&c) = line.get(at) {
            let next = line.get(at + 1);
            let ends_word = next.is_none_or(|next| matches!(next, ' ' | '\t'));
            match (self.quote, c) {
                (Some('"'), '\\') => at += 1,
                (Some('\''), '\'') if next == Some(&'\'') => at += 1,
                (Some(quote), _) if quote == c => self.quote = None,
                (Some(_), _) | (None, ' ' | '\t') => {}
                (None, '"' | '\'') if !self.is_plain => self.quote = Some(c),
                (None, '[' | '{') => (self.depth, self.is_plain) = (self.depth + 1, false),
                (None, ']' | '}') => {
                    (self.depth, self.is_plain) = (self.depth.saturating_sub(1), false);
                }
                (None, ',') => self.is_plain = false,
                (None, ':') if ends_word => self.is_plain = false,
                (None, '#') if at == 0 || matches!(line[at - 1], ' ' | '\t') => return None,
                (None, _) => self.is_plain = true,
            }
            at += 1;
            if self.quote.is_none() && self.depth == 0 {
                return Some(at);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_inside_brackets_and_quotes_are_reindented() {
        let text = "a:
  b: [
    x, 'it''s',
  # ]
  don't]
  c: \"one
two\"
  d: |
   \"not open
  e: it's
    [ no list
  f: [x]
  \"g\": {h: \"]\",
i: j}
k: l
";
        let expected = "a:
  b: [
     x, 'it''s',
     # ]
     don't]
  c: \"one
     two\"
  d: |
   \"not open
  e: it's
    [ no list
  f: [x]
  \"g\": {h: \"]\",
       i: j}
k: l
";
        let aligned = reindent(text);
        assert_eq!(aligned.text, expected);
        assert_eq!(aligned.added, [(3, 1), (4, 3), (5, 3), (7, 5), (14, 7)].into());
        assert_eq!(reindent(expected).text, expected);
        assert_eq!(reindent(&format!("---\n{text}")).text, format!("---\n{expected}"));
    }
}
