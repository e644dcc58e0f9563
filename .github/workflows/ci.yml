# Runs scripts/test.sh: the first tier for pull requests and pushes to main, `long` every night, and `full` once a week.
name: ci

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "17 2 * * 1-6"
    - cron: "17 2 * * 0"
  workflow_dispatch:
    inputs:
      tier:
        description: The tier of tests
        type: choice
        options: [full, long]
        default: full

permissions:
  contents: read

# A new push to a pull request cancels the run of the previous one. No other run is cancelled.
concurrency:
  group: ci-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

jobs:
  test:
    name: ${{ matrix.arguments && format('test {0}', matrix.arguments) || 'test' }}
    strategy:
      fail-fast: false
      matrix:
        # `test.sh full` can take longer than the six hours that a job may run, so its stages are divided among several jobs.
        arguments: >-
          ${{ fromJSON(
            (inputs.tier == 'full' || github.event.schedule == '17 2 * * 0')
              && '["long", "sim power", "campaign", "vm", "mixed compose migration", "libraries clients", "today", "storm soak"]'
            || (inputs.tier == 'long' || github.event_name == 'schedule') && '["long"]'
            || '[""]'
          ) }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.arguments && 300 || 90 }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The stage `mixed` builds the previous release from the history.
          fetch-depth: 0

      - name: Make room for the build and the lab
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /opt/hostedtoolcache

      # The tests fetch Debian's packages, among them the latest Docker Engine, and fail if one cannot be had. So they run in
      # Debian, not in the runner's Ubuntu. Warnings are errors, so Rust has the version of `rust-version` in Cargo.toml.
      # The JavaScript tools need a newer Node.js than this Debian has. scripts/test.sh installs everything else but micromamba.
      # The checkout belongs to the runner's user, so root's Git refuses it without `safe.directory`.
      - name: Build the test environment
        run: |
          docker build --tag swarm-ci - <<'DOCKERFILE'
          FROM rust:1.100-bookworm
          COPY --from=node:26-bookworm-slim /usr/local /usr/local
          COPY --from=mambaorg/micromamba:2 /bin/micromamba /usr/local/bin/micromamba
          RUN rustup component add clippy rustfmt && apt-get update && git config --system safe.directory /swarm
          DOCKERFILE

      # The lab's hosts are namespaces with Docker Engines of their own. They need root, the kernel's cgroups and modules, and
      # scratch directories that are not on the container's overlay file system.
      - name: Run the tests
        env:
          ARGUMENTS: ${{ matrix.arguments }}
        run: |
          read -ra arguments <<<"$ARGUMENTS"
          docker run --rm --init --privileged --cgroupns host \
            --volume /lib/modules:/lib/modules:ro --volume /tmp --volume /var/tmp \
            --volume "$PWD:/swarm" --workdir /swarm \
            swarm-ci scripts/test.sh "${arguments[@]}"
