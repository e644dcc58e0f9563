//! `--filter key=value` in the Engine API's format: `{"key":{"value":true}}`.

use std::collections::{BTreeMap, BTreeSet};

use swarm_values::UsageError;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilterArgs(BTreeMap<String, BTreeSet<String>>);

impl FilterArgs {
    /// Parses the values of `--filter`; an empty value is ignored.
    pub fn parse(given: &[String]) -> anyhow::Result<Self> {
        let mut filters = Self::default();
        for filter in given.iter().filter(|filter| !filter.is_empty()) {
            let Some((key, value)) = filter.split_once('=') else {
                anyhow::bail!(UsageError(format!(
                    "invalid filter '{filter}': expected key=value, such as --filter name=web"
                )));
            };
            filters.add(&key.trim().to_lowercase(), value.trim());
        }
        Ok(filters)
    }

    pub fn add(&mut self, key: &str, value: &str) {
        self.0.entry(key.to_owned()).or_default().insert(value.to_owned());
    }

    /// Returns the filters with another one added.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.add(key, value);
        self
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.0.get(key).into_iter().flatten().map(String::as_str)
    }

    /// Whether no filter is set.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Encodes the filters as JSON for a request's query string.
    pub fn to_json(&self) -> String {
        let object: serde_json::Map<String, serde_json::Value> = self
            .0
            .iter()
            .map(|(key, values)| {
                let set = values.iter().map(|value| (value.clone(), true.into())).collect();
                (key.clone(), serde_json::Value::Object(set))
            })
            .collect();
        serde_json::Value::Object(object).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_encoded_in_docker_format() {
        let given = ["Name=web".to_owned(), "label=a=b".to_owned(), "name=api".to_owned()];
        let filters = FilterArgs::parse(&given).unwrap();
        assert_eq!(filters.to_json(), r#"{"label":{"a=b":true},"name":{"api":true,"web":true}}"#);
        assert!(FilterArgs::parse(&[String::new()]).unwrap().is_empty());
        let error = FilterArgs::parse(&["name".to_owned()]).unwrap_err();
        assert!(error.to_string().contains("expected key=value"), "{error}");
    }
}
