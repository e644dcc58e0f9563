//! Generates shell completion scripts and man pages.
//!
//! Both are generated from the definition of the commands. The caller provides the definition of the daemon's options.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{CommandFactory as _, Subcommand};

use crate::Cli;

/// The commands that generate completion scripts and man pages from the command definitions.
#[derive(Debug, Subcommand)]
pub enum CompletionOrManPagesCommand {
    /// Generate a shell completion script
    #[command(after_help = "Examples:
  swarm completion bash > /usr/share/bash-completion/completions/swarm
  swarm completion zsh > /usr/share/zsh/vendor-completions/_swarm
  swarm completion fish > /usr/share/fish/vendor_completions.d/swarm.fish")]
    Completion {
        /// Shell: bash, zsh or fish
        shell: clap_complete::Shell,
    },
    /// Generate a man page for each command
    #[command(hide = true, after_help = "Examples:\n  swarm man-pages /usr/local/share/man/man1")]
    ManPages {
        /// Existing directory to write the pages to
        directory: PathBuf,
    },
}

impl CompletionOrManPagesCommand {
    /// Runs `swarm completion` or `swarm man-pages` and returns the text to print: the completion script, or the location
    /// of the man pages. `daemon` is the clap definition of `swarm daemon`, or `None` in a build without the daemon.
    pub fn text(self, daemon: Option<clap::Command>) -> anyhow::Result<String> {
        let mut program = Cli::command().mut_subcommand("daemon", |own| daemon.unwrap_or(own));
        match self {
            Self::Completion { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut program, "swarm", &mut script);
                let script = String::from_utf8(script)?;
                Ok(with_name_completion(shell, &script).trim_end().to_owned())
            }
            Self::ManPages { directory } => {
                let path = directory.display();
                clap_mangen::generate_to(program, &directory)
                    .with_context(|| format!("cannot write to {path}"))?;
                Ok(format!("Wrote the man pages to {path}"))
            }
        }
    }
}

/// Extends a completion script so that it also completes object names by running `swarm complete`.
fn with_name_completion(shell: clap_complete::Shell, script: &str) -> String {
    match shell {
        clap_complete::Shell::Bash => {
            // The script's last lines register the completion function.
            let script = script.replace("complete -F _swarm ", "complete -F _swarm_with_names ");
            format!("{script}{BASH}")
        }
        clap_complete::Shell::Zsh => {
            let begin = "_swarm() {\n";
            let words =
                format!("{ZSH}{begin}    local -a swarm_words=(\"${{(@)words[1,CURRENT]}}\")\n");
            script.replace(":_default'", ":_swarm_names'").replacen(begin, &words, 1)
        }
        clap_complete::Shell::Fish => format!("{script}{FISH}"),
        _ => script.to_owned(),
    }
}

const BASH: &str = r#"
_swarm_with_names() {
    _swarm "$@"
    [[ $2 != -* ]] || return 0
    local names
    names=$("$1" complete -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null </dev/null)
    [[ -z $names ]] || COMPREPLY=($(compgen -W "$names" -- "$2"))
}
"#;

const ZSH: &str = r#"_swarm_names() {
    local -a names
    names=(${(f)"$($swarm_words[1] complete -- "${(@)swarm_words[2,-1]}" 2>/dev/null </dev/null)"})
    if (( $#names )); then compadd -a names; else _default "$@"; fi
}

"#;

const FISH: &str = r#"
function __fish_swarm_names
    set -l words (commandline -opc) (commandline -ct)
    $words[1] complete -- $words[2..-1] 2>/dev/null </dev/null
end
complete -c swarm -n "test (count (__fish_swarm_names)) -gt 0" -f -a "(__fish_swarm_names)"
"#;
