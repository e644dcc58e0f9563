//! What the cluster stores for stacks: their history, limits, variables and git sources.

pub mod git_sources;
pub mod stack_history;
pub mod stack_limits;
pub mod stack_variables;
