//! The flag `--once` of `service create` and `service update`, which sets the label `swarm.once`.

use clap::Args;

use crate::domain::ServiceSpec;
use crate::domain::once::LABEL_ONCE;
use crate::values::WrongUsage;

/// Whether tasks run at most once.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct OnceFlag {
    /// Never run two containers for one replica at a time, even while a node is cut off (label swarm.once)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    once: Option<bool>,
}

impl OnceFlag {
    /// Sets or removes the label, if the flag was given.
    pub(super) fn apply(&self, spec: &mut ServiceSpec) -> Result<(), WrongUsage> {
        match self.once {
            Some(true) => spec.set_once().map_err(WrongUsage)?,
            Some(false) => drop(spec.labels.remove(LABEL_ONCE)),
            None => {}
        }
        Ok(())
    }
}
