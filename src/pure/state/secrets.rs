//! Secrets and configs: their values and their users.

pub(crate) mod secret_and_config_consumers;
pub(crate) mod secret_or_config;
pub(crate) mod set_values;
