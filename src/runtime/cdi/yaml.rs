//! Converts a CDI spec file in YAML to a JSON value in which every scalar is a string.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::Value;

/// The maximum nesting depth; spec files have about six levels.
const MAX_DEPTH: usize = 32;
/// The maximum size of all values that anchors and aliases copy, in bytes of JSON.
const MAX_COPIED_BYTES: usize = 4 << 20;

/// A list or mapping whose end has not been parsed yet.
struct OpenCollection {
    is_mapping: bool,
    anchor: usize,
    /// The items of a list, or the keys and values of a mapping in turn.
    items: Vec<Value>,
}

impl OpenCollection {
    fn into_value(self) -> Value {
        if !self.is_mapping {
            return Value::Array(self.items);
        }
        let (mut items, mut members) = (self.items.into_iter(), serde_json::Map::new());
        while let (Some(key), Some(value)) = (items.next(), items.next()) {
            members.insert(key.as_str().unwrap_or_default().to_owned(), value);
        }
        Value::Object(members)
    }
}

/// Parses the first document of a file.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let (mut open, mut anchors) = (Vec::<OpenCollection>::new(), BTreeMap::<usize, Value>::new());
    let mut copied_bytes = 0;
    for event in Parser::new_from_str(text) {
        let (event, _) = event.map_err(|error| error.to_string())?;
        let (is_mapping, is_alias) =
            (matches!(event, Event::MappingStart(..)), matches!(event, Event::Alias(_)));
        let (value, anchor) = match event {
            Event::Scalar(text, ScalarStyle::Plain, anchor, _)
                if matches!(&*text, "" | "~" | "null") =>
            {
                (Value::Null, anchor)
            }
            Event::Scalar(text, _, anchor, _) => (Value::from(&*text), anchor),
            Event::Alias(anchor) => (anchors.get(&anchor).cloned().unwrap_or_default(), 0),
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                if open.len() == MAX_DEPTH {
                    return Err(format!("the file is nested more than {MAX_DEPTH} levels deep"));
                }
                open.push(OpenCollection { is_mapping, anchor, items: Vec::new() });
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(collection) = open.pop() else { continue };
                let anchor = collection.anchor;
                (collection.into_value(), anchor)
            }
            _ => continue,
        };
        if is_alias || anchor != 0 {
            copied_bytes += value.to_string().len();
            if copied_bytes > MAX_COPIED_BYTES {
                return Err("the file's aliases expand to more than 4 MiB".to_owned());
            }
        }
        if anchor != 0 {
            anchors.insert(anchor, value.clone());
        }
        match open.last_mut() {
            Some(parent) => parent.items.push(value),
            None => return Ok(value),
        }
    }
    Err("the file is empty".to_owned())
}
