//! Finds the variables, secrets and configs that a commit lacks.

use std::collections::BTreeSet;

use swarm_domain::git_source::MissingInput;

use crate::Client;
use crate::stack::current_state::read_current_state;
use crate::stack::external_values::ExternalValues;
use crate::stack::files::StackFiles;

/// Stands in for a required variable, so that the rest of the files can be read. It is valid as a name, a tag and a port.
const PLACEHOLDER: &str = "64999";
/// How often the files are read. Each reading finds only the first required variable of a string.
const MAX_READINGS: usize = 5;
const MAX_INPUTS: usize = 100;
/// The maximum length of an input's name, which comes from the repository and is stored.
const MAX_NAME_BYTES: usize = 128;

/// Returns what the files of a stack lack. Secrets and configs are found only if the files have no other errors.
pub(super) async fn find(
    client: &Client,
    name: &str,
    mut files: StackFiles,
) -> anyhow::Result<BTreeSet<MissingInput>> {
    files.request.stored_variables = client.variables_to_deploy(name).await?.0;
    let (mut missing, mut valid) = (BTreeSet::new(), None);
    for _ in 0..MAX_READINGS {
        let (stack, log) = files.trial_stack(name)?;
        let known = missing.len();
        missing.extend(log.missing_inputs());
        valid = log.finish().is_ok().then_some(stack);
        if valid.is_some() || missing.len() == known {
            break;
        }
        // Any stored variable stands in for a missing `.env`.
        let stored = &mut files.request.stored_variables.0;
        stored.insert(format!("_{PLACEHOLDER}"), String::new());
        for input in log.missing_inputs() {
            if let MissingInput::RequiredVariable(name) | MissingInput::UnsetVariable(name) = input
            {
                stored.insert(name, PLACEHOLDER.to_owned());
            }
        }
    }
    if let Some(stack) = valid {
        let present = read_current_state(client, &stack).await?;
        let secrets = ExternalValues::secrets(&stack, &present).missing_names;
        missing.extend(secrets.into_iter().map(MissingInput::Secret));
        let configs = ExternalValues::configs(&stack, &present).missing_names;
        missing.extend(configs.into_iter().map(MissingInput::Config));
    }
    Ok(missing.into_iter().filter(has_usable_name).take(MAX_INPUTS).collect())
}

fn has_usable_name(input: &MissingInput) -> bool {
    match input {
        MissingInput::RequiredVariable(name)
        | MissingInput::UnsetVariable(name)
        | MissingInput::Secret(name)
        | MissingInput::Config(name)
        | MissingInput::BuildNode(name) => {
            name.len() <= MAX_NAME_BYTES && !name.contains(PLACEHOLDER)
        }
        MissingInput::EnvFile => true,
    }
}
