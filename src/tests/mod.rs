//! Tests across all folders: fuzzing of input from outside, and a model-based operator. Production code never uses this module.

mod fuzz;
mod operator;
