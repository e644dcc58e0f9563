//! Refuses Dockerfiles that make the engine download a URL, which it does from the network of its host.
//!
//! With the classic builder, that includes `ADD` with a variable. Base images with `ONBUILD` are refused too.

/// Splits a Dockerfile into its instructions, and checks that no `ADD` can have a URL as its source.
pub(super) fn instructions(dockerfile: &str) -> Result<Vec<String>, String> {
    let lines = dockerfile.trim_start_matches('\u{feff}').split('\n');
    // The engine ignores only these characters after the backslash that continues a line.
    let lines =
        lines.map(|line| line.trim_end_matches('\r').trim_end_matches([' ', '\t'])).zip(1..);
    let (comments, lines): (Vec<_>, Vec<(&str, u32)>) = lines
        .filter(|it| !it.0.trim().is_empty())
        .partition(|it| it.0.trim_start().starts_with('#'));
    let is_escape_directive =
        |line: &str| line.trim_end().ends_with('`') && line.to_lowercase().contains("escape");
    if comments.iter().any(|(line, _)| is_escape_directive(line)) {
        return Err(
            "builds in the cluster do not support the Dockerfile directive `escape`".to_owned()
        );
    }
    let (mut all, mut instruction) = (Vec::new(), String::new());
    for (line, number) in lines {
        instruction += line.strip_suffix('\\').unwrap_or(line);
        // Engines differ in whether a line that ends with two backslashes is continued.
        if line.ends_with("\\\\") {
            return Err(format!(
                "line {number} of the Dockerfile must not end with two backslashes"
            ));
        }
        if !line.ends_with('\\') {
            check_instruction(&instruction, number)?;
            all.push(std::mem::take(&mut instruction));
        }
    }
    check_instruction(&instruction, u32::try_from(dockerfile.lines().count()).unwrap_or_default())?;
    all.push(instruction);
    Ok(all)
}

fn check_instruction(instruction: &str, line: u32) -> Result<(), String> {
    let mut words =
        instruction.split_whitespace().skip_while(|it| it.eq_ignore_ascii_case("onbuild"));
    if !words.next().is_some_and(|it| it.eq_ignore_ascii_case("add")) {
        return Ok(());
    }
    let is_flag = |word: &&str| word.starts_with("--") && !word.contains(['/', '"', '\'', '\\']);
    // A URL needs a colon, which a variable or an escape sequence could also supply.
    if words.skip_while(is_flag).any(|word| word.contains([':', '$', '\\'])) {
        return Err(format!(
            "line {line} of the Dockerfile: builds in the cluster do not support ADD with a URL or a variable: use COPY, or download in a RUN instruction"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn add_is_refused_wherever_its_source_may_be_a_url() {
        let plain = "FROM a:1\nADD --chown=1:1 root.tar /\nRUN apk \\\n  add curl=$V\nCOPY $A /";
        assert_eq!(instructions(plain).unwrap()[2], "RUN apk   add curl=$V");
        for text in [
            "ADD http://a.test/ /x",
            "\u{feff}add $URL /x",
            "AD\\\r\n# comment\n\nD http://a.test/ /x \\",
            "ADD [\"http\\u003a//a.test/\", \"/x\"]",
            "ONBUILD ADD http://a.test/ /x",
            "RUN a \\\\\nADD http://a.test/ /x",
            "# escape=`\nAD`\nD http://a.test/ /x",
        ] {
            assert!(instructions(text).is_err(), "{text}");
        }
    }
}
