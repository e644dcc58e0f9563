//! End-to-end tests: real daemons, Docker Engines and namespaces, in the lab of `scripts/lab.sh`.
//!
//! Each test starts a lab of hosts and removes it. Under nextest, where each test is a process,
//! several labs run side by side; under `cargo test` the tests run one after the other
//! (`--test-threads=1`). No test asserts a wall-clock time: tests wait for a condition, up to a
//! limit that only ends a failed test.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod accounts;
mod address;
mod attachments;
mod backups;
mod builds;
mod campaign;
mod canaries;
mod chaos;
mod cleanup;
mod clients;
mod cluster_images;
mod cluster_volumes;
mod compose;
mod connectivity;
mod containers;
mod crowd;
mod daemon_away;
mod dashboard_host;
mod dashboard_pages;
mod data;
mod devices;
mod disk;
mod drills;
mod engine;
mod examples;
mod external;
mod failover;
mod faults;
mod first_deployment;
mod flood;
mod git;
mod hosts;
mod images;
mod ingress_nodes;
mod input;
mod ipv6;
mod jobs;
mod lab;
mod late;
mod libraries;
mod load;
mod manifests;
mod migration;
mod mixed;
mod nat;
mod network_policy;
mod networks;
mod node_socket;
mod output;
mod package;
mod parity;
mod pods;
mod policy;
mod probes;
mod provider;
mod recovery;
mod registry;
mod relative_paths;
mod release;
mod remote;
mod reverse_proxy;
mod rotation;
mod secret_leaks;
mod segments;
mod service_traffic;
mod shared_host;
mod silence;
#[path = "../support/skip.rs"]
mod skip;
mod soak;
mod ssh_hosts;
mod stack_history;
mod stacks;
mod storm;
mod story;
mod streams;
mod supervise;
mod today;
mod traefik;
mod troubleshooting;
mod updates;
mod usage;
mod volume_backups;
mod volume_moves;
mod volumes;
mod waits;
mod watch;
mod wildcards;
