#!/bin/sh
# Generates src/clients/c/containerv.h from src/clients/c. Run this after every change of a function or type there.
set -eu
cd "$(dirname "$0")/.."
UPDATE_EXPECT=1 cargo test --test it header::
