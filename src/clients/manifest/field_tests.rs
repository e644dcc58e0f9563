//! Verifies that every field of a stack file is honoured, named as without effect, or refused.
//!
//! The samples in `tests/manifests` are converted again and again, each time with one field removed, changed or added. A
//! field has an effect if that changes the stack, the warnings or the errors. Only the fields in the table of
//! [`super::unconverted`] are exempt.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::Location;
use std::path::{Path, PathBuf};

use super::diagnostics::SourcePosition;
use super::tree::{MappingEntry, YamlNode, YamlValue};
use super::{ClientEnvironment, Diagnostics, Project, Stack, StackLoadOptions, load};

/// The keys of mappings whose own keys are chosen by users.
const FREE_FORM_KEYS: [&str; 3] = ["annotations", "labels", "matchLabels"];

/// A record, for tests, of which source lines of the conversion code looked up which stack file fields during one
/// conversion.
#[derive(Debug, Default)]
pub(super) struct FieldReads {
    /// For each source line of the conversion code and each key that it looked up, the positions of the stack file fields
    /// that it found.
    reads: BTreeMap<(&'static Location<'static>, &'static str), BTreeSet<SourcePosition>>,
    /// The positions of the stack file fields that were accepted because they are listed as valid but not converted.
    unconverted: BTreeSet<SourcePosition>,
}

impl FieldReads {
    /// Records that the calling source line looked up a key in a stack file, and the mapping entry that it found.
    #[track_caller]
    pub(super) fn record(&mut self, key: &'static str, found: Option<&MappingEntry>) {
        self.reads.entry((Location::caller(), key)).or_default().extend(found.map(|it| it.key));
    }

    /// Records a stack file field that was accepted because it is listed as valid but not converted.
    pub(super) fn record_unconverted(&mut self, entry: &MappingEntry) {
        self.unconverted.insert(entry.key);
    }
}

/// Calls a function with a client environment that reads from the directory of the sample stack files for tests.
fn with_samples<T>(run: impl FnOnce(&ClientEnvironment<'_>) -> T) -> T {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/manifests");
    let read = |path: &Path, _: usize| std::fs::read(dir.join(path));
    let variable = |name: &str| (name == "TOKEN").then(|| "secret".to_owned());
    run(&ClientEnvironment { read: &read, variable: &variable, dir: &dir })
}

/// Loads all samples in a directory below `tests/manifests`.
pub(super) fn samples(directory: &str) -> Vec<(PathBuf, Project)> {
    with_samples(|outside| {
        let entries = std::fs::read_dir(outside.dir.join(directory)).unwrap();
        let names: BTreeSet<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        let paths = names.into_iter().map(|name| Path::new(directory).join(name));
        let load_sample = |path: PathBuf| {
            let log = Diagnostics::default();
            let request = StackLoadOptions { files: vec![path.clone()], ..Default::default() };
            let project = load(&request, outside, &log);
            assert_eq!(log.finish().unwrap(), [""; 0], "{}", path.display());
            (path, project)
        };
        paths.map(load_sample).collect()
    })
}

pub(super) fn convert(project: &Project) -> (Stack, Diagnostics) {
    let log = Diagnostics::default();
    (with_samples(|outside| project.stack("t", outside, &log)), log)
}

/// The user-visible result of converting a stack file: the stack, and the errors and warnings.
#[derive(PartialEq)]
struct ConversionOutcome {
    stack: String,
    errors: Vec<String>,
    notes: Vec<String>,
}

impl ConversionOutcome {
    fn new(stack: &Stack, log: &Diagnostics) -> Self {
        let [errors, notes] = log.texts();
        Self { stack: format!("{stack:?}"), errors, notes }
    }

    fn has_errors_beyond(&self, other: &Self) -> bool {
        self.errors.iter().any(|error| !other.errors.contains(error))
    }

    fn messages(&self) -> impl Iterator<Item = &String> {
        self.errors.iter().chain(&self.notes)
    }
}

/// Assertions that a stack file field affects the conversion, each mapped to whether some sample stack file has proven
/// it.
type Claims = BTreeMap<String, bool>;

/// A mutation test of one sample stack file: it changes each field in turn and checks that the conversion result changes.
struct SampleMutator<'a> {
    project: &'a Project,
    original: ConversionOutcome,
    /// For each field of the sample stack file, the assertions that mutating the field can prove. Each assertion says
    /// that a key read by a given line of the conversion code has an effect.
    readers: BTreeMap<SourcePosition, Vec<String>>,
    unconverted: BTreeSet<SourcePosition>,
    claims: &'a mut Claims,
}

impl<'a> SampleMutator<'a> {
    fn run(project: &'a Project, claims: &'a mut Claims) {
        let (stack, log) = convert(project);
        let FieldReads { reads, unconverted } = log.field_reads.take();
        let mut readers: BTreeMap<SourcePosition, Vec<String>> = BTreeMap::new();
        for ((line, key), positions) in reads {
            let claim = format!("{line} reads `{key}`");
            claims.entry(claim.clone()).or_default();
            for position in positions {
                readers.entry(position).or_default().push(claim.clone());
            }
        }
        let original = ConversionOutcome::new(&stack, &log);
        let mut mutator = Self { project, original, readers, unconverted, claims };
        match project {
            Project::Compose(root, _) => mutator.visit(root, &[0], "Compose"),
            Project::Kubernetes(documents) => {
                for (index, document) in documents.iter().enumerate() {
                    let kind = document.get("kind").and_then(YamlNode::text).unwrap();
                    mutator.visit(document, &[index], kind);
                }
            }
        }
    }

    /// Converts the sample stack file with one YAML node changed. `address` locates the node: the index of the document,
    /// followed by the child index at each level.
    fn outcome(&self, address: &[usize], change: impl FnOnce(&mut YamlValue)) -> ConversionOutcome {
        let mut documents = match self.project {
            Project::Compose(root, _) => vec![root.clone()],
            Project::Kubernetes(documents) => documents.clone(),
        };
        let mut node = &mut documents[address[0]];
        for index in &address[1..] {
            node = match &mut node.value {
                YamlValue::List(items) => &mut items[*index],
                YamlValue::Map(map) => &mut map.values_mut().nth(*index).unwrap().node,
                YamlValue::Null | YamlValue::Text { .. } => panic!("a scalar has no children"),
            };
        }
        change(&mut node.value);
        let (stack, log) = convert(&match self.project {
            Project::Compose(_, variables) => {
                Project::Compose(documents.remove(0), variables.clone())
            }
            Project::Kubernetes(_) => Project::Kubernetes(documents),
        });
        ConversionOutcome::new(&stack, &log)
    }

    /// Registers assertions that a stack file field has an effect, and runs the given experiment to prove them, unless
    /// they are all proven already.
    fn prove(&mut self, claims: &[String], experiment: impl FnOnce(&Self) -> bool) {
        if claims.iter().all(|claim| self.claims.get(claim) == Some(&true)) {
            return;
        }
        let is_proven = experiment(self);
        for claim in claims {
            *self.claims.entry(claim.clone()).or_default() |= is_proven;
        }
    }

    /// Runs the mutation test on a YAML node of the sample stack file and on all nodes below it. `path` has the keys that
    /// lead to the node.
    fn visit(&mut self, node: &YamlNode, address: &[usize], path: &str) {
        let child = |index| [address, &[index]].concat();
        if let YamlValue::List(items) = &node.value {
            for (index, item) in items.iter().enumerate() {
                self.visit(item, &child(index), path);
            }
        }
        let Some(map) = node.map() else { return };
        if !FREE_FORM_KEYS.iter().any(|key| path.ends_with(key)) {
            let claim = format!("an unknown key in {path}");
            self.prove(&[claim], |it| it.outcome(address, add_unknown_key) != it.original);
        }
        for (index, (key, entry)) in map.iter().enumerate() {
            if self.unconverted.contains(&entry.key) {
                continue;
            }
            let path = format!("{path}.{key}");
            let claims = self.readers.get(&entry.key).cloned();
            let claims = claims.unwrap_or_else(|| vec![format!("the field {path}")]);
            self.prove(&claims, |it| it.has_effect(address, key, &child(index), &entry.node));
            if entry.node.text().is_none() && !self.is_named_as_a_whole(address, key) {
                self.visit(&entry.node, &child(index), &path);
            }
        }
    }

    fn outcome_without(&self, parent: &[usize], key: &str) -> ConversionOutcome {
        self.outcome(parent, |value| {
            if let YamlValue::Map(map) = value {
                map.remove(key);
            }
        })
    }

    /// Whether a stack file field affects the result of the conversion. A field that is only required to be present, or
    /// only validated, has no effect.
    fn has_effect(&self, parent: &[usize], key: &str, address: &[usize], node: &YamlNode) -> bool {
        let removed = self.outcome_without(parent, key);
        let removal_matters = removed != self.original;
        if node.text().is_none() || removal_matters && !removed.has_errors_beyond(&self.original) {
            return removal_matters;
        }
        let changed = self.outcome(address, change_scalar);
        changed != self.original && (removal_matters || !changed.has_errors_beyond(&self.original))
    }

    /// Whether the only effect of a list or mapping in a stack file is a diagnostic that mentions it. Such a diagnostic
    /// covers all fields within it.
    fn is_named_as_a_whole(&self, parent: &[usize], key: &str) -> bool {
        let names_key = |text: &&String| text.contains(key) && !text.contains(&format!("{key}."));
        let naming: Vec<&String> = self.original.messages().filter(names_key).collect();
        if naming.is_empty() {
            return false;
        }
        let removed = self.outcome_without(parent, key);
        let is_gone = |text: &&String| removed.messages().all(|other| other != *text);
        removed.stack == self.original.stack && naming.iter().any(is_gone)
    }
}

fn add_unknown_key(value: &mut YamlValue) {
    let YamlValue::Map(map) = value else { return };
    let text = YamlValue::Text { text: "1".to_owned(), plain: true };
    let node = YamlNode::at(SourcePosition::default(), text);
    map.insert("unheard".to_owned(), MappingEntry { node, ..MappingEntry::default() });
}

/// Changes a scalar to another of the same type.
fn change_scalar(value: &mut YamlValue) {
    let YamlValue::Text { text, .. } = value else { return };
    *text = match (text.parse::<bool>(), text.parse::<i64>()) {
        (Ok(flag), _) => (!flag).to_string(),
        (_, Ok(number)) => (number + 1).to_string(),
        _ => format!("{text}x"),
    };
}

fn assert_all_fields_have_an_effect(format: &str) {
    let mut claims = Claims::new();
    for (path, project) in samples(format) {
        let is_meant_to_fail = path.to_str().unwrap().contains("refused");
        let result = convert(&project).1.finish();
        assert_eq!(result.is_err(), is_meant_to_fail, "{}: {result:?}", path.display());
        SampleMutator::run(&project, &mut claims);
    }
    assert!(claims.keys().any(|claim| claim.ends_with("reads `image`")), "nothing is recorded");
    let unproven = claims.iter().filter(|(_, is_proven)| !**is_proven);
    let unproven: Vec<&str> = unproven.map(|(claim, _)| claim.as_str()).collect();
    assert!(
        unproven.is_empty(),
        "no sample in tests/manifests/{format} shows an effect of the following. Set the field in a \
         sample, convert it, or declare it in `manifest::unconverted`:\n{}",
        unproven.join("\n")
    );
}

#[test]
fn every_compose_field_is_honoured_named_or_refused() {
    assert_all_fields_have_an_effect("compose");
}

#[test]
fn every_kubernetes_field_is_honoured_named_or_refused() {
    assert_all_fields_have_an_effect("kubernetes");
}

fn strict_error(project: &Project) -> Option<String> {
    let (stack, log) = convert(project);
    project.report_settings_without_effect(&stack, &log);
    log.finish().and_then(|_| log.deny_warnings()).err().map(|error| error.to_string())
}

#[test]
fn strict_mode_accepts_default_and_empty_values() {
    for (path, project) in samples("defaults") {
        if let Some(error) = strict_error(&project) {
            panic!("{}: {error}", path.display());
        }
    }
}

/// Tests that `--strict` rejects settings that have no effect. Each sample stack file begins with comment lines `# TEXT`,
/// and the error must contain each `TEXT`.
#[test]
fn strict_mode_refuses_what_has_no_effect() {
    for (path, project) in samples("strict") {
        let text =
            with_samples(|outside| std::fs::read_to_string(outside.dir.join(&path)).unwrap());
        let expected: Vec<&str> = text.lines().map_while(|line| line.strip_prefix("# ")).collect();
        let error = strict_error(&project).unwrap_or_default();
        let is_complete = !expected.is_empty() && expected.iter().all(|it| error.contains(it));
        assert!(is_complete, "{}: {error}", path.display());
    }
}
