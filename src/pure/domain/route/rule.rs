//! The rules of Traefik's routers, versions 2 and 3: `Host(`a.com`) && (PathPrefix(`/x`) || !Method(`GET`))`.

use std::net::IpAddr;

use super::RouteRule;
use crate::text::pattern::regex_escape;

/// The maximum nesting of parentheses and `!`. Rules come from users, and JSON with more than 128 levels cannot be
/// parsed.
const MAX_DEPTH: usize = 16;

pub(super) fn parse(text: &str) -> Result<RouteRule, String> {
    let mut parser = RuleParser { rest: text, depth: 0 };
    let rule = parser.any()?;
    match parser.rest.trim_start() {
        "" => Ok(rule),
        rest => Err(format!("unexpected text after the rule: {}", excerpt(rest))),
    }
}

/// Collects the literal host names that a rule matches.
pub(super) fn hosts<'a>(rule: &'a RouteRule, found: &mut Vec<&'a str>) {
    match rule {
        RouteRule::Host(host) => found.push(host),
        RouteRule::All(rules) | RouteRule::Any(rules) => {
            rules.iter().for_each(|rule| hosts(rule, found));
        }
        RouteRule::Restricted(rule, _) => hosts(rule, found),
        _ => {}
    }
}

/// Whether a text is an IP address or a CIDR range (`10.0.0.0/8`).
pub(super) fn is_range(text: &str) -> bool {
    let (addr, length) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
    let Ok(addr) = addr.parse::<IpAddr>() else { return false };
    let most = if addr.is_ipv4() { 32 } else { 128 };
    let fits = |text: &str| text.parse::<u8>().is_ok_and(|it| it <= most && it.to_string() == text);
    length.is_none_or(fits)
}

/// Validates a regular expression, so that errors are reported to its author.
pub fn pattern(text: String) -> Result<String, String> {
    match regex_automata::util::syntax::parse(&text) {
        Ok(_) => Ok(text),
        Err(_) => Err(format!(
            "{text} is not a regular expression in Go's syntax, which has no (?=…) or (?!…)"
        )),
    }
}

fn excerpt(text: &str) -> String {
    text.chars().take(20).collect()
}

struct RuleParser<'a> {
    rest: &'a str,
    depth: usize,
}

impl RuleParser<'_> {
    fn eat(&mut self, sign: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(sign).map(|rest| self.rest = rest).is_some()
    }

    fn any(&mut self) -> Result<RouteRule, String> {
        let first = self.all()?;
        let mut rules = vec![first];
        while self.eat("||") {
            rules.push(self.all()?);
        }
        Ok(one_or(rules, RouteRule::Any))
    }

    fn all(&mut self) -> Result<RouteRule, String> {
        let first = self.one()?;
        let mut rules = vec![first];
        while self.eat("&&") {
            rules.push(self.one()?);
        }
        Ok(one_or(rules, RouteRule::All))
    }

    fn one(&mut self) -> Result<RouteRule, String> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(format!("the rule is nested more than {MAX_DEPTH} levels deep"));
        }
        let rule = if self.eat("!") {
            RouteRule::Not(Box::new(self.one()?))
        } else if self.eat("(") {
            let rule = self.any()?;
            if !self.eat(")") {
                return Err("a `)` is missing in the rule".to_owned());
            }
            rule
        } else {
            self.matcher()?
        };
        self.depth -= 1;
        Ok(rule)
    }

    fn matcher(&mut self) -> Result<RouteRule, String> {
        self.rest = self.rest.trim_start();
        let end = self.rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at(end);
        if name.is_empty() {
            let found = if rest.is_empty() { "its end".to_owned() } else { excerpt(rest) };
            return Err(format!(
                "the rule lacks a matcher such as Host(`a.example.com`) before {found}"
            ));
        }
        self.rest = rest;
        if !self.eat("(") {
            return Err(format!("`{name}` in the rule needs a value: {name}(`…`)"));
        }
        let mut values = Vec::new();
        while !self.eat(")") {
            values.push(self.value(name)?);
            if !self.eat(",") && !self.rest.trim_start().starts_with(')') {
                return Err(format!("a `)` is missing after {name}(`…` in the rule"));
            }
        }
        matcher(name, &values)
    }

    fn value(&mut self, name: &str) -> Result<String, String> {
        if self.eat("`") {
            let value = self.rest.split_once('`');
            let (value, rest) = value.ok_or("a backquote of the rule is not closed")?;
            self.rest = rest;
            return Ok(value.to_owned());
        }
        if !self.eat("\"") {
            return Err(format!(
                "the value of {name} in the rule must be in backquotes: {name}(`…`)"
            ));
        }
        let mut value = String::new();
        let mut chars = self.rest.chars();
        loop {
            match chars.next() {
                Some('"') => break,
                Some('\\') => value.extend(chars.next()),
                Some(c) => value.push(c),
                None => return Err("a quote of the rule is not closed".to_owned()),
            }
        }
        self.rest = chars.as_str();
        Ok(value)
    }
}

fn one_or(mut rules: Vec<RouteRule>, several: fn(Vec<RouteRule>) -> RouteRule) -> RouteRule {
    match rules.pop() {
        Some(only) if rules.is_empty() => only,
        last => {
            rules.extend(last);
            several(rules)
        }
    }
}

/// Builds the rule for a matcher and its values. Traefik 2 accepts several values, of which one must match, and patterns
/// like `{id:[0-9]+}` in hosts and paths.
fn matcher(name: &str, values: &[String]) -> Result<RouteRule, String> {
    let lower = name.to_ascii_lowercase();
    let each = |rule: &dyn Fn(String) -> Result<RouteRule, String>| {
        let rules = values.iter().cloned().map(rule).collect::<Result<Vec<_>, _>>()?;
        if rules.is_empty() {
            return Err(format!("{name} in the rule has no value"));
        }
        Ok(one_or(rules, RouteRule::Any))
    };
    let pair = |rule: fn(String, String) -> RouteRule| match values {
        [key, value] if lower.ends_with("regexp") => Ok(rule(key.clone(), pattern(value.clone())?)),
        [key, value] => Ok(rule(key.clone(), value.clone())),
        _ => Err(format!("{name} in the rule takes a name and a value: {name}(`name`, `value`)")),
    };
    match &*lower {
        "host" | "hostheader" => each(&|value| host(&value).map(RouteRule::Host)),
        "hostregexp" => each(&|value| {
            pattern(template(&value, "[^.]+", "$").unwrap_or(value)).map(RouteRule::HostRegexp)
        }),
        "path" => each(&|value| match template(&value, "[^/]+", "$") {
            Some(template) => pattern(template).map(RouteRule::PathRegexp),
            None => path(name, value).map(RouteRule::Path),
        }),
        "pathprefix" => each(&|value| match template(&value, "[^/]+", "") {
            Some(template) => pattern(template).map(RouteRule::PathRegexp),
            None => path(name, value).map(RouteRule::PathPrefix),
        }),
        "pathregexp" => each(&|value| pattern(value).map(RouteRule::PathRegexp)),
        "method" => each(&|value| Ok(RouteRule::Method(value.to_ascii_uppercase()))),
        "clientip" => each(&|value| {
            let good = is_range(&value);
            let bad = || {
                format!("{value} in the rule is not an IP address or a range such as 10.0.0.0/8")
            };
            if good { Ok(RouteRule::ClientIp(value)) } else { Err(bad()) }
        }),
        "header" | "headers" => pair(RouteRule::Header),
        "headerregexp" | "headersregexp" => pair(RouteRule::HeaderRegexp),
        "queryregexp" => pair(RouteRule::QueryRegexp),
        "query" => match values {
            [key, value] if !key.contains('=') => Ok(RouteRule::Query(key.clone(), value.clone())),
            _ => each(&|value| {
                let (key, value) = value.split_once('=').unwrap_or((&value, ""));
                Ok(RouteRule::Query(key.to_owned(), value.to_owned()))
            }),
        },
        _ => {
            Err(format!("`{name}` in the rule is not a known matcher, such as Host or PathPrefix"))
        }
    }
}

/// Normalises a host to the form of [`RouteRule::Host`].
fn host(text: &str) -> Result<String, String> {
    let host = text.trim().trim_end_matches('.').to_ascii_lowercase();
    let fault = if host.is_empty() {
        "the rule has an empty host"
    } else if host.contains(['/', ':']) {
        "a host must not include a scheme, port or path: Host(`a.example.com`) && PathPrefix(`/x`)"
    } else if !host.is_ascii() {
        "a host must be written in ASCII (Punycode, xn--…)"
    } else if host.contains(char::is_whitespace) || host.contains(',') {
        "each host needs its own backquotes: Host(`a.example.com`) || Host(`b.example.com`)"
    } else {
        return Ok(host);
    };
    Err(format!("{}: {fault}", excerpt(text)))
}

fn path(name: &str, value: String) -> Result<String, String> {
    if value.starts_with('/') {
        return Ok(value);
    }
    Err(format!("a path must begin with `/`: {name}(`/{}`)", excerpt(&value)))
}

/// Converts a host or path with Traefik 2 placeholders, `{name}` or `{name:regexp}`, to a regular expression; `None` if
/// it has no placeholder. `rest` is the regular expression that stands in for a plain `{name}`.
fn template(text: &str, rest: &str, end: &str) -> Option<String> {
    let mut pattern = "^".to_owned();
    let mut left = text;
    let mut found = false;
    while let Some(at) = left.find('{') {
        let (before, inner) = (&left[..at], &left[at + 1..]);
        let mut open = 1;
        let close = inner.find(|c| {
            open += i32::from(c == '{') - i32::from(c == '}');
            open == 0
        })?;
        let (name, expression) = inner[..close].split_once(':').unwrap_or((&inner[..close], rest));
        // `{2,3}` is a part of a regular expression of version 3.
        if !name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
            return None;
        }
        pattern += &format!("{}(?:{expression})", regex_escape(before));
        left = &inner[close + 1..];
        found = true;
    }
    found.then(|| pattern + &regex_escape(left) + end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        parse(text).map_or_else(|error| error, |rule| format!("{rule:?}"))
    }

    #[test]
    fn rules_follow_traefik_syntax() {
        for (text, expected) in [
            ("Host(`A.Example.com.`)", r#"Host("a.example.com")"#),
            ("host(\"a.test\",`b.test`)", r#"Any([Host("a.test"), Host("b.test")])"#),
            (
                "HOST(`a`) || Host(`b`) && !Path(`/x`)",
                r#"Any([Host("a"), All([Host("b"), Not(Path("/x"))])])"#,
            ),
            (
                "(Host(`a`)||Host(`b`))&&PathPrefix(`/x`)",
                r#"All([Any([Host("a"), Host("b")]), PathPrefix("/x")])"#,
            ),
            ("Query(`a=b`)", r#"Query("a", "b")"#),
            ("Query(`a`, `b`)", r#"Query("a", "b")"#),
            ("Headers(`X-A`, `b`)", r#"Header("X-A", "b")"#),
            ("Method(`get`)", r#"Method("GET")"#),
            ("ClientIP(`10.0.0.0/8`)", r#"ClientIp("10.0.0.0/8")"#),
            (r"HostRegexp(`^[a-z]{2,3}\.test$`)", r#"HostRegexp("^[a-z]{2,3}\\.test$")"#),
            ("HostRegexp(`{sub:[a-z]{2}}.a.test`)", r#"HostRegexp("^(?:[a-z]{2})\\.a\\.test$")"#),
            ("PathPrefix(`/a.b/{id}`)", r#"PathRegexp("^/a\\.b/(?:[^/]+)")"#),
        ] {
            assert_eq!(shown(text), expected, "{text}");
        }
    }

    #[test]
    fn the_deepest_rule_can_be_sent() {
        let deep = "(Host(`a`) || Host(`b`) && ".repeat(15) + "Host(`a`)" + &")".repeat(15);
        let rule = parse(&deep).unwrap();
        let text = serde_json::to_string(&vec![Some(&rule)]).unwrap();
        assert_eq!(serde_json::from_str::<Vec<Option<RouteRule>>>(&text).unwrap(), [Some(rule)]);
    }

    #[test]
    fn invalid_rules_report_the_problem() {
        for (text, expected) in [
            ("", "lacks a matcher"),
            ("Host(`a`", "`)` is missing"),
            ("(Host(`a`)", "`)` is missing"),
            ("Host(`a", "not closed"),
            ("Host(a)", "in backquotes"),
            ("Host()", "no value"),
            ("Host(`a`) Host(`b`)", "unexpected text"),
            ("Host(`https://a.test`)", "must not include a scheme"),
            ("Host(`a.test, b.test`)", "its own backquotes"),
            ("PathPrefix(`x`)", "PathPrefix(`/x`)"),
            ("Hots(`a`)", "`Hots` in the rule is not a known matcher"),
            ("ClientIP(`10.0.0.0/99`)", "not an IP address"),
            ("PathRegexp(`^/(?!api)`)", "not a regular expression"),
            ("HeaderRegexp(`X-A`, `(`)", "not a regular expression"),
            (&"!".repeat(100_000), "nested"),
            (&"(".repeat(100_000), "nested"),
        ] {
            let found = shown(text);
            assert!(found.contains(expected), "{text:.50}: {found}");
        }
    }
}
