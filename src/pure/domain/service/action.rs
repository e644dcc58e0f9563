//! The everyday actions on a service, and the edits of a spec that they consist of.
//!
//! An action names only what changes, so every other field of the spec is kept. The manager applies these edits for the
//! dashboard. The command line applies the same ones itself.

use serde::{Deserialize, Serialize};

use super::ServiceSpec;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Kind", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum ServiceAction {
    /// Sets the number of replicas, or the number of completions of a job.
    Scale {
        /// The new number of replicas or completions.
        replicas: u64,
    },
    /// Replaces all tasks according to the update policy.
    Restart,
    /// Returns to the previous spec.
    Rollback,
    /// Scales the service to zero and remembers its number of replicas.
    Stop,
    /// Gives a stopped service its replicas back.
    Start,
    /// Changes the image or the environment variables of the main container.
    Update(ContainerEdit),
    Run,
    /// Sets the percentage of clients that the service's canary gets.
    SetCanaryShare {
        percent: u32,
    },
    /// Updates the service to its canary's version, and removes the canary once the update has completed.
    PromoteCanary,
    AbortCanary,
    Remove,
}

/// A change of the image or the environment variables of a service's main container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct ContainerEdit {
    /// The new image; the current one is kept if this is absent.
    pub image: Option<String>,
    /// The variables to add or replace, each as `NAME=value`.
    pub set_env: Vec<String>,
    pub remove_env: Vec<String>,
}

#[doc(hidden)]
impl ServiceSpec {
    /// Sets the number of replicas or, for a replicated job, of completions.
    pub fn set_replicas(&mut self, count: u64) -> Result<(), &'static str> {
        let scaled = self.mode.scaled(count);
        self.mode =
            scaled.ok_or("scale can only be used with replicated or replicated-job mode")?;
        Ok(())
    }

    /// Changes the spec of a job so that storing it starts a run.
    pub fn request_job_run(&mut self) -> Result<(), String> {
        if !self.mode.is_job() {
            let name = &self.name;
            return Err(format!(
                "{name} is not a job: to restart it, use `swarm service restart {name}`"
            ));
        }
        self.task_template.force_update += 1;
        Ok(())
    }

    /// Removes the environment variables with the names in `remove` from the main container, and then adds or replaces
    /// those in `set`, which are written as `NAME=value`. A replaced variable keeps its position.
    pub fn edit_environment(&mut self, set: &[String], remove: &[String]) {
        let variables = &mut self.task_template.container_spec.env;
        variables.retain(|known| !remove.iter().any(|name| name == variable_name(known)));
        for variable in set {
            let name = variable_name(variable);
            match variables.iter_mut().find(|known| variable_name(known) == name) {
                Some(known) => known.clone_from(variable),
                None => variables.push(variable.clone()),
            }
        }
    }
}

/// Returns the name of an environment variable that is written as `NAME=value`.
pub fn variable_name(variable: &str) -> &str {
    variable.split('=').next().unwrap_or_default()
}
