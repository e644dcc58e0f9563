//! Masks the values of secrets in an engine's response to a container inspect request.

use serde_json::Value;
use swarm_domain::task::{LABEL_SECRET_VARIABLES, parse_secret_variables};

const MASK: &str = "(secret)";

/// Masks the values of secret environment variables in a container inspect response. A label of the container lists which
/// variables are secret.
pub(crate) fn mask_secret_variables(inspected: &mut Value) {
    let Some(config) = inspected.get_mut("Config") else { return };
    let names = config.get("Labels").and_then(|it| it.get(LABEL_SECRET_VARIABLES)?.as_str());
    let Some(names) = names.map(str::to_owned) else { return };
    let lines = config.get_mut("Env").and_then(Value::as_array_mut);
    for line in lines.into_iter().flatten() {
        let name = line.as_str().and_then(|line| line.split_once('=')).map(|(name, _)| name);
        if let Some(name) = name.filter(|name| parse_secret_variables(&names).any(|it| it == *name))
        {
            *line = format!("{name}={MASK}").into();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_secret_variables_are_masked() {
        let inspected = |labels: Value| json!({"Config": {"Labels": labels, "Env": ["A=1", "PASSWORD=a=b", "PATH=/bin"]}});
        let mut with = inspected(json!({LABEL_SECRET_VARIABLES: "TOKEN PASSWORD"}));
        mask_secret_variables(&mut with);
        assert_eq!(with["Config"]["Env"], json!(["A=1", "PASSWORD=(secret)", "PATH=/bin"]));
        let mut without = inspected(Value::Null);
        mask_secret_variables(&mut without);
        assert_eq!(without, inspected(Value::Null));
    }
}
