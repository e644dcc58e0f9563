#!/bin/sh
# Generates src/base/wire/gen from proto/. Run this after every change of proto/.
set -eu
cd "$(dirname "$0")/.."
UPDATE_EXPECT=1 cargo test --test it proto::
