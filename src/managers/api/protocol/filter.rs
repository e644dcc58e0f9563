//! The `filters` parameter, in both of its forms: `{"label":{"a=b":true}}` and `{"label":["a=b"]}`.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_domain::Labels;

use super::extract::{QueryParams, go_json_error};
use crate::error::Error;

/// The filters of a Docker list request, as values by filter key. An object must match at least one value of each key;
/// for label filters, it must match all values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FilterMap(BTreeMap<String, Vec<String>>);

impl FilterMap {
    pub(crate) fn parse(params: &QueryParams) -> Result<Self, Error> {
        let text = params.get("filters").unwrap_or_default();
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let value: Value = serde_json::from_str(text)
            .map_err(|error| Error::bad_request(go_json_error(text.as_bytes(), &error)))?;
        let wrong = || Error::bad_request("filters must be an object of lists or of objects");
        let members = match value {
            Value::Object(members) => members,
            Value::Null => return Ok(Self::default()),
            _ => return Err(wrong()),
        };
        let mut filters = BTreeMap::new();
        for (key, values) in members {
            let values = match values {
                Value::Object(values) => values.into_iter().map(|(value, _)| value).collect(),
                Value::Array(values) => values
                    .into_iter()
                    .map(|value| match value {
                        Value::String(text) => text,
                        other => other.to_string(),
                    })
                    .collect(),
                Value::String(value) => vec![value],
                Value::Null | Value::Bool(_) | Value::Number(_) => return Err(wrong()),
            };
            filters.insert(key, values);
        }
        Ok(Self(filters))
    }

    /// Parses the `filters` query parameter, and rejects filter keys that the endpoint does not support.
    pub(crate) fn only(params: &QueryParams, known: &[&str]) -> Result<Self, Error> {
        let filters = Self::parse(params)?;
        match filters.0.keys().find(|key| !known.contains(&key.as_str())) {
            Some(key) => Err(Error::bad_request(format!("Invalid filter '{key}'"))),
            None => Ok(filters),
        }
    }

    /// Rejects the filter if the given key has a value that is not in the list of allowed values.
    pub(crate) fn among(self, key: &str, values: &[&str]) -> Result<Self, Error> {
        match self.values(key).iter().find(|value| !values.contains(&value.as_str())) {
            Some(value) => Err(Error::internal(format!("Invalid {key} filter: '{value}'"))),
            None => Ok(self),
        }
    }

    /// Sets the default value of a filter key, which applies if the user gave no value for that key.
    #[must_use]
    pub(crate) fn or(mut self, key: &str, value: &str) -> Self {
        self.0.entry(key.to_owned()).or_insert_with(|| vec![value.to_owned()]);
        self
    }

    /// Adds a value to a filter key.
    #[must_use]
    pub(crate) fn and(mut self, key: &str, value: &str) -> Self {
        self.0.entry(key.to_owned()).or_default().push(value.to_owned());
        self
    }

    /// Removes a filter key with all its values.
    #[must_use]
    pub(crate) fn without(mut self, key: &str) -> Self {
        self.0.remove(key);
        self
    }

    /// Encodes the filters as JSON in the form `{"label":{"a=b":true}}`, for a request to the engine.
    pub(crate) fn to_json(&self) -> Value {
        let set = |values: &[String]| -> Value {
            values.iter().map(|value| (value.clone(), Value::Bool(true))).collect()
        };
        self.0.iter().map(|(key, values)| (key.clone(), set(values))).collect()
    }

    pub(crate) fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Whether any value of the filter key satisfies the predicate. A key without values matches everything.
    pub(crate) fn any(&self, key: &str, mut matches: impl FnMut(&str) -> bool) -> bool {
        let values = self.values(key);
        values.is_empty() || values.iter().any(|value| matches(value))
    }

    /// Whether one of the given strings starts with a value of the filter key. A key without values matches everything.
    pub(crate) fn prefix(&self, key: &str, texts: &[&str]) -> bool {
        self.any(key, |value| texts.iter().any(|text| text.starts_with(value)))
    }

    /// Whether an object's labels match all values of the given filter key. Each value has the form `name` or
    /// `name=value`.
    pub(crate) fn labels(&self, key: &str, labels: &Labels) -> bool {
        self.values(key).iter().all(|wanted| match wanted.split_once('=') {
            Some((name, value)) => labels.get(name).is_some_and(|found| found == value),
            None => labels.contains_key(wanted),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<FilterMap, Error> {
        let escaped: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
        FilterMap::only(
            &QueryParams::parse(&format!("filters={escaped}")),
            &["name", "label", "id"],
        )
    }

    #[test]
    fn both_forms_are_read() {
        for text in [r#"{"label":{"a=b":true,"c":true}}"#, r#"{"label":["a=b","c"]}"#] {
            let filters = parse(text).unwrap();
            let labels = |pairs: &[(&str, &str)]| {
                pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect::<Labels>()
            };
            assert!(filters.labels("label", &labels(&[("a", "b"), ("c", "x")])));
            assert!(!filters.labels("label", &labels(&[("a", "x"), ("c", "x")])));
            assert!(!filters.labels("label", &labels(&[("a", "b")])));
        }
        assert!(parse("{}").unwrap().prefix("name", &["anything"]));
        assert!(parse(r#"{"name":["we"]}"#).unwrap().prefix("name", &["web"]));
        assert!(!parse(r#"{"name":["we"]}"#).unwrap().prefix("name", &["db"]));
    }

    #[test]
    fn invalid_filters_have_dockers_error_messages() {
        assert_eq!(parse(r#"{"bad":["x"]}"#).unwrap_err().message, "Invalid filter 'bad'");
        assert_eq!(
            parse("nope").unwrap_err().message,
            "invalid character 'o' in literal null (expecting 'u')"
        );
        let role = parse(r#"{"name":["king"]}"#).unwrap().among("name", &["worker", "manager"]);
        assert_eq!(role.unwrap_err().message, "Invalid name filter: 'king'");
        assert!(parse("[1]").is_err() && parse(r#"{"name":1}"#).is_err());
    }
}
