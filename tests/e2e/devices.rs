//! CDI devices and generic resources on a recent Docker Engine. `/dev/zero` and `/dev/full` stand in for two GPUs.

mod full;
