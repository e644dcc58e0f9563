#!/bin/sh
# The checks before a merge. Changes no files.
#
#   scripts/check.sh          both of the following
#   scripts/check.sh lint     formatting, the linters of all languages, architecture, dependencies
#   scripts/check.sh builds   the documentation and its examples; the library and the command line without the daemon
set -eu
cd "$(dirname "$0")/.."
# test.sh builds with the lints on. Its build is reused here: `clippy` and `doc` would check all dependencies again.
builds_with_lints() { [ "${RUSTC_WORKSPACE_WRAPPER:-}" = clippy-driver ]; }

lint() {
    echo "== format"; cargo fmt --all --check
    echo "== lints"
    if builds_with_lints; then
        cargo test --locked --quiet --workspace --no-run --all-targets
    else
        cargo clippy --locked --workspace --all-targets --quiet -- --deny warnings
    fi
    echo "== scripts and dashboard"; ./scripts/lint/lint.sh
    echo "== no test code in the program"
    features=$(cargo tree --locked --edges normal --prefix none --format '{p} {f}')
    if echo "$features" | grep '^swarm.*test-util'; then echo "enable test-util only in [dev-dependencies]" >&2; exit 1; fi
    # test.sh runs these with the unit tests.
    builds_with_lints || { echo "== architecture"; cargo test --locked --quiet --workspace --test tidy; }
    echo "== dependencies"
    if cargo deny --version >/dev/null 2>&1; then
        cargo deny --log-level error check bans licenses sources
    else
        echo "cargo-deny is not installed; scripts/test.sh installs it"
    fi
}

builds() {
    echo "== documentation"
    if builds_with_lints; then
        RUSTDOC=$PWD/scripts/lint/rustdoc.sh cargo test --locked --quiet --workspace --doc
    else
        RUSTDOCFLAGS="--deny warnings" cargo doc --locked --workspace --no-deps --quiet --document-private-items
        echo "== examples"; cargo test --locked --quiet --workspace --doc
    fi
    echo "== client without the daemon"; cargo check --locked --quiet --lib --no-default-features
    echo "== command line without the daemon"; cargo check --locked --quiet --bins --no-default-features --features cli
}

case $* in
'') lint; builds ;;
lint) lint ;;
builds) builds ;;
*) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/check.sh >&2; exit 2 ;;
esac
