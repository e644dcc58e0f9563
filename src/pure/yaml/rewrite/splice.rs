//! Adds, replaces and removes one entry in the text of a YAML file, in the style of its surroundings.

use std::ops::Range;

use super::render;
use super::spans::{Entry, Syntax, SyntaxKind, next_token};
use crate::tree::YamlNode;

/// The text of a file with its style. Each change returns the whole new text.
pub(super) struct Source<'a> {
    text: &'a str,
    newline: &'a str,
    /// The number of spaces by which the file indents a nested mapping.
    indent: usize,
}

impl<'a> Source<'a> {
    pub(super) fn new(text: &'a str, newline: &'a str, documents: &[Syntax]) -> Self {
        let source = Self { text, newline, indent: 2 };
        let nested = documents
            .iter()
            .flat_map(|it| &it.entries)
            .filter(|it| it.value.kind == SyntaxKind::Block);
        let mut indents = nested
            .map(|it| source.column(it.value.range.start).saturating_sub(source.column(it.start)));
        Self { indent: indents.find(|it| *it > 0).unwrap_or(source.indent), ..source }
    }

    fn line_start(&self, offset: usize) -> usize {
        self.text[..offset].rfind('\n').map_or(0, |it| it + 1)
    }

    fn next_line(&self, offset: usize) -> usize {
        self.text[offset..].find('\n').map_or(self.text.len(), |it| offset + it + 1)
    }

    fn column(&self, offset: usize) -> usize {
        offset - self.line_start(offset)
    }

    fn begins_line(&self, offset: usize) -> bool {
        self.text[self.line_start(offset)..offset].trim().is_empty()
    }

    fn comma_after(&self, entry: &Entry) -> Option<usize> {
        Some(next_token(self.text, entry.value.range.end).0)
            .filter(|it| self.text[*it..].starts_with(','))
    }

    fn splice(&self, range: Range<usize>, new: &str) -> String {
        [&self.text[..range.start], new, &self.text[range.end..]].concat()
    }

    /// Replaces a range, and inserts lines in a column below the line on which the range ends.
    fn splice_with_lines(
        &self,
        range: Range<usize>,
        new: &str,
        lines: &[String],
        column: usize,
    ) -> String {
        let end = self.next_line(range.end);
        let mut new = [new, &self.text[range.end..end]].concat();
        for line in lines {
            new.extend([format!("{:column$}{line}", "").trim_end(), self.newline]);
        }
        self.splice(range.start..end, &new)
    }

    /// Adds an entry at the end of a mapping, or without a key, of a list.
    pub(super) fn append<A>(
        &self,
        parent: &Syntax,
        key: Option<&str>,
        node: &YamlNode<A>,
    ) -> String {
        let Some(last) = parent.entries.last() else {
            let inside = parent.range.start + 1;
            return self.splice(inside..inside, &render::flow_entry(key, node));
        };
        let (end, column) = (last.value.range.end, self.column(last.start));
        if parent.kind == SyntaxKind::Block {
            let mut lines = render::block_entry(key, node, self.indent);
            let above = self.text[..self.line_start(last.start)]
                .lines()
                .rfind(|it| !it.trim_start().starts_with('#'));
            if lines.len() > 1 && above.is_some_and(|it| it.trim().is_empty()) {
                lines.insert(0, String::new());
            }
            // Comments that are indented further belong to the last entry.
            let below = self.text[self.next_line(end)..].split_inclusive('\n');
            let comments = below
                .take_while(|it| it.trim_start().starts_with('#') && it.find('#') > Some(column));
            let end = self.text.floor_char_boundary(
                self.next_line(end) + comments.map(str::len).sum::<usize>() - 1,
            );
            return self.splice_with_lines(end..end, "", &lines, column);
        }
        let new = render::flow_entry(key, node);
        if !self.begins_line(last.start) || parent.range.end <= self.next_line(end) {
            let space = if last.value.range.is_empty() { " " } else { "" };
            return self.splice(end..end, &format!("{space}, {new}"));
        }
        match self.comma_after(last) {
            Some(comma) => self.splice_with_lines(comma..comma, "", &[format!("{new},")], column),
            None => self.splice_with_lines(end..end, ",", &[new], column),
        }
    }

    pub(super) fn replace<A>(&self, parent: &Syntax, entry: &Entry, node: &YamlNode<A>) -> String {
        let inline = match (self.text[entry.value.range.clone()].chars().next(), node.text()) {
            (Some(quote @ ('"' | '\'')), Some(text)) => render::quoted(text, quote),
            _ => render::inline(node, parent.kind),
        };
        self.replace_value(parent, entry, &inline, &render::block(node, self.indent))
    }

    /// Replaces the alias of a mapping with a mapping that merges it, and so can have keys of its own.
    pub(super) fn alias_to_merge_key(&self, parent: &Syntax, entry: &Entry) -> String {
        let line = format!("<<: {}", &self.text[entry.value.range.clone()]);
        self.replace_value(parent, entry, &format!("{{{line}}}"), &[line])
    }

    /// Writes a value as `lines` below its key if there are any and they fit there, and otherwise as `inline`.
    fn replace_value(
        &self,
        parent: &Syntax,
        entry: &Entry,
        inline: &str,
        lines: &[String],
    ) -> String {
        let Range { start, end } = entry.value.range;
        if parent.kind == SyntaxKind::Block && entry.key.is_some() && !lines.is_empty() {
            let start = self.text[..start].trim_end_matches([' ', '\t']).len();
            return self.splice_with_lines(
                start..end,
                "",
                lines,
                self.column(entry.start) + self.indent,
            );
        }
        let separator = match () {
            () if start < end => "",
            () if entry.key.is_some() && !self.text[entry.start..start].contains(':') => ": ",
            () => " ",
        };
        self.splice(start..end, &format!("{separator}{inline}"))
    }

    /// Removes an entry. Comments that have lines of their own stay.
    pub(super) fn remove(&self, parent: &Syntax, index: usize) -> String {
        let entry = &parent.entries[index];
        let comma = self.comma_after(entry);
        let end = comma.map_or(entry.value.range.end, |it| it + 1);
        let (next, _) = next_token(self.text, end);
        if self.begins_line(entry.start) && next >= self.next_line(end) {
            let lines = self.line_start(entry.start)..self.next_line(end);
            let is_comment = |it: &&str| {
                entry.value.kind != SyntaxKind::Scalar && it.trim_start().starts_with('#')
            };
            let comments: String =
                self.text[lines.clone()].split_inclusive('\n').filter(is_comment).collect();
            return self.splice(lines, &comments);
        }
        let previous = parent.entries[..index].last().and_then(|it| self.comma_after(it));
        match previous.filter(|it| *it >= self.line_start(entry.start)) {
            Some(previous) => self.splice(previous..entry.value.range.end, ""),
            None if next < self.next_line(end) => self.splice(entry.start..next, ""),
            None => self.splice(entry.start..end, ""),
        }
    }
}
