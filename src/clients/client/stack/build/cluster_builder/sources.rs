//! The files of a build context that a Dockerfile's `COPY` and `ADD` instructions can read. No other file affects the image.
//!
//! Every doubt selects more files, because a file that is wrongly left out would keep an outdated image running.
//!
//! With BuildKit, a change of any file of the context causes a build.

/// The characters that begin or end a wildcard in a source.
const WILDCARDS: [char; 4] = ['*', '?', '[', ']'];

/// The sources of a Dockerfile's instructions, each as the components of its path.
#[derive(Debug)]
pub(super) struct CopiedPaths(Vec<Vec<String>>);

impl CopiedPaths {
    /// Selects the whole context.
    pub(super) fn everything() -> Self {
        Self(vec![Vec::new()])
    }

    /// Finds the sources in the instructions of a Dockerfile.
    pub(super) fn of<'a>(instructions: impl Iterator<Item = &'a str>) -> Self {
        let sources: Option<Vec<_>> = instructions.map(sources_of).collect();
        let components = |source: String| {
            let parts = source.split('/').filter(|it| !matches!(*it, "" | "."));
            parts.map(str::to_owned).collect()
        };
        sources.map_or_else(Self::everything, |it| {
            Self(it.into_iter().flatten().map(components).collect())
        })
    }

    /// Whether a path, relative to the context, is a source or is below one.
    pub(super) fn contains(&self, path: &str) -> bool {
        self.overlapping(path).any(|source| source.len() <= path.split('/').count())
    }

    /// Whether a path is a source or is above one.
    pub(super) fn passes_through(&self, path: &str) -> bool {
        self.overlapping(path).any(|source| source.len() >= path.split('/').count())
    }

    fn overlapping(&self, path: &str) -> impl Iterator<Item = &Vec<String>> {
        self.0.iter().filter(move |source| {
            source.iter().zip(path.split('/')).all(|(pattern, name)| may_match(pattern, name))
        })
    }
}

/// Compares a name with a component of a source. Everything from its first to its last wildcard counts as `*`.
fn may_match(pattern: &str, name: &str) -> bool {
    match (pattern.split_once(WILDCARDS), pattern.rsplit_once(WILDCARDS)) {
        (Some((start, _)), Some((_, end))) => name.starts_with(start) && name.ends_with(end),
        _ => pattern == name,
    }
}

/// Returns the paths in the context that an instruction reads; `None` if only the engine can tell.
fn sources_of(instruction: &str) -> Option<Vec<String>> {
    let is_literal =
        |word: &str| !word.contains(['$', '"', '\'', '\\', '\u{b}']) && !word.contains("..");
    let mut words =
        instruction.split_whitespace().skip_while(|it| it.eq_ignore_ascii_case("onbuild"));
    let keyword = words.next().unwrap_or_default();
    if !["copy", "add"].iter().any(|it| keyword.eq_ignore_ascii_case(it)) {
        return Some(Vec::new());
    }
    let mut arguments = instruction.split_once(keyword)?.1.trim();
    while arguments.starts_with("--") {
        let (flag, rest) = arguments.split_once(char::is_whitespace)?;
        if flag.contains(['"', '\'', '\\']) {
            return None;
        }
        if flag.strip_prefix("--from=").is_some_and(|stage| !stage.is_empty() && is_literal(stage))
        {
            return Some(Vec::new());
        }
        arguments = rest.trim_start();
    }
    let mut paths: Vec<String> = serde_json::from_str(arguments)
        .unwrap_or_else(|_| arguments.split_ascii_whitespace().map(str::to_owned).collect());
    // The last path is the destination.
    paths.pop();
    paths.iter().all(|it| is_literal(it)).then_some(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_selected_if_an_instruction_may_copy_it() {
        let files = ["README.md", "a b", "go.mod", "src/main.go", "src2/x"];
        let all = files.join(",");
        for (instruction, expected) in [
            ("RUN cat README.md", ""),
            ("COPY --from=build . /", ""),
            ("copy --chown=$USER ./src/ go.mod $HOME/", "go.mod,src/main.go"),
            (r#"ADD ["a b", "/README.md"]"#, "a b"),
            ("COPY /*.mod */m[a-z]in.?o /", "go.mod,src/main.go"),
            ("COPY . /", &all),
            ("COPY $DIRECTORY /", &all),
            ("COPY src/../go.mod /", &all),
            ("COPY \"go.mod\" /", &all),
        ] {
            let copied = CopiedPaths::of([instruction].into_iter());
            let selected: Vec<_> = files.into_iter().filter(|it| copied.contains(it)).collect();
            assert_eq!(selected.join(","), expected, "{instruction}");
        }
    }
}
