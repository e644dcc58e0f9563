//! Finds the bytes of each value of a YAML file as it is written, without resolving aliases and merge keys.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::Range;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle};

use crate::reindent::reindent;

/// A value with its range of bytes, which excludes its anchor and its tag.
pub(super) struct Syntax {
    pub(super) kind: SyntaxKind,
    pub(super) range: Range<usize>,
    pub(super) entries: Vec<Entry>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SyntaxKind {
    Scalar,
    Alias,
    /// A mapping or list with one entry on each line.
    Block,
    /// A mapping or list in brackets.
    Flow,
}

/// An entry of a mapping, or an item of a list.
pub(super) struct Entry {
    pub(super) key: Option<String>,
    /// The offset of the key or the dash; in a flow list, that of the value.
    pub(super) start: usize,
    pub(super) value: Syntax,
}

struct SpanReader<'a> {
    text: &'a str,
    events: Peekable<std::vec::IntoIter<(Event<'a>, Range<usize>)>>,
    /// The end of what has been read.
    offset: usize,
}

/// Returns the documents of a file that `parse` has accepted, so that its depth is limited.
pub(super) fn documents(text: &str) -> Option<Vec<Syntax>> {
    let aligned = reindent(text);
    let events = events(text, text, &BTreeMap::new())
        .or_else(|| events(text, &aligned.text, &aligned.added))?;
    let mut reader = SpanReader { text, events: events.into_iter().peekable(), offset: 0 };
    let mut documents = Vec::new();
    while let Some((event, span)) = reader.events.next() {
        if event == Event::DocumentStart(true) {
            reader.offset = span.end;
        }
        if matches!(event, Event::DocumentStart(_)) {
            documents.push(reader.value()?);
        }
    }
    Some(documents)
}

/// Parses `aligned`, which is `text` with spaces added to some lines, and returns the events with their bytes in `text`.
fn events<'a>(
    text: &str,
    aligned: &'a str,
    added: &BTreeMap<usize, usize>,
) -> Option<Vec<(Event<'a>, Range<usize>)>> {
    let (mut chars, mut lines) = (Vec::new(), vec![0]);
    for (offset, char) in text.char_indices() {
        chars.push(offset);
        lines.extend((char == '\n').then_some(chars.len()));
    }
    let offset = |mark: Marker| {
        let column =
            mark.col().saturating_sub(added.get(&mark.line()).copied().unwrap_or_default());
        let first = lines.get(mark.line().saturating_sub(1));
        first.and_then(|first| chars.get(first + column)).copied().unwrap_or(text.len())
    };
    Parser::new_from_str(aligned)
        .map(|it| it.ok().map(|(event, span)| (event, offset(span.start)..offset(span.end))))
        .collect()
}

/// Returns the offset of the next token that is no comment, anchor or tag, and the end of the last anchor or tag before it.
pub(super) fn next_token(text: &str, mut offset: usize) -> (usize, usize) {
    let mut properties_end = offset;
    loop {
        let rest = text[offset..].trim_start_matches([' ', '\t', '\r', '\n']);
        offset = text.len() - rest.len();
        if rest.starts_with('#') {
            offset += rest.find('\n').unwrap_or(rest.len());
        } else if rest.starts_with(['&', '!']) {
            offset += rest.find([' ', '\t', '\r', '\n', ',', ']', '}']).unwrap_or(rest.len());
            properties_end = offset;
        } else {
            return (offset, properties_end);
        }
    }
}

impl SpanReader<'_> {
    /// Reads the next token if it is one of these indicators, and returns its offset.
    fn take(&mut self, indicators: &[char]) -> Option<usize> {
        let (start, _) = next_token(self.text, self.offset);
        self.text[start..].starts_with(indicators).then(|| {
            self.offset = start + 1;
            start
        })
    }

    fn value(&mut self) -> Option<Syntax> {
        let (event, span) = self.events.next()?;
        let (token, properties_end) = next_token(self.text, self.offset);
        let range = match &event {
            Event::MappingStart(..) | Event::SequenceStart(..) => {
                return self.collection(&event, token);
            }
            Event::Scalar(text, ScalarStyle::Plain, ..)
                if text.is_empty() || (text == "~" && !self.text[token..].starts_with('~')) =>
            {
                properties_end..properties_end
            }
            Event::Scalar(_, ScalarStyle::SingleQuoted | ScalarStyle::DoubleQuoted, ..) => {
                token..token + quoted_length(&self.text[token..])?
            }
            _ => token..token + self.text.get(token..span.end)?.trim_ascii_end().len(),
        };
        self.offset = range.end;
        let kind =
            if matches!(event, Event::Alias(_)) { SyntaxKind::Alias } else { SyntaxKind::Scalar };
        Some(Syntax { kind, range, entries: Vec::new() })
    }

    fn collection(&mut self, opening: &Event<'_>, start: usize) -> Option<Syntax> {
        let is_mapping = matches!(opening, Event::MappingStart(..));
        let is_flow = self.text[start..].starts_with(['[', '{']);
        if is_flow {
            self.offset = start + 1;
        }
        let mut entries = Vec::new();
        while self
            .events
            .next_if(|it| matches!(it.0, Event::MappingEnd | Event::SequenceEnd))
            .is_none()
        {
            let (key, start) = if is_mapping {
                let Event::Scalar(key, ..) = self.events.peek()?.0.clone() else { return None };
                let start = self.value()?.range.start;
                self.take(&[':']);
                (Some(key.into_owned()), start)
            } else if is_flow {
                (None, next_token(self.text, self.offset).0)
            } else {
                (None, self.take(&['-'])?)
            };
            entries.push(Entry { key, start, value: self.value()? });
            if is_flow {
                self.take(&[',']);
            }
        }
        if is_flow {
            self.take(&[']', '}'])?;
            return Some(Syntax { kind: SyntaxKind::Flow, range: start..self.offset, entries });
        }
        Some(Syntax {
            kind: SyntaxKind::Block,
            range: entries.first()?.start..self.offset,
            entries,
        })
    }
}

/// Returns the length of the quoted scalar with which a text begins.
fn quoted_length(text: &str) -> Option<usize> {
    let (bytes, mut at) = (text.as_bytes(), 1);
    loop {
        match (bytes.first()?, bytes.get(at)?, bytes.get(at + 1)) {
            (b'"', b'\\', _) | (b'\'', b'\'', Some(b'\'')) => at += 2,
            (quote, byte, _) if quote == byte => return Some(at + 1),
            _ => at += 1,
        }
    }
}
