//! The flag `--once` of `service create` and `service update`, which sets the label `swarm.once`.

use clap::Args;
use swarm_domain::ServiceSpec;
use swarm_values::UsageError;

/// The `--once` flag, which requests that two containers of the same replica never run at the same time, even during a
/// network partition.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct ExclusiveReplicaFlag {
    /// Never run two containers for the same replica at once, even during a network partition (label swarm.once)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    once: Option<bool>,
}

impl ExclusiveReplicaFlag {
    /// Sets or removes the label `swarm.once` if `--once` was given.
    pub(super) fn apply(&self, spec: &mut ServiceSpec) -> Result<(), UsageError> {
        match self.once {
            Some(true) => spec.set_once().map_err(UsageError)?,
            Some(false) => spec.unset_once(),
            None => {}
        }
        Ok(())
    }
}
