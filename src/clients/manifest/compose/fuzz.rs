//! Functions with which the fuzz tests reach the parser of stack files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::{LOADER_VARIABLES, dotenv};
use crate::{ClientEnvironment, Diagnostics, Project, StackLoadOptions, load};

/// Reads a text as a stack file and as each file that it names. A stack must stay the same after it
/// is written and read again.
pub fn stack_file(text: &str) {
    drop(dotenv::parse(text, &|_| None, BTreeMap::new()));
    let files = StackLoadOptions { files: vec!["stack.yml".into()], ..StackLoadOptions::default() };
    let read = |text: &str| {
        let file = |path: &Path, _: usize| -> io::Result<Vec<u8>> {
            let is_there = !path.ends_with(".env");
            is_there.then(|| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
        };
        let variable = |name: &str| {
            let is_set = name.len().is_multiple_of(2) && !LOADER_VARIABLES.contains(&name);
            is_set.then(|| name.to_lowercase())
        };
        let outside =
            ClientEnvironment { read: &file, variable: &variable, dir: Path::new("/app") };
        let log = Diagnostics::default();
        let project: Project = load(&files, &outside, &log);
        let stack = project.stack("t", &outside, &log);
        log.deny_warnings().ok();
        let is_sound = log.finish().is_ok();
        let specs: Vec<_> = stack.services.into_values().map(|service| service.spec).collect();
        is_sound.then(|| (specs, project.to_yaml(&outside)))
    };
    let Some((specs, written)) = read(text) else { return };
    // Files that the text names have other content on the second reading, so such stacks are not compared.
    if !["env_file", "extends", "include", "file"].iter().any(|word| written.contains(word)) {
        let again = read(&written).map(|(specs, _)| specs);
        assert_eq!(again.as_ref(), Some(&specs), "written out as:\n{written}");
    }
}
