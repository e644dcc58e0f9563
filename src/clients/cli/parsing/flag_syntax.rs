//! Adapts the argument parser to the flag syntax of Docker's client.

use clap::ArgAction;

/// Makes commands accept two kinds of arguments that Docker's client accepts and plain `clap` does not. Boolean flags may
/// have a value, as in `--force=false`. Option values may be negative numbers, so that the option's own value parser
/// reports the error.
pub(crate) fn with_docker_flag_syntax(command: clap::Command) -> clap::Command {
    const NUMBERS: [&str; 5] = ["BYTES", "COUNT", "CPUS", "DURATION", "SHARE"];
    let wants_number = |arg: &clap::Arg| {
        let names = arg.get_value_names().unwrap_or_default();
        arg.get_long().is_some() && names.iter().any(|name| NUMBERS.contains(&name.as_str()))
    };
    let tolerant_arg = |arg: clap::Arg| {
        if matches!(arg.get_action(), ArgAction::SetTrue) {
            arg.num_args(0..=1).require_equals(true).value_name("BOOL")
        } else if wants_number(&arg) {
            arg.allow_hyphen_values(true)
        } else {
            arg
        }
    };
    command.mut_args(tolerant_arg).mut_subcommands(with_docker_flag_syntax)
}
