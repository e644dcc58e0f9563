//! The files of the dashboard, which are embedded in the program. `api/dashboard/files` serves them below `/ui/`.
//!
//! The crate is pure, and a test checks that its table (`files`) lists every file that a browser can load.
//!
//! The files are ES modules, whose types are in comments. `api-types.d.ts` declares the API's bodies that they import, and
//! `scripts/fix.sh` generates it from `api_types`. A new file needs a line in `files.rs`.
//!
//! | folder | content |
//! |---|---|
//! | `lib` | requests, polling (`resource`), the live state (`cluster`), addresses, permissions (`session`), formats |
//! | `components` | what pages share, such as `table`, `form`, and `action`, the dialog through which every change is made |
//! | `pages` | one folder for each subject; `sections.js` maps addresses to them |
//! | `vendor` | third-party libraries, with licences and checksums; `scripts/dashboard/vendor.sh` renews them |

#[cfg(test)]
mod declaration_tests;
mod files;

/// Returns the content of the dashboard's file with this path below `/ui/`.
pub fn file(path: &str) -> Option<&'static [u8]> {
    files::FILES.iter().find(|(name, _)| *name == path).map(|(_, content)| *content)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::files::FILES;

    /// Returns the paths of the files below a folder that a browser can load, each with the given prefix.
    fn browser_files(folder: &Path, prefix: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = format!("{prefix}{}", path.file_name().unwrap().to_str().unwrap());
            if path.is_dir() {
                found.extend(browser_files(&path, &format!("{name}/")));
            } else if [".html", ".js", ".css", ".svg"].iter().any(|end| name.ends_with(end)) {
                found.insert(name);
            }
        }
        found
    }

    #[test]
    fn table_lists_every_file_of_the_folder() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        let missing: String = browser_files(folder, "")
            .into_iter()
            .filter(|path| FILES.iter().all(|(name, _)| name != path))
            .map(|path| format!("    ({path:?}, include_bytes!({path:?})),\n"))
            .collect();
        assert!(missing.is_empty(), "add these lines to src/pure/ui/files.rs:\n{missing}");
    }
}
