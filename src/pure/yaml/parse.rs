//! Parses YAML to trees, with limits on time and memory.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, Span, Tag};

use super::reindent::{self, ReindentedText};
use super::tree::{Map, MappingEntry, SourcePosition, YamlMergeMode, YamlNode, YamlValue};

/// The maximum nesting depth; Compose files have about ten levels.
const MAX_DEPTH: usize = 64;
/// The maximum length of a key in bytes. Readers copy a key into the path of each value below it.
const MAX_KEY_BYTES: usize = 4_096;
/// The maximum size of a YAML file after its aliases are expanded, in characters. Each value also has a fixed cost, which
/// limits a file to a hundred thousand values.
const MAX_EXPANDED_SIZE: usize = 16 << 20;
/// The amount that each YAML value counts towards `MAX_EXPANDED_SIZE`, in addition to its characters.
const VALUE_COST: usize = MAX_EXPANDED_SIZE / 100_000;

/// Parses all documents of a file. `file` is its number in the source positions.
pub fn parse<A: Clone>(text: &str, file: usize) -> ParsedYamlFile<A> {
    let mut outcome = TreeBuilder::new(file, &BTreeMap::new()).build(text);
    if let Err(ParseError::Syntax(position, _)) = &outcome {
        // The parser may require deeper indentation than Docker's client does. If it fails on a later line after
        // re-indenting, that is the real error.
        let ReindentedText { text, added } = reindent::reindent(text);
        match TreeBuilder::new(file, &added).build(&text) {
            Err(ParseError::Syntax(later, _)) if later <= *position => {}
            aligned => outcome = aligned,
        }
    }
    outcome.unwrap_or_else(|error| {
        let (ParseError::Syntax(position, message) | ParseError::Content(position, message)) =
            error;
        ParsedYamlFile { documents: Vec::new(), errors: vec![(position, message)] }
    })
}

/// The documents of a file, and its errors. After any error but a duplicate key, there are no documents.
#[derive(Debug)]
pub struct ParsedYamlFile<A> {
    /// The root of each document, in the file's order.
    pub documents: Vec<YamlNode<A>>,
    /// The position and the message of each error.
    pub errors: Vec<(SourcePosition, String)>,
}

enum ParseError {
    /// The file is not valid YAML.
    Syntax(SourcePosition, String),
    /// The file exceeds a limit or uses a construct that is not supported.
    Content(SourcePosition, String),
}

/// A list or mapping whose end has not been parsed yet.
struct UnclosedCollection<A> {
    node: YamlNode<A>,
    anchor: usize,
    key: Option<(String, SourcePosition)>,
    /// The mappings that the YAML merge key (`<<`) merges into this mapping, in order.
    merged: Vec<YamlNode<A>>,
}

/// A YAML node with an anchor, together with its size and nesting depth, which count towards the file's limits each time
/// an alias refers to the node.
struct AnchoredNode<A> {
    node: YamlNode<A>,
    cost: usize,
    depth: usize,
}

struct TreeBuilder<'a, A> {
    file: usize,
    /// The number of spaces that re-indenting added, by line number.
    added: &'a BTreeMap<usize, usize>,
    duplicate_keys: Vec<(SourcePosition, String)>,
    open: Vec<UnclosedCollection<A>>,
    anchors: BTreeMap<usize, AnchoredNode<A>>,
    expanded_size: usize,
    documents: Vec<YamlNode<A>>,
}

impl<'a, A: Clone> TreeBuilder<'a, A> {
    const fn new(file: usize, added: &'a BTreeMap<usize, usize>) -> Self {
        Self {
            file,
            added,
            duplicate_keys: Vec::new(),
            open: Vec::new(),
            anchors: BTreeMap::new(),
            expanded_size: 0,
            documents: Vec::new(),
        }
    }

    fn build(mut self, text: &str) -> Result<ParsedYamlFile<A>, ParseError> {
        for event in Parser::new_from_str(text) {
            let (event, span) = event.map_err(|error| {
                let info = error.info();
                let hint =
                    if info.contains("tabs disallowed") { ": indent with spaces" } else { "" };
                let message = format!("invalid YAML: {info}{hint}");
                ParseError::Syntax(self.position(*error.marker()), message)
            })?;
            self.handle_event(event, span)?;
        }
        Ok(ParsedYamlFile { documents: self.documents, errors: self.duplicate_keys })
    }

    fn position(&self, mark: Marker) -> SourcePosition {
        let added = self.added.get(&mark.line()).copied().unwrap_or_default();
        let column = mark.col().saturating_sub(added) + 1;
        SourcePosition { file: self.file, line: mark.line(), column }
    }

    fn handle_event(&mut self, event: Event<'_>, span: Span) -> Result<(), ParseError> {
        let position = self.position(span.start);
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let value = scalar(&text, style, tag.as_deref());
                self.charge(position, text.len() + VALUE_COST)?;
                let merge_mode = merge_mode_of(tag.as_deref());
                self.put(YamlNode { merge_mode, ..YamlNode::at(position, value) }, anchor)
            }
            Event::SequenceStart(anchor, tag) => {
                self.begin(position, YamlValue::List(Vec::new()), anchor, tag.as_deref())
            }
            Event::MappingStart(anchor, tag) => {
                self.begin(position, YamlValue::Map(Map::new()), anchor, tag.as_deref())
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(open) = self.open.pop() else { return Ok(()) };
                let anchor = open.anchor;
                self.put(finish_collection(open), anchor)
            }
            Event::Alias(anchor) => {
                let Some(known) = self.anchors.get(&anchor) else {
                    let message = "this alias refers to a value that contains it";
                    return Err(ParseError::Content(position, message.to_owned()));
                };
                let (node, cost, depth) = (known.node.clone(), known.cost, known.depth);
                if self.open.len() + depth > MAX_DEPTH {
                    return Err(too_deep(position));
                }
                self.charge(position, cost)?;
                self.put(YamlNode { position, ..node }, 0)
            }
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd => Ok(()),
        }
    }

    /// Adds the size of a YAML node to the file's expanded size, and fails if the total exceeds `MAX_EXPANDED_SIZE`.
    fn charge(&mut self, position: SourcePosition, cost: usize) -> Result<(), ParseError> {
        self.expanded_size += cost;
        if self.expanded_size > MAX_EXPANDED_SIZE {
            let message = "the file is too large: the limit is 100,000 values, including those repeated \
                 by aliases";
            return Err(ParseError::Content(position, message.to_owned()));
        }
        Ok(())
    }

    fn begin(
        &mut self,
        position: SourcePosition,
        value: YamlValue<A>,
        anchor: usize,
        tag: Option<&Tag>,
    ) -> Result<(), ParseError> {
        if self.open.len() >= MAX_DEPTH {
            return Err(too_deep(position));
        }
        self.charge(position, VALUE_COST)?;
        let node = YamlNode { merge_mode: merge_mode_of(tag), ..YamlNode::at(position, value) };
        self.open.push(UnclosedCollection { node, anchor, key: None, merged: Vec::new() });
        Ok(())
    }

    /// Adds a completely parsed YAML value to the enclosing list or mapping, or to the list of documents if it is a
    /// top-level value.
    fn put(&mut self, node: YamlNode<A>, anchor: usize) -> Result<(), ParseError> {
        if anchor > 0 {
            let (cost, depth) = measure(&node);
            self.charge(node.position, cost)?;
            self.anchors.insert(anchor, AnchoredNode { node: node.clone(), cost, depth });
        }
        let Some(open) = self.open.last_mut() else {
            self.documents.push(node);
            return Ok(());
        };
        let map = match &mut open.node.value {
            YamlValue::List(list) => {
                list.push(node);
                return Ok(());
            }
            YamlValue::Map(map) => map,
            YamlValue::Null | YamlValue::Text { .. } => return Ok(()),
        };
        let Some((key, at)) = open.key.take() else {
            let text = match &node.value {
                YamlValue::Text { text, plain: true } if text == "<<" => MERGE_KEY,
                YamlValue::Text { text, .. } => text,
                // The key is `~` or empty.
                YamlValue::Null => "",
                _ => {
                    let message = format!("{} cannot be a key", node.kind());
                    return Err(ParseError::Content(node.position, message));
                }
            };
            if text.len() > MAX_KEY_BYTES {
                let message = format!("a key must not exceed {MAX_KEY_BYTES} bytes");
                return Err(ParseError::Content(node.position, message));
            }
            open.key = Some((text.to_owned(), node.position));
            return Ok(());
        };
        if key == MERGE_KEY {
            return merge(&mut open.merged, node);
        }
        if let Some(first) = map.get(&key) {
            let line = first.key.line;
            let message = format!("mapping key {key:?} already defined at line {line}");
            self.duplicate_keys.push((at, message));
            return Ok(());
        }
        map.insert(key, MappingEntry { key: at, node });
        Ok(())
    }
}

fn too_deep(position: SourcePosition) -> ParseError {
    ParseError::Content(position, format!("nested deeper than {MAX_DEPTH} levels"))
}

/// The internal key for `<<`; no key in a file can equal it.
const MERGE_KEY: &str = "\0<<";

/// Records the value of a YAML merge key (`<<`), which is a mapping or a list of mappings.
fn merge<A>(merged: &mut Vec<YamlNode<A>>, node: YamlNode<A>) -> Result<(), ParseError> {
    match node.value {
        YamlValue::Map(_) => merged.push(node),
        YamlValue::List(list) => list.into_iter().try_for_each(|node| merge(merged, node))?,
        _ => {
            let message = format!("`<<` requires a mapping, found {}", node.kind());
            return Err(ParseError::Content(node.position, message));
        }
    }
    Ok(())
}

/// Finishes a list or mapping. Entries from `<<` are added only for keys that the mapping lacks.
fn finish_collection<A>(open: UnclosedCollection<A>) -> YamlNode<A> {
    let UnclosedCollection { mut node, merged, .. } = open;
    if let YamlValue::Map(map) = &mut node.value {
        for more in merged {
            let YamlValue::Map(more) = more.value else { continue };
            for (key, member) in more {
                map.entry(key).or_insert(member);
            }
        }
    }
    node
}

/// Returns how much a copy of a YAML tree counts towards `MAX_EXPANDED_SIZE`, and the tree's depth.
fn measure<A>(node: &YamlNode<A>) -> (usize, usize) {
    let inner: Vec<(usize, usize)> = match &node.value {
        YamlValue::Null => Vec::new(),
        YamlValue::Text { text, .. } => return (text.len() + VALUE_COST, 1),
        YamlValue::List(list) => list.iter().map(measure).collect(),
        YamlValue::Map(map) => map
            .iter()
            .map(|(key, member)| {
                let (cost, depth) = measure(&member.node);
                (cost + key.len(), depth)
            })
            .collect(),
    };
    let cost: usize = inner.iter().map(|(cost, _)| cost).sum();
    (cost + VALUE_COST, inner.iter().map(|(_, depth)| depth).max().unwrap_or(&0) + 1)
}

fn scalar<A>(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> YamlValue<A> {
    let plain = style == ScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix != "str");
    if plain && matches!(text, "" | "~" | "null" | "Null" | "NULL") {
        return YamlValue::Null;
    }
    YamlValue::Text { text: text.to_owned(), plain }
}

fn merge_mode_of(tag: Option<&Tag>) -> YamlMergeMode {
    match tag.map(|tag| tag.suffix.as_str()) {
        Some("reset") => YamlMergeMode::Reset,
        Some("override") => YamlMergeMode::Override,
        _ => YamlMergeMode::Merge,
    }
}
