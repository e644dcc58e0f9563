//! The syntax of `$(NAME)` in a container's variables and commands.

/// A token of a string with `$(NAME)` references.
pub(super) enum VariableExpansionToken<'a> {
    Text(&'a str),
    Variable(&'a str),
}

/// Splits a string into literal text and `$(NAME)` references; `$$` stands for `$`.
pub(super) fn tokenize(mut text: &str) -> Vec<VariableExpansionToken<'_>> {
    let mut pieces = Vec::new();
    // Without this, each `$(` after the last `)` would search the rest of the text.
    let unclosed_tail = text.len() - text.rfind(')').map_or(0, |at| at + 1);
    while let Some(at) = text.find('$') {
        let (before, rest) = text.split_at(at);
        pieces.push(VariableExpansionToken::Text(before));
        let name = rest
            .strip_prefix("$(")
            .filter(|it| it.len() > unclosed_tail)
            .and_then(|rest| rest.split_once(')'));
        if let Some((name, after)) = name {
            pieces.push(VariableExpansionToken::Variable(name));
            text = after;
        } else {
            pieces.push(VariableExpansionToken::Text("$"));
            text = &rest[if rest.starts_with("$$") { 2 } else { 1 }..];
        }
    }
    pieces.push(VariableExpansionToken::Text(text));
    pieces
}
