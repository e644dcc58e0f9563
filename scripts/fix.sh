#!/bin/sh
# Rewrites everything that can be generated: formatting and generated code.
set -eu
cd "$(dirname "$0")/.."
cargo fmt --all
# The other files are generated from code that includes this one.
UPDATE_EXPECT=1 cargo test --test it proto::
UPDATE_EXPECT=1 cargo test -p swarm-ui --lib declarations_are_fresh
UPDATE_EXPECT=1 cargo test --test it -- header:: command_reference_is_current
