//! The patterns of a `.dockerignore` file.

use swarm_domain::text::pattern::SearchPattern;

/// The maximum number of patterns, each of which is compared with every path of a build context.
const MAX_PATTERNS: usize = 1000;

/// The rules of a `.dockerignore` file. The last rule that matches a path decides.
#[derive(Debug)]
pub(super) struct DockerIgnore(Vec<IgnoreRule>);

#[derive(Debug)]
struct IgnoreRule {
    pattern: SearchPattern,
    /// Whether the line begins with `!`, so that matching paths are included again.
    is_exception: bool,
}

impl DockerIgnore {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let lines = text.lines().filter(|line| !line.starts_with('#')).map(str::trim);
        let lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
        if lines.len() > MAX_PATTERNS {
            return Err(format!(".dockerignore exceeds the limit of {MAX_PATTERNS} patterns"));
        }
        let rule = |line: &str| {
            let exception = line.strip_prefix('!');
            let pattern = expression(exception.unwrap_or(line).trim()).parse();
            let pattern =
                pattern.map_err(|_| format!("the pattern {line:?} in .dockerignore is invalid"))?;
            Ok(IgnoreRule { pattern, is_exception: exception.is_some() })
        };
        lines.into_iter().map(rule).collect::<Result<_, _>>().map(Self)
    }

    /// Whether a path, relative to the context, is left out of the context.
    pub(super) fn excludes(&self, path: &str) -> bool {
        let last = self.0.iter().rfind(|rule| rule.pattern.is_match(path.as_bytes()));
        last.is_some_and(|rule| !rule.is_exception)
    }
}

/// Returns the regular expression for the paths that match a pattern, and for everything below them.
fn expression(pattern: &str) -> String {
    let parts: Vec<_> = pattern.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let (pattern, mut expression) = (parts.join("/"), "(?s-i)^".to_owned());
    let literal = |it: char| match it {
        '\0'..='\x7f' => format!("\\x{:02x}", u32::from(it)),
        _ => it.to_string(),
    };
    let (mut characters, mut is_in_class) = (pattern.chars().peekable(), false);
    while let Some(character) = characters.next() {
        expression += &match character {
            '\\' => literal(characters.next().unwrap_or(character)),
            '^' | '-' if is_in_class => character.to_string(),
            '[' | ']' if is_in_class == (character == ']') => {
                is_in_class = !is_in_class;
                character.to_string()
            }
            _ if is_in_class => literal(character),
            '*' if characters.next_if_eq(&'*').is_none() => "[^/]*".to_owned(),
            '*' if characters.peek().is_none() => ".*".to_owned(),
            '*' => {
                characters.next_if_eq(&'/');
                "(.*/)?".to_owned()
            }
            '?' => "[^/]".to_owned(),
            _ => literal(character),
        };
    }
    expression + "(/|$)"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_matching_pattern_decides_for_a_path_and_its_content() {
        let text = "# comment\n/notes/\n!notes/keep.md\n*.log\n**/node_modules\nfile[0-9].?\n";
        let ignore = DockerIgnore::parse(text).unwrap();
        for path in ["notes", "notes/a/b", "a.log", "node_modules/a", "a/b/node_modules", "file1.c"]
        {
            assert!(ignore.excludes(path), "{path}");
        }
        for path in ["notes/keep.md", "notes2", "Notes", "a/b.log", "alog", "filex.c", "# comment"]
        {
            assert!(!ignore.excludes(path), "{path}");
        }
    }
}
