#!/bin/bash
# Runs the project's tests, and installs the tools that they need. Run as root.
#
#   scripts/test.sh              the tests of continuous integration: about 42 minutes on two cores, first build included
#   scripts/test.sh full         all tests, however long they take: all seeds, power cuts, chaos, the previous release, compose,
#                                end-to-end tests on the latest Docker Engine
#   scripts/test.sh STAGE…       only these: gate, unit, sim, engine, e2e, quickstart, power, chaos, mixed, compose,
#                                libraries, clients, migration, today; and release, which `full` leaves out: it builds the files of
#                                a Linux release, and runs the end-to-end tests on them
#
# A stage fails if it leaves a process, network namespace, mount or frozen cgroup behind. These are removed, also after Ctrl-C
# or a timeout. MAX_MINUTES replaces the time limit of each stage.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib.sh

# Every cargo command here has --workspace: a selection of fewer members enables fewer features, and builds most of them again.
gate() { install_cargo_tool deny; ./scripts/check.sh; }
# What the end-to-end tests need is built first, so that they start while cargo builds the rest.
programs() {
    cargo test --locked --workspace --no-run --test e2e
    install_cargo_tool nextest || return 0
    cargo metadata --locked --format-version 1 >"$built/cargo.json"
    list e2e --test e2e
}
build() {
    cargo test --locked --workspace --no-run "${UNIT_TESTS[@]}" --test sim
    [ ! -s "$built/e2e.json" ] || list unit "${UNIT_TESTS[@]}"
}
# With a list of its binaries, a stage needs no lock of cargo's, so that it runs while cargo builds something else.
list() { # stage, arguments that choose tests
    local stage=$1; shift
    cargo nextest list --locked --workspace "$@" --list-type binaries-only --message-format json >"$built/list"
    mv "$built/list" "$built/$stage.json"
}
listed() { # stage
    [ ! -s "${built:-}/$1.json" ] || echo --cargo-metadata "$built/cargo.json" --binaries-metadata "$built/$1.json"
}
# shellcheck disable=SC2046 # Each word of the list is an argument.
unit() { unit_tests $(listed unit); }
sim() {
    # The test itself tries a few seeds. The time to find an injected bug depends on chance, so that only the full run does it.
    if [ -n "${SWARM_TEST_QUICK:-}" ]; then
        set -- --skip injected_bugs::
    else
        ./scripts/sim.sh --seeds 100
        ./scripts/sim.sh --profile cluster --seeds 30
        ./scripts/sim.sh --profile silence
        set -- --skip for_any_seed
    fi
    cargo test --locked --workspace --quiet --test sim -- --skip a_big_cluster --nocapture "$@"
}
engine() { with_engine cargo test --locked --workspace --quiet --test it -- --test-threads=1 engine:: agent::; }
e2e() {
    install_browser
    # Scheduled backups and the tests in modules named `full` take minutes: the full run waits for them, on the latest engine.
    local later='chaos|mixed|libraries|soak|migration::full'
    [ -n "${SWARM_TEST_RELEASE:-}" ] || later="$later|release::files"
    [ -n "${LAB_ENGINE:-}" ] || later="$later|volumes|.*::full"
    if install_cargo_tool nextest; then
        local which; which=$(listed e2e)
        # The end-to-end tests mostly wait, so that two cores can run three labs side by side.
        # shellcheck disable=SC2086 # Each word of the list is an argument.
        run_tests --test-threads 3 ${which:---test e2e} -E "not test(/^($later)::/)"
    else
        cargo test --locked --workspace --test e2e -- --test-threads=1 --nocapture --skip chaos:: --skip mixed:: --skip libraries:: \
            --skip soak:: --skip volumes:: --skip ::full:: --skip release::files::
    fi
}
quickstart() {
    # The binary from the tests saves another build: a new user would build the same one.
    SWARM_BIN=$(realpath "${CARGO_TARGET_DIR:-target}")/debug/swarm
    export SWARM_BIN
    ./scripts/quickstart.sh
    ./scripts/quickstart.sh --down
}
power() {
    local seed first=${SWARM_POWER_SEED:-1}
    # The tests mount the list of FUSE connections if the machine has not, and share it.
    mountpoint -q /sys/fs/fuse/connections || trap 'umount --quiet /sys/fs/fuse/connections || true' EXIT
    cargo test --locked --workspace --quiet --test power -- --nocapture --test-threads=2 --skip images::
    # Each kind of log, and a start from every copy: two thousand power cuts. In ten processes, since each keeps 2 MiB for a cut.
    for seed in $(seq "$first" $((first + 9))); do
        SWARM_POWER_SEED=$seed SWARM_POWER_IMAGES=${SWARM_POWER_IMAGES:-100} cargo test --locked --workspace --quiet --test power -- --nocapture images::
    done
}
chaos() {
    cargo test --locked --workspace --quiet --test e2e -- chaos:: --skip chaos_leaves_what_was_promised
    ./scripts/chaos.sh --minutes 1 --seed "${CHAOS_SEED:-1}"
}
mixed() {
    if [ "$(git rev-parse --is-shallow-repository)" = true ]; then
        echo "SKIPPED: the release before this one is not in a shallow clone: git fetch --unshallow"
        return
    fi
    SWARM_PREVIOUS=$(./scripts/previous.sh)
    export SWARM_PREVIOUS
    cargo test --locked --workspace --test e2e -- --test-threads=1 --nocapture mixed:: upgrade_loses_no_request
}
migration() { cargo test --locked --workspace --test e2e -- --test-threads=1 --nocapture migration::full::; }
compose() { ./scripts/compose-test.sh; }
# The C library is a second build, so that only the full run has its test.
libraries() {
    install_c_tools
    SWARM_LIBRARY=$(mktemp -d)
    export SWARM_LIBRARY
    ./scripts/release/library.sh "$SWARM_LIBRARY"
    cargo test --locked --workspace --test e2e -- --test-threads=1 --nocapture libraries::
    rm -r "$SWARM_LIBRARY"
}
clients() {
    local actionlint shellcheck
    actionlint=$(./scripts/tool.sh actionlint)
    shellcheck=$(./scripts/tool.sh shellcheck)
    "$actionlint" -shellcheck "$shellcheck" .github/workflows/*.yml
    ./scripts/release/cross.sh
}
today() {
    LAB_ENGINE=$(dirname "$(./scripts/tool.sh dockerd)")
    export LAB_ENGINE
    e2e
}
release() {
    local target; target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
    ./scripts/release.sh linux
    export SWARM_TEST_RELEASE=$target/package SWARM_TEST_PROGRAM=$target/cross/$HOSTTYPE-unknown-linux-gnu/release/swarm
    e2e
}

# Runs a stage under supervise.py, which enforces its time limit and checks that it leaves nothing behind. Records the result.
run() { # stage minutes
    local began=$SECONDS status=0 result
    printf '\n== %s (%(%H:%M:%S)T)\n' "$1" -1
    SWARM_TEST_STAGE=$1 ./scripts/supervise.py --name "$1" --minutes "${MAX_MINUTES:-$2}" \
        --advice "Raise the limit with MAX_MINUTES if the machine is slow." ./scripts/test.sh &
    wait $! || status=$?
    case $status in
    0) result=passed ;;
    123) result='FAILED: left something behind' ;;
    124) result='FAILED: out of time' ;;
    125) result='FAILED: out of memory' ;;
    129 | 130 | 143) exit $status ;;
    *) result=FAILED ;;
    esac
    printf '%-12s %3d:%02d  %s\n' "$1" $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60)) "$result" >>"$notes/table"
    [ $status = 0 ]
}

# Stops the stages that this shell still runs, and waits until they have cleaned up.
stop_stages() {
    trap '' INT TERM HUP
    # shellcheck disable=SC2046 # Each process ID is an argument.
    kill $(jobs -pr) 2>/dev/null || true
    wait
}

if [ -n "${SWARM_TEST_STAGE:-}" ]; then
    # Where the kernel schedules by session, a process's priority counts only within its session: both priorities are lowered.
    [ -z "${SWARM_TEST_ASIDE:-}" ] || { renice -n 19 $$ >/dev/null; echo 19 >/proc/self/autogroup; } 2>/dev/null || true
    "$SWARM_TEST_STAGE"
    exit
fi
usage() { sed -n '2,/^set /s/^# \{0,1\}//p' scripts/test.sh; }
case ${1:-} in -h | --help | help) usage; exit ;; esac
check_limits
# A fresh clone is built only once: incremental data for a second build would only fill the disk. Without line tables, the
# program is built and copied to the lab's hosts sooner; a panic still names its line, and a backtrace its functions.
if [ -z "$(ls -A "${CARGO_TARGET_DIR:-target}/debug/incremental" 2>/dev/null)" ]; then
    export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
fi
notes=$(mktemp -d)
began=$(grep '^cpu ' /proc/stat)
# Prints the CPU utilization since the start, in percent.
busy() {
    printf '%s\n' "$began" "$(grep '^cpu ' /proc/stat)" |
        awk '{ idle = $5 + $6 - idle; all = $2 + $3 + $4 + $5 + $6 + $7 + $8 + $9 - all } END { print int(100 - 100 * idle / all) }'
}
export built=$notes
trap 'stop_stages; rm -rf "$notes"' EXIT
trap 'exit 130' INT TERM HUP
install_tools

failed=
case ${1:-} in
'' | full)
    # Continuous integration selects only tests that can run, so one that skips itself fails (tests/support/skip.rs).
    [ "${1:-}" = full ] || export SWARM_TEST_QUICK=1 SWARM_TEST_NO_SKIP=1
    # The build applies clippy's lints, which need the compiler's whole front end; a second build just for them
    # takes minutes. CLIPPY_ARGS has the format in which `cargo clippy` passes arguments to its driver.
    export RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=--deny__CLIPPY_HACKERY__warnings
    cargo fmt --all --check || exit 1
    run programs 40 || exit 1
    # Compilers, lints and the simulation are CPU-bound; end-to-end tests mostly wait.
    aside() {
        local red=
        trap stop_stages EXIT
        trap 'exit 130' TERM HUP
        run build 60 || red=1; run gate 60 || red=1; run sim 120 || red=1
        [ -z "$red" ]
    }
    SWARM_TEST_ASIDE=1 aside >"$notes/aside.log" 2>&1 & aside=$!
    # Without nextest, the tests would wait for cargo's lock.
    [ -s "$notes/e2e.json" ] || { wait $aside || failed=1; aside=; }
    run e2e 70 || failed=1
    run quickstart 10 || failed=1
    # The lints may still run, but the tests are built.
    while [ -n "$aside" ] && [ ! -s "$notes/unit.json" ] && kill -0 "$aside" 2>/dev/null; do sleep 1; done
    run unit 20 || failed=1
    [ -z "$aside" ] || wait "$aside" || failed=1
    cat "$notes/aside.log"
    run engine 10 || failed=1
    if [ "${1:-}" = full ]; then
        run power 40 || failed=1
        run chaos 15 || failed=1
        run mixed 30 || failed=1
        run compose 10 || failed=1
        run libraries 45 || failed=1
        run clients 45 || failed=1
        run migration 60 || failed=1
        run today 120 || failed=1
    fi ;;
*)
    for stage in "$@"; do
        case $stage in
        gate | unit | sim | engine | e2e | quickstart | power | chaos | mixed | compose | libraries | clients | migration)
            run "$stage" 60 || failed=1 ;;
        today | release) run "$stage" 120 || failed=1 ;;
        *) echo "test.sh: unknown stage $stage" >&2; usage >&2; exit 2 ;;
        esac
    done ;;
esac
printf '\nstage        min:s   result\n'
cat "$notes/table"
printf '%-12s %3d:%02d  processors busy for %d %% of the time\n' all $((SECONDS / 60)) $((SECONDS % 60)) "$(busy)"
[ -z "$failed" ]
