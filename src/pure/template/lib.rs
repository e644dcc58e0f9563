//! Go's `text/template` over JSON values, as Docker's users write it in `--format`, specs and
//! configs.
//!
//! This pure crate parses templates and evaluates them (`eval`). Supported are fields and chains, literals,
//! variables, pipes, parentheses, `if`/`else if`/`with`/`range`, comments and trim markers, but not
//! `define`, `template`, `block`, `break` and `continue`.

mod budget;
mod eval;
mod functions;

pub use budget::RenderBudget;
pub use eval::{ELSE, MissingFieldBehavior, OMITTED};
pub use functions::capital;

#[derive(Clone, Debug, PartialEq)]
pub struct Template(Vec<TemplateNode>);

#[derive(Clone, Debug, PartialEq)]
enum TemplateNode {
    Text(String),
    Print(TemplatePipeline),
    /// `{{$x := …}}`: the variable's name and value.
    Set(String, TemplatePipeline),
    /// `if`: the condition, the body, and the body of `else`.
    If(TemplatePipeline, Vec<Self>, Vec<Self>),
    /// `with`: the value, the body, and the body of `else`.
    With(TemplatePipeline, Vec<Self>, Vec<Self>),
    /// `range`: the names of index and element, the list, the body, and the body of `else`.
    Range(Vec<String>, TemplatePipeline, Vec<Self>, Vec<Self>),
}

/// A pipeline of commands: each command gets the value of the previous one as its last argument.
#[derive(Clone, Debug, PartialEq)]
struct TemplatePipeline(Vec<Vec<TemplateOperand>>);

/// An operand of a command in a Go template: a field, variable, function name, literal or parenthesized pipeline.
#[derive(Clone, Debug, PartialEq)]
enum TemplateOperand {
    /// A field chain such as `.A.B`; `.` is the empty chain.
    Field(Vec<String>),
    /// A variable with a field chain, such as `$x.A`; `$` has the empty name.
    Variable(String, Vec<String>),
    /// The name of a function.
    Call(String),
    /// A text, number, boolean or null.
    Literal(serde_json::Value),
    /// A parenthesized pipeline with a field chain, such as `(…).A`.
    Group(TemplatePipeline, Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("template parsing error: {reason}")]
pub struct TemplateError {
    pub kind: TemplateErrorKind,
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemplateErrorKind {
    /// An action, a parenthesis or a raw string does not end.
    Unclosed,
    UnknownField,
    /// A function or variable does not exist, or a value is called like a function.
    UnknownName,
    /// A function does not take these values.
    WrongArguments,
    /// A function takes no values of this type.
    WrongType,
    /// The file with this name, which the template includes, does not exist.
    MissingFile(String),
    NotText,
    Other,
}

impl TemplateErrorKind {
    /// Returns the error of this kind with a reason for users.
    pub fn because(self, reason: impl Into<String>) -> TemplateError {
        TemplateError { kind: self, reason: reason.into() }
    }
}

type ParseResult<T> = Result<T, TemplateError>;

fn fail<T>(reason: impl Into<String>) -> ParseResult<T> {
    Err(TemplateErrorKind::Other.because(reason))
}

/// A part of the template's source: text or an action. Trim markers are applied already.
enum TemplateTextOrAction {
    Text(String),
    Action(Vec<TemplateToken>),
}

#[derive(Clone, Debug, PartialEq)]
enum TemplateToken {
    /// A field chain, variable, keyword or function.
    Word(String),
    Literal(serde_json::Value),
    TemplatePipeline,
    Open,
    Close,
    Comma,
    Define,
}

impl Template {
    pub fn parse(text: &str) -> ParseResult<Self> {
        let pieces = pieces(text)?;
        let mut parser = Parser { pieces: pieces.into_iter(), depth: 0 };
        let (nodes, end) = parser.block()?;
        match end {
            TemplateBlockTerminator::Text => Ok(Self(nodes)),
            TemplateBlockTerminator::Block => fail("unexpected {{end}}"),
            TemplateBlockTerminator::Else(_) => fail("unexpected {{else}}"),
        }
    }

    /// Returns the field chains of a template that only inserts fields into its text; `None` for any other template.
    pub fn inserted_fields(&self) -> Option<Vec<&[String]>> {
        let actions = self.0.iter().filter(|node| !matches!(node, TemplateNode::Text(_)));
        let chains = actions.map(|node| {
            let TemplateNode::Print(TemplatePipeline(commands)) = node else { return None };
            let [command] = commands.as_slice() else { return None };
            let [TemplateOperand::Field(chain)] = command.as_slice() else { return None };
            Some(chain.as_slice())
        });
        chains.collect()
    }

    /// Whether the template has `if`, `with` or `range`.
    pub fn has_branches(&self) -> bool {
        self.0.iter().any(|node| {
            matches!(node, TemplateNode::If(..) | TemplateNode::With(..) | TemplateNode::Range(..))
        })
    }
}

/// The deepest nesting of blocks and parentheses: the parser is recursive, so deeper ones could
/// overflow the stack.
const MAX_DEPTH: usize = 100;
const TOO_DEEP: &str = "blocks or parentheses are nested more than 100 levels deep";

fn pieces(text: &str) -> ParseResult<Vec<TemplateTextOrAction>> {
    let mut pieces = Vec::new();
    let mut rest = text;
    let mut trim = false;
    while let Some(start) = rest.find("{{") {
        let (before, from) = rest.split_at(start);
        let inner = &from[2..];
        let left_trim = inner.starts_with("- ");
        let end = action_end(inner)?;
        let before = if trim { before.trim_start() } else { before };
        let before = if left_trim { before.trim_end() } else { before };
        if !before.is_empty() {
            pieces.push(TemplateTextOrAction::Text(before.to_owned()));
        }
        let mut action = &inner[..end];
        action = if left_trim { &action[1..] } else { action };
        trim = action.ends_with(" -");
        action = if trim { &action[..action.len() - 1] } else { action };
        if !action.trim().starts_with("/*") {
            pieces.push(TemplateTextOrAction::Action(tokens(action.trim())?));
        }
        rest = &inner[end + 2..];
    }
    let last = if trim { rest.trim_start() } else { rest };
    if !last.is_empty() {
        pieces.push(TemplateTextOrAction::Text(last.to_owned()));
    }
    Ok(pieces)
}

/// Finds the end of a template action (`{{ … }}`): the first `}}` outside quotes.
fn action_end(inner: &str) -> ParseResult<usize> {
    let mut quote = None;
    let mut escaped = false;
    for (position, char) in inner.char_indices() {
        match quote {
            Some('"') if escaped => escaped = false,
            Some('"') if char == '\\' => escaped = true,
            Some(open) if char == open => quote = None,
            Some(_) => {}
            None if char == '"' || char == '`' => quote = Some(char),
            None if inner[position..].starts_with("}}") => return Ok(position),
            None => {}
        }
    }
    Err(TemplateErrorKind::Unclosed.because("unclosed action: }} is missing"))
}

fn tokens(action: &str) -> ParseResult<Vec<TemplateToken>> {
    let tokens = words(action)?;
    let mut depth = 0usize;
    for token in &tokens {
        depth = match token {
            TemplateToken::Open => depth + 1,
            TemplateToken::Close => depth.saturating_sub(1),
            _ => depth,
        };
        if depth > MAX_DEPTH {
            return fail(TOO_DEEP);
        }
    }
    Ok(tokens)
}

fn words(action: &str) -> ParseResult<Vec<TemplateToken>> {
    let mut tokens = Vec::new();
    let mut rest = action.trim_start();
    while let Some(first) = rest.chars().next() {
        let used = match first {
            '|' => push(&mut tokens, TemplateToken::TemplatePipeline, 1),
            '(' => push(&mut tokens, TemplateToken::Open, 1),
            ')' => push(&mut tokens, TemplateToken::Close, 1),
            ',' => push(&mut tokens, TemplateToken::Comma, 1),
            ':' if rest.starts_with(":=") => push(&mut tokens, TemplateToken::Define, 2),
            '"' => {
                let end = closing_quote(rest)?;
                let text: String = serde_json::from_str(&rest[..=end])
                    .or_else(|_| fail(format!("bad string {}", &rest[..=end])))?;
                push(&mut tokens, TemplateToken::Literal(text.into()), end + 1)
            }
            '`' => {
                let Some(end) = rest[1..].find('`') else {
                    return Err(TemplateErrorKind::Unclosed.because("unclosed raw string"));
                };
                push(&mut tokens, TemplateToken::Literal(rest[1..=end].into()), end + 2)
            }
            '0'..='9' | '-' => {
                let end = word_end(rest);
                let number: serde_json::Number = serde_json::from_str(&rest[..end])
                    .or_else(|_| fail(format!("bad number {}", &rest[..end])))?;
                push(&mut tokens, TemplateToken::Literal(number.into()), end)
            }
            _ => {
                let end = word_end(rest);
                if end == 0 {
                    return fail(format!("unexpected {first:?} in an action"));
                }
                push(&mut tokens, TemplateToken::Word(rest[..end].to_owned()), end)
            }
        };
        rest = rest[used..].trim_start_matches([' ', '\t', '\n', '\r']);
    }
    Ok(tokens)
}

fn push(tokens: &mut Vec<TemplateToken>, token: TemplateToken, used: usize) -> usize {
    tokens.push(token);
    used
}

fn closing_quote(text: &str) -> ParseResult<usize> {
    let mut escaped = false;
    for (position, char) in text.char_indices().skip(1) {
        match char {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return Ok(position),
            _ => {}
        }
    }
    fail("unterminated string")
}

fn word_end(text: &str) -> usize {
    text.find(|char: char| !(char.is_alphanumeric() || matches!(char, '.' | '_' | '$' | '-' | '+')))
        .unwrap_or(text.len())
}

/// The reason why a block ended: the end of the text, `end`, or `else`.
enum TemplateBlockTerminator {
    Text,
    Block,
    /// `else`, with the tokens after it, such as `if …`.
    Else(Vec<TemplateToken>),
}

struct Parser {
    pieces: std::vec::IntoIter<TemplateTextOrAction>,
    /// The number of template blocks (`if`, `with`, `range`) that are open at the parser's position.
    depth: usize,
}

impl Parser {
    fn block(&mut self) -> ParseResult<(Vec<TemplateNode>, TemplateBlockTerminator)> {
        let mut nodes = Vec::new();
        while let Some(piece) = self.pieces.next() {
            let tokens = match piece {
                TemplateTextOrAction::Text(text) => {
                    nodes.push(TemplateNode::Text(text));
                    continue;
                }
                TemplateTextOrAction::Action(tokens) => tokens,
            };
            let keyword = match tokens.first() {
                Some(TemplateToken::Word(word)) => word.as_str(),
                Some(_) => "",
                None => return fail("missing value for command"),
            };
            match keyword {
                "end" => return Ok((nodes, TemplateBlockTerminator::Block)),
                "else" => return Ok((nodes, TemplateBlockTerminator::Else(tokens[1..].to_vec()))),
                "if" | "with" | "range" => nodes.push(self.control(keyword, &tokens[1..])?),
                "define" | "template" | "block" | "break" | "continue" => {
                    return fail(format!("{{{{{keyword}}}}} is not supported here"));
                }
                _ => nodes.push(simple(&tokens)?),
            }
        }
        Ok((nodes, TemplateBlockTerminator::Text))
    }

    fn control(&mut self, keyword: &str, tokens: &[TemplateToken]) -> ParseResult<TemplateNode> {
        let (names, tokens) = declared(tokens);
        let pipe = pipe(tokens)?;
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return fail(TOO_DEEP);
        }
        let (body, end) = self.block()?;
        let otherwise = match end {
            TemplateBlockTerminator::Text => {
                return fail(format!("{{{{{keyword}}}}} has no {{{{end}}}}"));
            }
            TemplateBlockTerminator::Block => Vec::new(),
            TemplateBlockTerminator::Else(more) if more.is_empty() => match self.block()? {
                (nodes, TemplateBlockTerminator::Block) => nodes,
                _ => return fail("{{else}} has no {{end}}"),
            },
            TemplateBlockTerminator::Else(more) => match more.first() {
                Some(TemplateToken::Word(word)) if word == "if" || word == "with" => {
                    let word = word.clone();
                    vec![self.control(&word, &more[1..])?]
                }
                _ => return fail("unexpected words after else"),
            },
        };
        self.depth -= 1;
        match (keyword, names.as_slice()) {
            ("range", _) => Ok(TemplateNode::Range(names, pipe, body, otherwise)),
            ("if", []) => Ok(TemplateNode::If(pipe, body, otherwise)),
            ("with", []) => Ok(TemplateNode::With(pipe, body, otherwise)),
            _ => fail("variables may only be declared by {{$x := …}} or {{range}}"),
        }
    }
}

fn simple(tokens: &[TemplateToken]) -> ParseResult<TemplateNode> {
    let (names, rest) = declared(tokens);
    match names.as_slice() {
        [] => Ok(TemplateNode::Print(pipe(tokens)?)),
        [name] => Ok(TemplateNode::Set(name.clone(), pipe(rest)?)),
        _ => fail("only {{range}} may declare two variables"),
    }
}

/// Splits the variables of `$i, $x := …` from the tokens after `:=`.
fn declared(tokens: &[TemplateToken]) -> (Vec<String>, &[TemplateToken]) {
    let Some(position) = tokens.iter().position(|token| *token == TemplateToken::Define) else {
        return (Vec::new(), tokens);
    };
    let names = tokens[..position].iter().filter_map(|token| match token {
        TemplateToken::Word(word) => word.strip_prefix('$').map(str::to_owned),
        _ => None,
    });
    (names.collect(), &tokens[position + 1..])
}

fn pipe(tokens: &[TemplateToken]) -> ParseResult<TemplatePipeline> {
    let mut position = 0;
    let pipe = pipe_until(tokens, &mut position)?;
    if position < tokens.len() { fail("unexpected right parenthesis") } else { Ok(pipe) }
}

fn pipe_until(tokens: &[TemplateToken], position: &mut usize) -> ParseResult<TemplatePipeline> {
    let mut commands = vec![Vec::new()];
    while let Some(token) = tokens.get(*position) {
        let term = match token {
            TemplateToken::Close => break,
            TemplateToken::TemplatePipeline => {
                *position += 1;
                commands.push(Vec::new());
                continue;
            }
            TemplateToken::Open => {
                *position += 1;
                let inner = pipe_until(tokens, position)?;
                if tokens.get(*position) != Some(&TemplateToken::Close) {
                    return Err(TemplateErrorKind::Unclosed.because("unclosed left parenthesis"));
                }
                let chain = match tokens.get(*position + 1) {
                    Some(TemplateToken::Word(word)) if word.starts_with('.') && word.len() > 1 => {
                        *position += 1;
                        chain(word)
                    }
                    _ => Vec::new(),
                };
                TemplateOperand::Group(inner, chain)
            }
            TemplateToken::Word(word) => term(word),
            TemplateToken::Literal(value) => TemplateOperand::Literal(value.clone()),
            TemplateToken::Comma | TemplateToken::Define => {
                return fail("unexpected , or := in an action");
            }
        };
        *position += 1;
        if let Some(command) = commands.last_mut() {
            command.push(term);
        }
    }
    if commands.iter().any(Vec::is_empty) {
        return fail("missing value for command");
    }
    Ok(TemplatePipeline(commands))
}

fn term(word: &str) -> TemplateOperand {
    if word.starts_with('.') {
        return TemplateOperand::Field(chain(word));
    }
    if let Some(rest) = word.strip_prefix('$') {
        let (name, fields) = rest.split_once('.').unwrap_or((rest, ""));
        return TemplateOperand::Variable(name.to_owned(), chain(fields));
    }
    match word {
        "true" => TemplateOperand::Literal(true.into()),
        "false" => TemplateOperand::Literal(false.into()),
        "nil" => TemplateOperand::Literal(serde_json::Value::Null),
        _ => TemplateOperand::Call(word.to_owned()),
    }
}

fn chain(word: &str) -> Vec<String> {
    word.split('.').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}
