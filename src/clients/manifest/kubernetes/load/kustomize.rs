//! Supports `kustomization.yaml` as a list of resources only. Patches and generators require `kubectl kustomize`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::InputFile;
use crate::diagnostics::{Diagnostics, SourcePosition};
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;
use crate::{ClientEnvironment, decode, yaml};

pub const FILE_NAMES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];
const MAX_DEPTH: usize = 16;
/// The command that is suggested for a kustomization with unsupported features.
const KUSTOMIZE_HINT: &str = "kubectl kustomize FOLDER | swarm stack deploy -c - NAME";

/// A manifest file that a kustomization lists, and the namespace that the kustomization assigns to the file's objects, if
/// any.
pub(crate) type ListedFile = (InputFile, Option<String>);

pub(crate) fn is_kustomization(path: &Path) -> bool {
    path.file_name().is_some_and(|name| FILE_NAMES.iter().any(|known| name == *known))
}

/// Returns the files that a kustomization lists, including those of nested kustomizations.
pub(crate) fn files(
    list: &Path,
    bytes: &[u8],
    depth: usize,
    outside: &ClientEnvironment<'_>,
    log: &Diagnostics,
) -> Vec<ListedFile> {
    let shown = list.display().to_string();
    let text = decode::text(bytes).unwrap_or_else(|message| {
        log.error(SourcePosition::default(), format!("{shown}: {message}"));
        String::new()
    });
    let number = log.add_file(&shown, text.clone());
    let documents = yaml::parse(&text, number, log);
    let Some(document) = documents.first() else { return Vec::new() };
    let fields = YamlMappingReader::new(document, shown, log);
    fields.report_unconverted(unconverted::KUSTOMIZATION);
    let folder = list.parent().unwrap_or_else(|| Path::new(""));
    let names = [fields.texts("resources"), fields.texts("bases")].concat();
    let namespace = fields.text("namespace");
    let mut found = Vec::new();
    for name in names {
        if name.contains("://") || name.starts_with("github.com/") {
            fields.error(
                "resources",
                format_args!(
                    "{name} is a remote resource, which is not supported; use: {KUSTOMIZE_HINT}"
                ),
            );
            continue;
        }
        let path = folder.join(&name);
        let inner: Vec<PathBuf> = FILE_NAMES.iter().map(|name| path.join(name)).collect();
        let read = |path: &PathBuf| (outside.read)(path, decode::MAX_FILE_SIZE).ok();
        match inner.iter().find_map(|path| Some((path, read(path)?))) {
            Some(_) if depth >= MAX_DEPTH => {
                fields.error("resources", "cycle: kustomizations include each other");
            }
            Some((path, bytes)) => found.extend(files(path, &bytes, depth + 1, outside, log)),
            None => match (outside.read)(&path, decode::MAX_FILE_SIZE) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    let message =
                        format!("there is no file {name}: create it, or remove it from this list");
                    fields.error("resources", message);
                }
                read => found.push(((path, read), None)),
            },
        }
    }
    for (member, position, _) in fields.unknown() {
        log.error(position, format!("{member} is not supported; use: {KUSTOMIZE_HINT}"));
    }
    if namespace.is_some() {
        found.iter_mut().for_each(|(_, of)| of.clone_from(&namespace));
    }
    found
}
