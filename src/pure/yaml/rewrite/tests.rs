//! Tests of rewrites, on examples and on generated files.

use super::*;
use crate::{MappingEntry, SourcePosition};

type Node = YamlNode<()>;

const SCALARS: [&str; 9] =
    ["a", "80", "'it''s'", "\"q\\\" # ü\"", "'${A:-b}'", "a=$$b", "äö ü", "~", "!!str 1"];
const USER_TEXTS: [&str; 16] = [
    "plain",
    "",
    "null",
    "a: b",
    "a #b",
    "*.example.com",
    "0 3 * * *",
    "x\ny: z",
    "'\"\\",
    "a,b]}",
    " a ",
    "- a",
    "é\u{2028}",
    "&a",
    "a:",
    "${A}",
];

fn documents(text: &str) -> Vec<Node> {
    let parsed = parse(text, 0);
    assert_eq!(parsed.errors, [], "{text}");
    parsed.documents
}

/// Generates files in all styles. The anchors `m` and `l` name a mapping and a list.
struct Generator(usize);

impl Generator {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(1_103_515_245).wrapping_add(12_345);
        (self.0 >> 16) % limit
    }

    fn pick(&mut self, texts: &[&'static str]) -> &'static str {
        texts[self.below(texts.len())]
    }

    fn flow(&mut self, depth: usize, pad: &str) -> String {
        let kind = self.below(if depth == 0 { 3 } else { 5 });
        if kind < 3 {
            return self.pick(if kind == 0 { &["*m", "*l"] } else { &SCALARS }).to_owned();
        }
        let key = |n| if kind == 3 { format!("k{n}: ") } else { String::new() };
        let entries: Vec<_> =
            (0..self.below(4)).map(|n| key(n) + &self.flow(depth - 1, pad)).collect();
        let body = match self.below(3) {
            0 if !entries.is_empty() => {
                format!(
                    "\n{pad}  {}{}\n{pad}",
                    entries.join(&format!(", # c, ]\n{pad}  ")),
                    self.pick(&["", ",", " # c"])
                )
            }
            _ => entries.join(", "),
        };
        if kind == 3 { format!("{{{body}}}") } else { format!("[{body}]") }
    }

    fn mapping(&mut self, depth: usize, pad: &str, step: &str) -> String {
        let inner = format!("{pad}{step}");
        let mut text = if self.below(5) == 0 { format!("{pad}<<: *m\n") } else { String::new() };
        for n in 0..=self.below(3) {
            text += self.pick(&["", "", "\n", "# own line: ü\n"]);
            let end = self.pick(&["\n", "\n", "   # c\n"]);
            let value = match self.below(if depth == 0 { 5 } else { 10 }) {
                0 => end.to_owned(),
                1 => format!(" {}\n{inner}one ü\n{inner}two\n", self.pick(&["|", ">-"])),
                2 => {
                    let pad = if self.below(2) == 0 { pad } else { &inner };
                    let items: Vec<_> = (0..=self.below(3))
                        .map(|_| format!("{pad}- {}{end}", self.flow(1, &format!("{pad}  "))))
                        .collect();
                    format!("{end}{}", items.concat())
                }
                3 | 4 => format!(" {}{end}", self.flow(2, pad)),
                _ => format!(
                    "{}{end}{}",
                    self.pick(&["", " &un-used", " !override"]),
                    self.mapping(depth - 1, &inner, step)
                ),
            };
            text += &format!("{pad}k{n}:{value}");
        }
        text
    }

    /// Adds, replaces or removes one value below a node. Returns the line of the innermost key on the way.
    fn edit(&mut self, node: &mut Node, line: usize) -> usize {
        let new = match self.below(4) {
            0 => documents("b: {c: [d, 'e f'], g: }\na: 1").remove(0),
            _ => Node::at(
                SourcePosition::default(),
                YamlValue::Text { text: self.pick(&USER_TEXTS).to_owned(), plain: false },
            ),
        };
        let (action, index) = (self.below(6), self.below(node.children().len().max(1)));
        match &mut node.value {
            YamlValue::Map(map) if action == 0 || map.is_empty() => {
                map.insert("new".to_owned(), MappingEntry { node: new, ..MappingEntry::default() });
            }
            YamlValue::Map(map) if action == 1 => {
                drop(map.remove(&map.keys().nth(index).unwrap().clone()))
            }
            YamlValue::Map(map) => {
                let entry = map.values_mut().nth(index).unwrap();
                return self.edit(&mut entry.node, line.max(entry.key.line));
            }
            YamlValue::List(list) if action < 2 || list.is_empty() => list.push(new),
            YamlValue::List(list) if action < 4 => drop(list.remove(index)),
            YamlValue::List(list) => return self.edit(&mut list[index], line),
            _ => *node = new,
        }
        line
    }
}

/// Describes a tree without its empty collections, which may hide merged keys.
fn meaning(node: &Node) -> String {
    match &node.value {
        YamlValue::Map(map) => {
            let entries =
                map.iter().map(|(key, it)| (key, meaning(&it.node))).filter(|it| !it.1.is_empty());
            entries.map(|(key, it)| format!("{key}({it})")).collect::<Vec<_>>().concat()
        }
        YamlValue::List(list) => list.iter().map(|it| meaning(it) + ";").collect(),
        _ => format!("{:?}", node.text()),
    }
}

#[test]
fn a_rewritten_file_has_the_edit_and_keeps_its_other_lines() {
    for seed in 0..1_500 {
        let mut random = Generator(seed);
        let step = random.pick(&["  ", "    "]);
        let head = random.pick(&["", "---\n", "a: 1\n---\n"]);
        let (body, tail) =
            (random.mapping(2, step, step), random.pick(&["", "z: 1", "\n# end\nz: 1\n"]));
        let newline = random.pick(&["\n", "\r\n"]);
        let text = format!("{head}x: [&m {{p: 1, q: [r]}}, &l [s, t=u]]\nroot:\n{body}{tail}")
            .replace('\n', newline);
        let mut wanted = documents(&text);
        assert_eq!(rewrite(&text, &wanted).as_ref(), Some(&text), "seed {seed}");
        let root = wanted.last_mut().unwrap().map_mut().unwrap().get_mut("root").unwrap();
        let line = random.edit(&mut root.node, root.key.line);
        let result =
            rewrite(&text, &wanted).unwrap_or_else(|| panic!("seed {seed}, line {line}:\n{text}"));
        let context = format!("seed {seed}, line {line}:\n{text}\n=====\n{result}");
        assert!(documents(&result).iter().map(meaning).eq(wanted.iter().map(meaning)), "{context}");
        assert_eq!(result.matches('\n').count(), result.matches(newline).count(), "{context}");
        assert_eq!(
            result.matches("# own line").count(),
            text.matches("# own line").count(),
            "{context}"
        );

        let lines: Vec<_> = text.split_inclusive('\n').collect();
        let indent = |line: &str| line.len() - line.trim_start().len();
        let is_outside = |it: &str| {
            it.trim_start().starts_with(['k', 'z']) && indent(it) <= indent(lines[line - 1])
        };
        // The entries of nested flow collections all have the same indentation.
        let is_nested = |at: usize| {
            let before = lines[..at].concat().replace("# c, ]", "");
            before.matches(['{', '[']).count() > before.matches(['}', ']']).count()
        };
        let end = (line..lines.len())
            .find(|at| is_outside(lines[*at]) && !is_nested(*at))
            .unwrap_or(lines.len());
        assert!(
            result.starts_with(&lines[..line - 1].concat())
                && result.ends_with(&lines[end..].concat()),
            "{context}"
        );
    }
}

#[test]
fn changes_follow_the_style_of_the_file() {
    for (before, after) in [
        ("a: 'x'   # c\n", "a: 'y'   # c\n"),
        ("a:\n    b: # c\nd: 1", "a:\n    b: # c\n        e: f\nd: 1"),
        ("a:\n- b=1 # c\n- d=2\n", "a:\n- b=1 # c\n- d=2\n- e=3\n"),
        ("a:\n- b=1\n- d=2 # c\n", "a:\n- d=2 # c\n"),
        ("a: { b: 1, c: 2 }\n", "a: { b: 1 }\n"),
        ("a: {b, c: }\n", "a: {b: {d: 1}, c: 2 }\n"),
        ("a: [\n  b # c\n]\n", "a: [\n  b, # c\n  d\n]\n"),
        ("a:\n  b: 1\n  # c: 2\n", "a:\n  b: 1\n  # c: 2\nd: 1\n"),
        ("a:\n  b:\n    c: 1\n", "a:\n"),
        ("a: &x 1\nb: *x\n", "a: &x 2\nb: *x\n"),
        ("a: &x 1\nb: *x\n", "a: &x 2\nb: 1\n"),
        ("a: &x {c: 1}\nb: *x\n", "a: &x {c: 1}\nb:\n  <<: *x\n  d: 2\n"),
    ] {
        assert_eq!(rewrite(before, &documents(after)).as_deref(), Some(after));
    }
}

#[test]
fn a_key_that_is_added_below_an_anchor_does_not_reach_its_aliases() {
    let result =
        rewrite("a: &x\n  c: 1\nb:\n  <<: *x\n", &documents("a: {c: 1, d: {e: 2}}\nb: {c: 1}"));
    assert_eq!(result.unwrap(), "a: &x\n  c: 1\n  d:\n    e: 2\nb:\n  <<: *x\n  d: {}\n");
}

#[test]
fn an_anchor_in_use_is_not_removed() {
    assert_eq!(rewrite("a: &x 1\nb: *x\n", &documents("b: 1")), None);
}

/// Nothing is timed: quadratic work would take minutes.
#[test]
fn a_key_is_added_to_the_largest_mapping_in_linear_time() {
    let text = Vec::from_iter((0..40_000).map(|it| format!("{it:064}: a\n"))).concat();
    let wanted = format!("{text}new: b\n");
    assert!(rewrite(&text, &documents(&wanted)) == Some(wanted));
}
