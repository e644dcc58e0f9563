#!/bin/bash
# Lints everything that is not Rust, and installs the linters below target/tools. Changes no source files.
#
#   scripts/lint/lint.sh              all languages
#   scripts/lint/lint.sh LANGUAGE…    only these: shell (shellcheck), python (ruff, mypy), javascript (eslint, tsc)
#
# The configurations are .shellcheckrc, .ruff.toml, and eslint.config.cjs and tsconfig.json in this folder. The versions are pinned in
# scripts/tool.sh, requirements.txt and scripts/npm/package-lock.json. To upgrade a linter for JavaScript, edit scripts/npm/package.json
# and run `npm install --package-lock-only` there. If apt lacks the pinned shellcheck, the distribution's version is used.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib/common.sh

# Prints the source files that have one of the extensions, or whose shebang line names one of the interpreters.
source_files() { # extensions interpreters, both as regular expressions
    local file first_line extension="\.($1)\$" shebang="^#!.*[/ ]($2)( |\$)"
    while IFS= read -r file; do
        first_line=
        [[ $file == *.rs ]] || IFS= read -r -n 100 first_line <"$file" || true
        if [[ $file =~ $extension || $first_line =~ $shebang ]]; then echo "$file"; fi
    done < <(find .ci docs/examples scripts src tests \( -path tests/fuzz/corpus -o -path src/pure/ui/vendor -o -name node_modules \) -prune -o -type f -print | sort)
}

lint_shell() {
    local files shellcheck
    mapfile -t files < <(source_files sh 'sh|bash')
    shellcheck=$(./scripts/tool.sh shellcheck)
    check shellcheck "$shellcheck" "${files[@]}"
}

lint_python() {
    local files ruff mypy
    install_pip
    mapfile -t files < <(source_files py python3)
    ruff=$(./scripts/tool.sh ruff)
    mypy=$(./scripts/tool.sh mypy)
    check ruff "$ruff" check --quiet --no-cache "${files[@]}"
    local options=(--strict --no-error-summary --python-version 3.11 --cache-dir "${CARGO_TARGET_DIR:-target}/mypy") own examples
    mapfile -t own < <(printf '%s\n' "${files[@]}" | grep -v ^docs/)
    mapfile -t examples < <(printf '%s\n' "${files[@]}" | grep ^docs/)
    check mypy "$mypy" "${options[@]}" "${own[@]}"
    # The packages that the examples import are installed only in their images.
    check "mypy, examples" "$mypy" "${options[@]}" --no-site-packages --ignore-missing-imports --allow-untyped-decorators "${examples[@]}"
    check chart ./scripts/bench/chart.py --check
}

lint_javascript() {
    local files modules
    install_npm
    mapfile -t files < <(source_files 'js|mjs|cjs' node)
    modules=$(./scripts/tool.sh node-modules)
    NODE_PATH=$modules check eslint "$modules/.bin/eslint" --config scripts/lint/eslint.config.cjs --max-warnings 0 "${files[@]}"
    # Only a configuration file can say where the packages are.
    echo '{"extends": "'"$PWD"'/scripts/lint/tsconfig.json", "compilerOptions": {"paths": {"*": ["./node_modules/*"]}}}' \
        >"$modules/../tsconfig.json"
    check tsc "$modules/.bin/tsc" --project "$modules/../tsconfig.json"
    check "advice in the dashboard" node --test --test-reporter=dot tests/dashboard/flag-advice.test.mjs
    check "vendored libraries" ./scripts/dashboard/vendor.sh --check
}

# Runs a linter and records its failure, so that one run reports the findings of all linters.
failed=()
check() { # name command…
    echo "-- $1"
    "${@:2}" || failed+=("$1")
}

[ $# -gt 0 ] || set -- shell python javascript
for language in "$@"; do
    case $language in
    shell) lint_shell ;;
    python) lint_python ;;
    javascript) lint_javascript ;;
    *) sed -n '2,5s/^# \{0,1\}//p' scripts/lint/lint.sh >&2; exit 2 ;;
    esac
done
[ ${#failed[@]} = 0 ] || { echo "lint: failed: ${failed[*]}" >&2; exit 1; }
