//! What the argument parser needs beside the commands: syntax, errors, suggestions, completion and man pages.

pub(crate) mod command_groups;
pub(crate) mod complete;
pub(crate) mod describe;
pub(crate) mod flag_syntax;
pub(crate) mod tips;
pub(crate) mod usage_error;
