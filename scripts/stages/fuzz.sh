#!/bin/bash
# Feeds every parser of external input with mutations of its corpus (tests/fuzz/corpus/TARGET). An input that causes a panic,
# takes too long or needs too much memory is added to the corpus, and the run ends with the input's name.
#
#   scripts/stages/fuzz.sh                          every target, 30 seconds each
#   scripts/stages/fuzz.sh --target T               only this target
#   scripts/stages/fuzz.sh --seconds N              N seconds for each target; 0 only replays the corpora
#   scripts/stages/fuzz.sh --seed S                 the mutations of seed S (default: a random seed)
#   scripts/stages/fuzz.sh --list                   lists the targets
set -euo pipefail
cd "$(dirname "$0")/../.."
usage() { sed -n '5,9s/^# \{0,1\}//p' "$0" >&2; exit 2; }
targets() { sed -n '/^targets!\[/,/^\];/s/^    \([a-z_]*\),$/\1/p' tests/fuzz/main.rs; }
export FUZZ_SECONDS=30 FUZZ_SEED=$RANDOM$RANDOM FUZZ_TARGET=
while [ $# -gt 0 ]; do
    case $1 in
        --list) targets; exit ;;
        --target) FUZZ_TARGET=${2:?} ;;
        --seconds) FUZZ_SECONDS=${2:?} ;;
        --seed) FUZZ_SEED=${2:?} ;;
        *) usage ;;
    esac
    shift 2
done
if [ -n "$FUZZ_TARGET" ] && ! grep --quiet --line-regexp "$FUZZ_TARGET" <<<"$(targets)"; then
    echo "unknown target $FUZZ_TARGET: list the targets with ./scripts/stages/fuzz.sh --list" >&2
    exit 2
fi
exec cargo test --locked --workspace --quiet --test fuzz -- --nocapture --test-threads=1
