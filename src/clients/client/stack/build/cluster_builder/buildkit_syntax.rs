//! Recognizes the Dockerfiles that only BuildKit builds, so that the permission is asked for before a build fails.
//!
//! This confines nothing: a Dockerfile that is not recognized fails in the classic builder.

use super::dockerfile;

/// Whether a Dockerfile has something that the classic builder lacks, or that is refused there.
pub(super) fn is_used(text: &str) -> bool {
    let Ok(instructions) = dockerfile::instructions(text) else { return true };
    let is_declared = |name: &str| text.contains(&format!("ARG {name}"));
    let begins_heredoc = |word: &str| {
        let Some((_, name)) = word.split_once("<<") else { return false };
        let name = name.trim_start_matches('-').trim_matches(['"', '\'']);
        !name.is_empty() && text.lines().any(|line| line.trim() == name)
    };
    instructions.iter().any(|instruction| {
        let mut words = instruction.split_whitespace();
        let keyword = words.next().unwrap_or_default().to_ascii_lowercase();
        let mut flags = words.clone().take_while(|it| it.starts_with("--"));
        match keyword.as_str() {
            "run" | "copy" | "add" => {
                flags.any(|it| !it.starts_with("--from=") && !it.starts_with("--chown="))
                    || words.any(begins_heredoc)
            }
            "from" => flags.any(|flag| {
                ["BUILDPLATFORM", "TARGETPLATFORM"]
                    .iter()
                    .any(|it| flag.contains(it) && !flag.contains(":-") && !is_declared(it))
            }),
            _ => false,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dockerfiles_that_the_classic_builder_cannot_build_need_buildkit() {
        for text in [
            "run \\\n  --mount=type=cache,target=/c make",
            "RUN <<EOF\nmake\nEOF",
            "COPY <<-'END' /a\r\n\tb\r\n\tEND\r\n",
            "COPY --from=a --chmod=755 a /",
            "FROM --platform=$BUILDPLATFORM a",
            "ADD https://a.test/a /",
        ] {
            assert!(is_used(text), "{text}");
        }
        for text in [
            "# syntax=docker/dockerfile:1\nFROM --platform=linux/amd64 a",
            "RUN echo $((1<<2)) << a --mount\n\n# RUN --mount",
            "COPY --from=a --chown=1 a /",
            "ARG BUILDPLATFORM=linux/amd64\nFROM --platform=$BUILDPLATFORM a",
        ] {
            assert!(!is_used(text), "{text}");
        }
    }
}
