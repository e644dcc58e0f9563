//! The evaluation of templates.
//!
//! An absent field prints `<no value>`, or is an error in strict templates (rows of a list, whose
//! fields are all known). Field names match exactly if possible, otherwise without regard to case.

use std::cmp::Ordering;

use serde_json::Value;

use super::budget::{RenderBudget, call_cost, size_of_value};
use super::functions::{capital, pad, print, printf, slice};
use super::{
    Template, TemplateError, TemplateErrorKind, TemplateNode, TemplateOperand, TemplatePipeline,
};

/// A reserved key in template data. Its value holds the empty fields that the object's JSON form omits. Templates can
/// read these fields, but the key itself is never printed.
pub const OMITTED: &str = "$omitted";

/// A reserved key in template data. Its value is the default for every field that the object lacks.
pub const ELSE: &str = "$else";

/// How a template treats a field that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingFieldBehavior {
    /// An absent field prints `<no value>`.
    Shown,
    /// An absent field is an error that names the known fields.
    Refused,
}

type EvalResult<T> = Result<T, TemplateError>;

/// Additional functions of a template; `None` for an unknown name.
type Functions<'a> = &'a dyn Fn(&str, &[Value]) -> Option<EvalResult<Value>>;

impl Template {
    pub fn render(&self, data: &Value, absent: MissingFieldBehavior) -> EvalResult<String> {
        self.render_with(data, absent, &|_, _| None)
    }

    /// Evaluates the template with additional functions.
    pub fn render_with(
        &self,
        data: &Value,
        absent: MissingFieldBehavior,
        functions: Functions<'_>,
    ) -> EvalResult<String> {
        self.render_within(data, absent, functions, &RenderBudget::default())
    }

    /// Evaluates the template with additional functions, and subtracts its work from a budget.
    pub fn render_within(
        &self,
        data: &Value,
        absent: MissingFieldBehavior,
        functions: Functions<'_>,
        budget: &RenderBudget,
    ) -> EvalResult<String> {
        budget.spend(|| size_of_value(data))?;
        let mut scope =
            VariableScope { root: data, variables: Vec::new(), absent, functions, budget };
        let mut out = String::new();
        scope.nodes(&self.0, data, &mut out)?;
        Ok(out)
    }
}

struct VariableScope<'a> {
    /// The value of `$`.
    root: &'a Value,
    variables: Vec<(String, Value)>,
    absent: MissingFieldBehavior,
    functions: Functions<'a>,
    budget: &'a RenderBudget,
}

impl VariableScope<'_> {
    fn nodes(&mut self, nodes: &[TemplateNode], dot: &Value, out: &mut String) -> EvalResult<()> {
        let depth = self.variables.len();
        for node in nodes {
            self.node(node, dot, out)?;
        }
        self.variables.truncate(depth);
        Ok(())
    }

    fn node(&mut self, node: &TemplateNode, dot: &Value, out: &mut String) -> EvalResult<()> {
        match node {
            TemplateNode::Text(text) => {
                self.budget.spend(|| text.len())?;
                out.push_str(text);
            }
            TemplateNode::Print(pipe) => match self.pipe(pipe, dot)? {
                Some(value) => out.push_str(&print(&value)),
                None => out.push_str(&self.nothing(pipe, dot)?),
            },
            TemplateNode::Set(name, pipe) => {
                let value = self.pipe(pipe, dot)?.unwrap_or_default();
                self.variables.push((name.clone(), value));
            }
            TemplateNode::If(pipe, body, otherwise) => {
                let holds = self.pipe(pipe, dot)?.is_some_and(|value| is_truthy(&value));
                self.nodes(if holds { body } else { otherwise }, dot, out)?;
            }
            TemplateNode::With(pipe, body, otherwise) => match self.pipe(pipe, dot)? {
                Some(value) if is_truthy(&value) => self.nodes(body, &value, out)?,
                _ => self.nodes(otherwise, dot, out)?,
            },
            TemplateNode::Range(names, pipe, body, otherwise) => {
                let value = self.pipe(pipe, dot)?.unwrap_or_default();
                let items = items(value);
                if items.is_empty() {
                    self.nodes(otherwise, dot, out)?;
                }
                for (index, item) in items {
                    self.budget.spend(|| names.iter().map(String::len).sum())?;
                    self.bind(names, index, &item);
                    self.nodes(body, &item, out)?;
                    self.variables.truncate(self.variables.len().saturating_sub(names.len()));
                }
            }
        }
        Ok(())
    }

    /// The text that a template prints for a missing value. A list or map field that the JSON data omits is printed as an
    /// empty list or map. Template functions still receive null for such a field, because Go's `json` function prints
    /// null too.
    fn nothing(&mut self, pipe: &TemplatePipeline, dot: &Value) -> EvalResult<String> {
        let mut pipe = pipe.clone();
        let term = pipe.0.last_mut().and_then(|words| words.first_mut());
        if let Some(
            TemplateOperand::Field(chain)
            | TemplateOperand::Variable(_, chain)
            | TemplateOperand::Group(_, chain),
        ) = term
        {
            let index_in_chain = chain.len().saturating_sub(1);
            chain.insert(index_in_chain, OMITTED.to_owned());
        }
        let found = self.pipe(&pipe, dot)?;
        Ok(found.map_or_else(|| "<no value>".to_owned(), |value| print(&value)))
    }

    fn bind(&mut self, names: &[String], index: Value, item: &Value) {
        match names {
            [] => {}
            [name] => self.variables.push((name.clone(), item.clone())),
            [first, second, ..] => {
                self.variables.push((first.clone(), index));
                self.variables.push((second.clone(), item.clone()));
            }
        }
    }

    fn pipe(&mut self, pipe: &TemplatePipeline, dot: &Value) -> EvalResult<Option<Value>> {
        let mut last = None;
        for (number, command) in pipe.0.iter().enumerate() {
            let piped = if number == 0 { None } else { Some(last.take().unwrap_or_default()) };
            last = self.command(command, piped, dot)?;
        }
        Ok(last)
    }

    fn command(
        &mut self,
        words: &[TemplateOperand],
        piped: Option<Value>,
        dot: &Value,
    ) -> EvalResult<Option<Value>> {
        let Some((first, rest)) = words.split_first() else { return Ok(None) };
        self.budget.spend(|| words.len())?;
        let mut arguments = Vec::new();
        for word in rest {
            arguments.push(self.term(word, dot)?.unwrap_or_default());
        }
        arguments.extend(piped);
        match first {
            TemplateOperand::Call(name) => self.call(name, &arguments).map(Some),
            // `.Label "key"` is the only method with an argument that Docker's rows have.
            TemplateOperand::Field(chain) if chain.len() == 1 && chain[0] == "Label" => {
                let key = arguments.first().map(print).unwrap_or_default();
                let label = dot.get("$labels").and_then(|labels| labels.get(&key));
                Ok(Some(label.cloned().unwrap_or_else(|| "".into())))
            }
            _ if !arguments.is_empty() => Err(TemplateErrorKind::UnknownName
                .because("cannot pass arguments to a value that is not a function")),
            _ => self.term(first, dot),
        }
    }

    fn term(&mut self, term: &TemplateOperand, dot: &Value) -> EvalResult<Option<Value>> {
        match term {
            TemplateOperand::Literal(value) => self.fields(Some(value), &[]),
            TemplateOperand::Field(chain) => self.fields(Some(dot), chain),
            TemplateOperand::Variable(name, chain) => {
                self.budget.spend(|| (self.variables.len() + 1) * (name.len() + 1))?;
                let known = self.variables.iter().rev().find(|(known, _)| known == name);
                let root = name.is_empty().then_some(self.root);
                let Some(value) = known.map(|(_, value)| value).or(root) else {
                    return Err(TemplateErrorKind::UnknownName
                        .because(format!("undefined variable \"${name}\"")));
                };
                self.fields(Some(value), chain)
            }
            TemplateOperand::Group(pipe, chain) => {
                let value = self.pipe(pipe, dot)?;
                self.fields(value.as_ref(), chain)
            }
            TemplateOperand::Call(name) => self.call(name, &[]).map(Some),
        }
    }

    fn call(&self, name: &str, arguments: &[Value]) -> EvalResult<Value> {
        self.budget.spend(|| call_cost(name, arguments))?;
        (self.functions)(name, arguments).unwrap_or_else(|| call(name, arguments))
    }

    fn fields(&self, mut value: Option<&Value>, chain: &[String]) -> EvalResult<Option<Value>> {
        self.budget.spend(|| value.map_or(0, size_of_value))?;
        for name in chain {
            let next = value.and_then(|value| member(value, name));
            if next.is_none() && self.absent == MissingFieldBehavior::Refused {
                return Err(TemplateErrorKind::UnknownField.because(unknown_field(name, value)));
            }
            value = next;
        }
        Ok(value.cloned())
    }
}

fn member<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    let object = value.as_object()?;
    let found = object.get(name).or_else(|| {
        object.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    });
    let found = found.or_else(|| {
        let empty = object.get(OMITTED).and_then(|omitted| omitted.get(name));
        empty.filter(|empty| !empty.is_array() && !empty.is_object())
    });
    found.or_else(|| object.get(ELSE))
}

fn unknown_field(name: &str, value: Option<&Value>) -> String {
    let known: Vec<&str> = value
        .and_then(Value::as_object)
        .into_iter()
        .flat_map(|object| object.keys())
        .filter(|key| !key.starts_with('$'))
        .map(|key| key.trim_start_matches('.'))
        .collect();
    format!("there is no field .{name} here; known fields: .{}", known.join(", ."))
}

fn items(value: Value) -> Vec<(Value, Value)> {
    match value {
        Value::Array(items) => {
            items.into_iter().enumerate().map(|(index, item)| (index.into(), item)).collect()
        }
        Value::Object(members) => members
            .into_iter()
            .filter(|(key, _)| !key.starts_with('$'))
            .map(|(key, item)| (key.into(), item))
            .collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}

/// Whether a value is true for Go's templates: every value but the zero value of its type.
fn is_truthy(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(members) => !members.is_empty(),
    }
}

fn call(name: &str, arguments: &[Value]) -> EvalResult<Value> {
    let text = |place: usize| arguments.get(place).map(print).unwrap_or_default();
    let value = match (name, arguments) {
        ("json", [value]) => visible(value).to_string().into(),
        ("upper", [_]) => text(0).to_uppercase().into(),
        ("lower", [_]) => text(0).to_lowercase().into(),
        ("title", [_]) => capital(&text(0)).into(),
        ("join", [Value::Array(items), _]) => {
            items.iter().map(print).collect::<Vec<_>>().join(&text(1)).into()
        }
        ("join", [Value::Null, _]) => "".into(),
        ("split", [Value::String(whole), Value::String(by)]) => {
            whole.split(by.as_str()).map(Value::from).collect()
        }
        ("println", _) => format!("{}\n", spaced(arguments)).into(),
        ("print", _) => arguments.iter().map(print).collect::<String>().into(),
        ("printf", [Value::String(format), rest @ ..]) => printf(format, rest)?.into(),
        ("len", [Value::String(text)]) => text.len().into(),
        ("len", [Value::Array(items)]) => items.len().into(),
        ("len", [Value::Object(members)]) => members.len().into(),
        ("len", [Value::Null]) => 0.into(),
        ("pad", [_, before, after]) => pad(&text(0), before, after)?.into(),
        ("slice", [whole, ends @ ..]) if ends.len() <= 2 => slice(whole, ends)?,
        ("truncate", [_, length]) => {
            let most = length.as_u64().and_then(|most| usize::try_from(most).ok());
            text(0).chars().take(most.unwrap_or(usize::MAX)).collect::<String>().into()
        }
        ("index", [whole, path @ ..]) => {
            path.iter().try_fold(whole.clone(), |whole, key| index(&whole, key))?
        }
        ("not", [value]) => (!is_truthy(value)).into(),
        ("and", [_, ..]) => chosen(arguments, |value| !is_truthy(value)),
        ("or", [_, ..]) => chosen(arguments, is_truthy),
        ("eq", [first, rest @ ..]) if !rest.is_empty() => {
            rest.iter().any(|other| order(first, other) == Some(Ordering::Equal)).into()
        }
        ("ne", [a, b]) => (order(a, b) != Some(Ordering::Equal)).into(),
        ("lt", [a, b]) => (order(a, b) == Some(Ordering::Less)).into(),
        ("le", [a, b]) => order(a, b).is_some_and(Ordering::is_le).into(),
        ("gt", [a, b]) => (order(a, b) == Some(Ordering::Greater)).into(),
        ("ge", [a, b]) => order(a, b).is_some_and(Ordering::is_ge).into(),
        (
            "json" | "upper" | "lower" | "title" | "join" | "split" | "printf" | "len" | "pad"
            | "slice" | "truncate" | "index" | "not" | "and" | "or" | "eq" | "ne" | "lt" | "le"
            | "gt" | "ge",
            _,
        ) => {
            return Err(
                TemplateErrorKind::WrongArguments.because(format!("wrong arguments of {name}"))
            );
        }
        _ => {
            return Err(
                TemplateErrorKind::UnknownName.because(format!("function \"{name}\" not defined"))
            );
        }
    };
    Ok(value)
}

/// Returns a JSON value without the reserved keys that only the template engine uses.
fn visible(value: &Value) -> Value {
    match value {
        Value::Object(members) => members
            .iter()
            .filter(|(key, _)| !matches!(key.as_str(), "$labels" | OMITTED | ELSE))
            .map(|(key, value)| (key.clone(), visible(value)))
            .collect::<serde_json::Map<_, _>>()
            .into(),
        other => other.clone(),
    }
}

fn spaced(arguments: &[Value]) -> String {
    arguments.iter().map(print).collect::<Vec<_>>().join(" ")
}

fn chosen(arguments: &[Value], stop: impl Fn(&Value) -> bool) -> Value {
    let found = arguments.iter().find(|value| stop(value));
    found.or_else(|| arguments.last()).cloned().unwrap_or_default()
}

fn index(whole: &Value, key: &Value) -> EvalResult<Value> {
    let found = match (whole, key) {
        (Value::Array(items), Value::Number(place)) => place
            .as_u64()
            .and_then(|place| usize::try_from(place).ok())
            .map(|place| items.get(place).cloned()),
        (Value::Object(members), Value::String(key)) => {
            return Ok(members.get(key).cloned().unwrap_or_else(|| "".into()));
        }
        // A map that is absent from the JSON is an empty one in Go.
        (Value::Null, Value::String(_)) => return Ok("".into()),
        _ => None,
    };
    found.flatten().ok_or_else(|| {
        TemplateErrorKind::Other.because(format!("index out of range: {}", print(key)))
    })
}

fn order(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => a.as_f64()?.partial_cmp(&b.as_f64()?),
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        (a, b) => (a == b).then_some(Ordering::Equal),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(template: &str) -> String {
        let data = json!({
            "ID": "abc", "Name": "web", "Replicas": 3, "On": true, "None": null,
            "Args": ["sh", "-c"], "Labels": {"a": "1", "b": "2"}, "$labels": {"k.x": "v"},
            "Spec": {"TaskTemplate": {"ContainerSpec": {"Image": "nginx"}}},
        });
        let rendered =
            Template::parse(template).and_then(|it| it.render(&data, MissingFieldBehavior::Shown));
        rendered.unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn templates_behave_as_in_go() {
        for (template, expected) in [
            ("{{.ID}} {{.Name}}", "abc web"),
            ("{{ .Spec.TaskTemplate.ContainerSpec.Image }}", "nginx"),
            ("{{json .Args}}", r#"["sh","-c"]"#),
            ("{{.Args}} {{.Labels}}", "[sh -c] map[a:1 b:2]"),
            ("{{join .Args \",\"}}", "sh,-c"),
            ("{{.Name | upper | printf \"%s!\"}}", "WEB!"),
            ("{{if .On}}yes{{else}}no{{end}}", "yes"),
            ("{{if not .On}}yes{{else if eq .Name \"web\"}}web{{else}}no{{end}}", "web"),
            ("{{range .Args}}<{{.}}>{{end}}", "<sh><-c>"),
            ("{{range $k, $v := .Labels}}{{$k}}={{$v}};{{end}}", "a=1;b=2;"),
            ("{{range $i, $v := .Args}}{{$i}}{{$v}}{{end}}", "0sh1-c"),
            ("{{with .Spec}}{{.TaskTemplate.ContainerSpec.Image}}{{end}}", "nginx"),
            ("{{range .Nothing}}x{{else}}empty{{end}}", "empty"),
            ("a {{- .Name -}} b", "awebb"),
            ("{{/* comment */}}x", "x"),
            ("{{.Missing.Deep}}", "<no value>"),
            ("{{.None}}", "<nil>"),
            ("{{$x := .Name}}{{$x}}{{$.ID}}", "webabc"),
            ("{{.Label \"k.x\"}}", "v"),
            ("{{len .Args}} {{index .Args 1}} {{index .Labels \"a\"}}", "2 -c 1"),
            ("{{index .Nothing \"a\"}}|{{index .None \"a\"}}", "|"),
            ("{{slice .Name 0 2}} {{pad .Name 1 1}}|", "we  web |"),
            ("{{printf \"%.2s %03d\" .Name .Replicas}}", "we 003"),
            ("{{if and .On (gt .Replicas 2)}}big{{end}}", "big"),
            ("{{println \"a\" 1}}", "a 1\n"),
            ("{{printf \"%-5s|%3d\" .Name .Replicas}}", "web  |  3"),
            ("{{\"}}\"}}", "}}"),
        ] {
            assert_eq!(render(template), expected, "{template}");
        }
    }

    #[test]
    fn errors_name_what_is_wrong() {
        for (template, part) in [
            ("{{.ID", "unclosed action"),
            ("{{if .ID}}x", "no {{end}}"),
            ("{{end}}", "unexpected {{end}}"),
            ("{{nope .ID}}", "function \"nope\" not defined"),
            ("{{(.ID}}", "unclosed left parenthesis"),
            ("{{.ID | }}", "missing value"),
            ("{{template \"x\"}}", "not supported"),
        ] {
            assert!(render(template).contains(part), "{template}: {}", render(template));
        }
        let strict = Template::parse("{{.Nmae}}").unwrap();
        let error = strict.render(&json!({"Name": 1}), MissingFieldBehavior::Refused).unwrap_err();
        assert!(error.to_string().contains("known fields: .Name"), "{error}");
    }
}
