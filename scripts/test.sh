#!/bin/bash
# Runs the project's tests, and installs the tools that they need. Run as root.
#
#   scripts/test.sh              the short tier: unit tests, linters, a few seeds, the end-to-end tests of tests/e2e/short.txt
#   scripts/test.sh long         also the documentation, more seeds, a real engine, the quickstart, and most end-to-end tests
#   scripts/test.sh full         all tests, however long they take: all seeds, power cuts, the previous release, compose, the fault
#                                campaign, virtual machines, end-to-end tests on the latest Docker Engine, the storm, the soak test
#   scripts/test.sh parts        lists the parts that `long` adds to the short tier
#   scripts/test.sh part NAME…   only these parts
#   scripts/test.sh STAGE…       only these stages of `full`: unit, lint, builds, sim, engine, e2e, quickstart, power, campaign, vm,
#                                mixed, compose, libraries, clients, migration, today, storm, soak; and release, which `full` leaves
#                                out: it builds the files of a Linux release, and runs the end-to-end tests on them
#
# docs/reference/benchmarks.md#builds has the times.
#
# A stage fails if it leaves a process, network namespace, mount or frozen cgroup behind. These are removed, also after Ctrl-C
# or a timeout. MAX_MINUTES replaces the time limit of each stage, which is 10 to 210 minutes. A stage is also stopped when the
# machine has less than 512 MiB left of memory and swap. `scripts/lib/supervise.py --help` shows how to run other commands in this way.
#
# A test that cannot run prints SKIPPED, or fails if SWARM_TEST_NO_SKIP=1. The short and the long tier set that variable, so they
# must select only tests that can run. A new stage of `full` needs an entry in the matrix of .github/workflows/ci.yml.
#
# Variables that the tests read:
#   SWARM_TEST_PROGRAM                 another program for the end-to-end tests
#   SWARM_TEST_DOCKER                  the socket of an engine for tests, as unix:///PATH
#   SWARM_SCRATCH                      the directory for the engine of the stage `engine`
#   SWARM_PREVIOUS                     the previous release, for the tests of `mixed`; scripts/release/previous.sh builds it
#   SWARM_FAILOVER_ROUNDS, _SEED       how often PostgreSQL loses its host in failover::full, and the seed
#   SWARM_POWER_CUTS, _IMAGES, _MUTATIONS, _SEED
#                                      the numbers of power failures, crashed disk images and corruptions, and their seed
#   PROPTEST_CASES, PROPTEST_RNG_SEED  the number of cases and the seed of property tests
#   CAMPAIGN_SEED                      the seed of the random cases in the stage `campaign`
#   CROWD_COMMANDS                     how often the storm times each command (default 100)
#   DASHBOARD_SCREENSHOTS              a folder in which the tests dashboard_pages save pictures to review
# `scripts/lab.sh help` lists those of the lab.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/common.sh

STAGES=(unit lint builds sim engine e2e quickstart power campaign vm mixed compose libraries clients migration today storm soak release)
E2E_PARTS=8
mapfile -t PARTS < <(printf '%s\n' builds seeds engine; seq -f e2e-%g $E2E_PARTS)
# The stages read SWARM_TEST_TIER, which is short, long or full.
tier() { [ "$SWARM_TEST_TIER" = "$1" ]; }

# Every cargo command here has --workspace: a selection of fewer members enables fewer features, and builds most of them again.
UNIT_TESTS=(--lib --test it --test fuzz --test operator --test scenarios --test tidy)
nextest() { cargo nextest run --config-file tests/nextest.toml --final-status-level slow "$@"; }
build() {
    # Huge pages in the compiler's allocator save 5 % of the time, for up to a quarter more memory.
    MALLOC_CONF=thp:always,metadata_thp:always cargo test --locked --workspace --no-run "${UNIT_TESTS[@]}" --test sim --test e2e
    list_e2e
}
lint() { install_cargo_tool deny; ./scripts/check.sh lint; }
builds() { ./scripts/check.sh builds; }
unit() {
    python3 -B -m unittest discover --quiet --start-directory tests/campaign --top-level-directory tests
    # With a fixed seed, only a change can make a property test fail.
    export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-20261121}
    # The tests of a real engine are left to the stage that has one.
    if install_cargo_tool nextest; then
        # Some tests wait, so one more runs than there are cores.
        nextest --locked --workspace "${UNIT_TESTS[@]}" --status-level slow --test-threads $(($(nproc) + 1)) \
            -E 'not (binary(=it) & test(/^(engine|agent)::/))'
    else
        cargo test --locked --workspace --lib --test fuzz --test operator --test scenarios --test tidy
        cargo test --locked --workspace --test it -- --skip engine:: --skip agent::
    fi
}
sim() {
    if tier short; then
        export SIM_SEEDS=1
        set -- for_any_seed in_named_cases the_same_run_of_a_cluster
    elif tier long; then
        # The time to find an injected bug depends on chance.
        set -- --skip injected_bugs::
    else
        ./scripts/sim.sh --seeds 100
        ./scripts/sim.sh --profile cluster --seeds 30
        ./scripts/sim.sh --profile stability
        ./scripts/sim.sh --singles all
        ./scripts/sim.sh --profile big
        set -- --skip for_any_seed
    fi
    cargo test --locked --workspace --quiet --test sim -- --skip a_big_cluster --skip every_single_fault --nocapture "$@"
}
seeds() { sim; cargo test --locked --workspace --quiet --test operator; }
engine() { with_engine cargo test --locked --workspace --quiet --test it -- --test-threads=1 engine:: agent::; }

# With these lists, nextest needs no lock of cargo's, so that the end-to-end tests run while cargo builds something else.
list_e2e() {
    cargo test --locked --workspace --test e2e -- --list | sed -n 's/: test$//p' >"$notes/e2e.txt"
    install_cargo_tool nextest || return 0
    cargo metadata --locked --format-version 1 >"$notes/cargo.json"
    cargo nextest list --locked --workspace --test e2e --list-type binaries-only --message-format json >"$notes/e2e.json"
}
# Prints the end-to-end tests of the tier, or of one part.
select_e2e() { # optional number of a part
    local short unknown later='mixed|libraries|soak|migration::full'
    short=$(grep '^[a-z]' tests/e2e/short.txt)
    if unknown=$(grep -vxFf "$notes/e2e.txt" <<<"$short"); then
        echo "tests/e2e/short.txt names tests that do not exist; correct or remove them: $unknown" >&2
        return 1
    fi
    [ -n "${SWARM_TEST_RELEASE:-}" ] || later="$later|release::files"
    # Scheduled backups and the tests in modules named `full` take minutes: the full run waits for them, on the latest engine.
    [ -n "${LAB_ENGINE:-}" ] || later="$later|volumes|.*::full"
    if tier short; then
        echo "$short"
    elif [ $# = 0 ]; then
        grep -vE "^($later)::" "$notes/e2e.txt"
    else
        select_e2e | grep -vxF "$short" | sed -n "$1~${E2E_PARTS}p"
    fi
}
e2e() { # optional number of a part
    local tests
    tier short || install_browser
    install_campaign_tools
    [ -s "$notes/e2e.txt" ] || list_e2e
    select_e2e "$@" >"$notes/selected.txt"
    mapfile -t tests <"$notes/selected.txt"
    if [ -s "$notes/e2e.json" ]; then
        # Three labs keep two cores busy.
        nextest --test-threads 3 --cargo-metadata "$notes/cargo.json" --binaries-metadata "$notes/e2e.json" -- --exact "${tests[@]}"
    else
        cargo test --locked --workspace --test e2e -- --test-threads=1 --nocapture --exact "${tests[@]}"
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
campaign() { ./scripts/campaign.sh --singles --scenarios --chaos 16 --seeded 30 --seed "${CAMPAIGN_SEED:-1}" --minutes 190; }
vm() { ./scripts/stages/vm.sh; }
mixed() {
    if [ "$(git rev-parse --is-shallow-repository)" = true ]; then
        echo "SKIPPED: the release before this one is not in a shallow clone: git fetch --unshallow"
        return
    fi
    SWARM_PREVIOUS=$(./scripts/release/previous.sh)
    export SWARM_PREVIOUS
    cargo test --locked --workspace --test e2e -- --test-threads=1 --nocapture mixed:: upgrade_loses_no_request
}
migration() { cargo test --locked --workspace --test e2e -- --test-threads=1 --nocapture migration::full::; }
compose() { ./scripts/stages/compose.sh; }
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
storm() { ./scripts/stages/storm.sh; }
soak() { ./scripts/stages/soak.sh; }
release() {
    local target; target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
    ./scripts/release.sh linux
    export SWARM_TEST_RELEASE=$target/package SWARM_TEST_PROGRAM=$target/cross/$HOSTTYPE-unknown-linux-gnu/dist/swarm
    e2e
}

# Prints the seconds for which the machine's processors have worked. The usage of child processes would miss the lab's hosts, which
# are killed. While stages run in the background, the time at low priority is theirs.
processor_seconds() {
    local user low system interrupts soft_interrupts ticks
    read -r _ user low system _ _ interrupts soft_interrupts _ </proc/stat
    ticks=$((user + system + interrupts + soft_interrupts))
    case ${SWARM_TEST_PRIORITY:-} in low) ticks=$low ;; '') ticks=$((ticks + low)) ;; esac
    echo $((ticks / $(getconf CLK_TCK)))
}

table_row() { # name seconds processor-seconds result
    printf '%-12s %3d:%02d  %6d:%02d  %s\n' "$1" $(($2 / 60)) $(($2 % 60)) $(($3 / 60)) $(($3 % 60)) "$4"
}

# Runs a stage under supervise.py, which enforces its time limit and checks that it leaves nothing behind. Records the result.
run() { # stage minutes
    local began=$SECONDS status=0 result used
    used=$(processor_seconds)
    printf '\n== %s (%(%H:%M:%S)T)\n' "$1" -1
    SWARM_TEST_STAGE=$1 ./scripts/lib/supervise.py --name "$1" --minutes "${MAX_MINUTES:-$2}" \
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
    table_row "$1" $((SECONDS - began)) $(($(processor_seconds) - used)) "$result" >>"$notes/table"
    [ $status = 0 ]
}

# Stops the stages that this shell still runs, and waits until they have cleaned up.
stop_stages() {
    trap '' INT TERM HUP
    # shellcheck disable=SC2046 # Each process ID is an argument.
    kill $(jobs -pr) 2>/dev/null || true
    wait
}

# The stages that use the processors while tests wait.
run_background_stages() {
    local failed=
    trap stop_stages EXIT
    trap 'exit 130' TERM HUP
    run lint 60 || failed=1
    tier short || run builds 60 || failed=1
    run sim 120 || failed=1
    [ -z "$failed" ]
}

run_tier() {
    local background
    cargo fmt --all --check
    run build 60 || { failed=1; return; }
    SWARM_TEST_PRIORITY=low run_background_stages >"$notes/background.log" 2>&1 & background=$!
    SWARM_TEST_PRIORITY=normal run unit "$(if tier short; then echo 30; else echo 45; fi)" || { failed=1; return; }
    # Without nextest, the tests would wait for cargo's lock.
    [ -s "$notes/e2e.json" ] || { wait $background || failed=1; background=; }
    SWARM_TEST_PRIORITY=normal run e2e "$(if tier short; then echo 70; else echo 150; fi)" || failed=1
    [ -z "$background" ] || wait "$background" || failed=1
    cat "$notes/background.log"
    ! tier short || return 0
    run_part engine
    ! tier long || return 0
    run power 40 || failed=1
    run campaign 210 || failed=1
    run vm 120 || failed=1
    run mixed 30 || failed=1
    run compose 10 || failed=1
    run libraries 45 || failed=1
    run clients 45 || failed=1
    run migration 60 || failed=1
    run today 210 || failed=1
    run storm 120 || failed=1
    run soak 120 || failed=1
}

run_part() { # name
    run "$1" 28 || failed=1
    [ "$1" != engine ] || run quickstart 10 || failed=1
}

if [ -n "${SWARM_TEST_STAGE:-}" ]; then
    stage=$SWARM_TEST_STAGE notes=$SWARM_TEST_NOTES
    unset SWARM_TEST_STAGE
    # Where the kernel schedules by session, a process's priority counts only within its session: both priorities are lowered.
    [ "${SWARM_TEST_PRIORITY:-}" != low ] || { renice -n 19 $$ >/dev/null; echo 19 >/proc/self/autogroup; } 2>/dev/null || true
    case $stage in e2e-*) e2e "${stage#e2e-}" ;; *) "$stage" ;; esac
    exit
fi

refuse() { echo "test.sh: $*; see scripts/test.sh --help" >&2; exit 2; }
check_names() { # kind known-names name…
    local name
    [ $# -gt 2 ] || refuse "missing $1: expected one of $2"
    for name in "${@:3}"; do
        [[ $name =~ ^(${2// /|})$ ]] || refuse "unknown $1 '$name': expected one of $2"
    done
}
case ${1:-short} in
-h | --help | help) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/test.sh; exit ;;
parts) echo "${PARTS[*]}"; exit ;;
short | long | full)
    [ $# -le 1 ] || refuse "unexpected '$2' after the tier $1"
    selection=tier SWARM_TEST_TIER=${1:-short} ;;
part)
    shift
    check_names part "${PARTS[*]}" "$@"
    selection=parts SWARM_TEST_TIER=long ;;
*)
    check_names stage "${STAGES[*]}" "$@"
    selection=stages SWARM_TEST_TIER=full ;;
esac
check_limits
speed_up_first_build
# The build applies clippy's lints, which need the compiler's whole front end; a second build just for them
# takes minutes. CLIPPY_ARGS has the format in which `cargo clippy` passes arguments to its driver.
[ $selection = stages ] || export RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=--deny__CLIPPY_HACKERY__warnings
# The other tiers select only tests that can run, so one that skips itself fails (tests/support/skip.rs).
tier full || export SWARM_TEST_NO_SKIP=1
notes=$(mktemp -d)
used=$(processor_seconds)
export SWARM_TEST_TIER SWARM_TEST_NOTES=$notes
trap 'stop_stages; rm -rf "$notes"' EXIT
trap 'exit 130' INT TERM HUP
install_tools

failed=
case $selection in
tier) run_tier ;;
parts)
    run build 60
    for part in "$@"; do run_part "$part"; done ;;
stages)
    for stage in "$@"; do run "$stage" "$(if [[ $stage =~ ^(today|campaign)$ ]]; then echo 210; else echo 120; fi)" || failed=1; done ;;
esac
printf '\nstage         min:s  processor  result\n'
cat "$notes/table"
if [ -z "$failed" ]; then result=passed; else result=FAILED; fi
table_row all $SECONDS $(($(processor_seconds) - used)) $result
[ -z "$failed" ]
