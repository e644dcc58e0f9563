//! Lists what the documentation of the library shows in `library.txt`, so that a change of its interface shows in review.
//!
//! The list is read from the sources, and relies on rustfmt: an item begins and ends in the first column.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const HIDDEN: &str = "#[doc(hidden)]";

/// A source file of `client` or `domain`, by its path below `src`.
type Sources = BTreeMap<String, String>;

fn read_sources(dir: &Path, name: &str, sources: &mut Sources) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = format!("{name}/{}", path.file_name().unwrap().to_str().unwrap());
        if path.is_dir() {
            read_sources(&path, &name, sources);
        } else if name.ends_with(".rs") {
            sources.insert(name, std::fs::read_to_string(&path).unwrap());
        }
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|it| !it.is_empty())
}

/// The names that `src/lib.rs` exports one by one, each with the folder that defines it.
fn exports() -> BTreeMap<&'static str, &'static str> {
    let statements = include_str!("../../src/lib.rs").split("pub use ").skip(1);
    let named = statements.map(|it| it.split(';').next().unwrap()).flat_map(|paths| {
        let folder = if paths.starts_with("swarm_client") { "client/" } else { "domain/" };
        words(paths).filter(|it| it.starts_with(char::is_uppercase)).map(move |it| (it, folder))
    });
    named.collect()
}

/// The items of a file that begin with `start` and are not hidden, each without its attributes and comment.
fn items<'a>(text: &'a str, start: &str) -> Vec<&'a str> {
    let starts =
        text.match_indices(&format!("\n{start}")).map(|(at, _)| at + 1).collect::<Vec<_>>();
    let is_whole_word = |at: &usize| text[at + start.len()..].starts_with([' ', '(', ';']);
    let item = |at: usize| {
        let first = text[at..].lines().next().unwrap();
        if first.ends_with('{') { &text[at..=at + text[at..].find("\n}").unwrap()] } else { first }
    };
    let is_shown = |at: &usize| !text[..*at].trim_end().ends_with(HIDDEN);
    starts.into_iter().filter(is_whole_word).filter(is_shown).map(item).collect()
}

/// The public fields of a struct or the variants of an enum, without comments and attributes.
fn definition(item: &str) -> Vec<String> {
    let is_public = |line: &&str| {
        let line = line.trim_start();
        let is_variant =
            line.starts_with(char::is_uppercase) || line.ends_with(',') && !line.contains('"');
        line.starts_with("pub ")
            || item.starts_with("pub enum") && is_variant && !line.starts_with('/')
    };
    item.lines()
        .filter(is_public)
        .map(|it| it.trim_end_matches([' ', '{', ',']).to_owned())
        .collect()
}

/// The signatures of the public methods and constants of an `impl` block, each on one line.
fn signatures(block: &str) -> Vec<String> {
    let starts = block.match_indices("\n    pub ").map(|(at, _)| at);
    let signature = |at: usize| {
        let text = &block[at..at + block[at..].find(['{', ';']).unwrap()];
        let line =
            text.split(" = ").next().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        format!("    {}", line.replace("( ", "(").replace(", )", ")"))
    };
    starts.filter(|at| !block[..*at].ends_with(HIDDEN)).map(signature).collect()
}

/// The lines that describe a type. A macro defines the IDs, so they have only their names.
fn describe(sources: &Sources, folder: &str, name: &str) -> Vec<String> {
    let own = || sources.iter().filter(|(path, _)| path.starts_with(folder)).map(|(_, text)| text);
    let find = |kind: &str| {
        own().flat_map(|text| items(text, &format!("{kind} {name}"))).collect::<Vec<_>>()
    };
    let mut lines = match ["pub struct", "pub enum", "pub type"].map(find).concat()[..] {
        [item] => definition(item),
        [] if name.ends_with("Id") => vec![format!("pub struct {name}")],
        ref found => panic!("{name} has {} definitions in {folder}", found.len()),
    };
    lines.extend(find("impl").into_iter().flat_map(signatures));
    lines
}

#[test]
fn the_documented_interface_is_listed_and_complete() {
    let (src, mut sources) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), Sources::new());
    for (layer, member) in [("clients", "client"), ("pure", "domain")] {
        read_sources(&src.join(layer).join(member), member, &mut sources);
    }
    let exports = exports();
    let described =
        exports.iter().map(|(name, folder)| describe(&sources, folder, name).join("\n") + "\n");
    let list = described.collect::<Vec<_>>().join("\n");
    expect_test::expect_file!["library.txt"].assert_eq(&list);

    let is_ours = |name: &&str| {
        let starts = ["struct", "enum", "type"].map(|kind| format!("pub {kind} {name}"));
        sources.values().any(|text| starts.iter().any(|start| !items(text, start).is_empty()))
    };
    // The first word of a line is `pub`, or the name of a variant.
    let named: BTreeSet<_> = list.lines().flat_map(|line| words(line).skip(1)).collect();
    let is_missing =
        |name: &&str| name.starts_with(char::is_uppercase) && !exports.contains_key(name);
    let missing: Vec<_> = named.into_iter().filter(is_missing).filter(is_ours).collect();
    assert!(missing.is_empty(), "the interface names {missing:?}: export them in src/lib.rs");
}
